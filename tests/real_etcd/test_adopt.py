"""Move clusters of other tools as docs/adopt.md describes, while a client writes."""

import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, product
from pathlib import Path
from threading import Event, Thread

import pytest

from tests.harness.namespaces.machine import Member
from tests.harness.versions import RELEASED
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds

from . import old_cluster
from .old_cluster import (
    EXAMPLE_ID,
    FIRST_URL,
    NAMES,
    OLD_ADDRESSES,
    SECTIONS,
    SSL,
    Move,
    add_machines,
    add_plain_machines,
    add_tls,
    create_ca,
    enable_authentication,
    list_commands,
    list_member_settings,
    list_tls_settings,
    sign,
)

pytestmark = pytest.mark.etcd

#: Debian 13's package, and the release that kubeadm and kubespray install.
PACKAGE, RELEASE = "3.5", "3.6"
on_package = pytest.mark.parametrize(
    "etcd", [PACKAGE, pytest.param(RELEASE, marks=pytest.mark.full)]
)
[BY_HAND] = list_commands("From a cluster made by hand")


def form_with_kubeadm(move: Move, *names: str) -> None:
    hosts = dict(zip(names, OLD_ADDRESSES, strict=False))
    for name in names:
        move.add_kubeadm_machine(name, hosts)
    move.form()


def test_every_command_of_the_page_is_played():
    files = (*Path(__file__).parent.glob("test_adopt*.py"), Path(old_cluster.__file__))
    source = "".join(path.read_text() for path in files)
    assert all(f'list_commands("{title}")' in source for title in SECTIONS if list_commands(title))


@on_package
def test_kubeadm_to_new_machines(move):
    [adopt] = list_commands("From kubeadm")
    [rotate] = list_commands("After the last old member")
    form_with_kubeadm(move, *NAMES)
    with move.written_to():
        move.adopt(adopt)
        assert move.spec["etcd"]["settings"]["ETCD_SNAPSHOT_COUNT"] == "10000"
        for command in list_commands("Move the members"):
            move.run(command)
        move.list_new_machines()
        for command in list_commands("To new addresses"):
            move.change(command)
        assert move.read_hint("shared-ca").endswith(rotate.replace("cluster.yaml", "SPEC"))
        assert peer_ports_accept_clients(move) == {True}
        rotate_peer_ca(move, rotate)
    assert not move.read_hint("shared-ca")
    assert peer_ports_accept_clients(move) == {False}


def rotate_peer_ca(move: Move, command: str) -> None:
    """Take all steps. These members lack systemd, so they get the files of a new build."""
    for step in (1, 2, 3):
        assert f"-> step {step} of 3" in move.run(command)
        move.run("imagegen build cluster.yaml --force")
        for name in (member["name"] for member in move.spec["members"]):
            machine = move.cluster[name]
            machine.write_files((move.folder / f"out/prod/members/{name}/user-data").read_text())
            move.restart(machine, machine.client_url)
        command = "imagegen certs rotate-ca cluster.yaml --next"
    assert "peer-ca: replaced" in move.run(command)


def peer_ports_accept_clients(move: Move) -> set[bool]:
    """Return for the new members whether an old client certificate can read the member list."""
    _, certificate, key = (move.folder / name for name in move.credentials)
    ca = move.folder / "pki/prod/peer-ca.pem"
    urls = (f"{move.cluster[member['name']].peer_url}/members" for member in move.spec["members"])
    curl = partial(move.cluster.operator.curl, ca=ca, credential=(certificate, key))
    answers = [curl(url) for url in urls]
    # Only a TLS alert from the member counts as a rejection.
    assert all(done.returncode == 0 or "alert" in done.stderr for done in answers), answers
    return {done.returncode == 0 for done in answers}


@pytest.mark.full
@pytest.mark.parametrize("etcd", [PACKAGE, RELEASE])
def test_kubeadm_at_the_same_addresses(move):
    [adopt] = list_commands("From kubeadm")
    [replace] = list_commands("At the same addresses")
    form_with_kubeadm(move, *(f"{name}.example.com" for name in NAMES))
    with move.written_to():
        move.adopt(adopt)
        assert [member["name"] for member in move.spec["members"]] == list(NAMES)
        move.change(replace.replace(EXAMPLE_ID, move.get_id("cp-1.example.com")))
        assert move.follow_status() == ["replace", "replace"]


@pytest.mark.full
@pytest.mark.parametrize("etcd", [PACKAGE, RELEASE])
def test_kubeadm_from_a_single_member(move):
    [adopt] = list_commands("From kubeadm")
    form_with_kubeadm(move, "cp-1")
    with move.written_to():
        move.adopt(adopt)
        assert "member replace" not in move.read_hint()
        move.list_new_machines()
        assert move.follow_status() == ["add", "add", "add", "remove"]


#: The tuning in kubespray's /etc/etcd.env, with a larger quota than its default.
KUBESPRAY = {
    "ETCD_INITIAL_CLUSTER_TOKEN": "k8s_etcd",
    "ETCD_ELECTION_TIMEOUT": "5000",
    "ETCD_HEARTBEAT_INTERVAL": "250",
    "ETCD_AUTO_COMPACTION_RETENTION": "8",
    "ETCD_METRICS": "basic",
    "ETCD_PROXY": "off",
    "ETCD_QUOTA_BACKEND_BYTES": str(4 * 2**30),
    "ETCDCTL_ENDPOINTS": "https://127.0.0.1:2379",
}


def check_script_refuses_old_machine(move: Move) -> None:
    """Run the script of the new etcd1 on a machine with the files of the old one."""
    assert "etcd2, etcd3: skipped" in move.run("imagegen apply cluster.yaml")
    new, old = move.cluster["etcd1"], move.old[0]
    shell = f'hostname etcd1; mount --bind {old.folder}/etc /etc; sh "$0"'
    script = str(move.folder / "out/prod/apply/etcd1/apply.sh")
    done = new.run("unshare", "--uts", "--mount", "sh", "-ec", shell, script)
    assert (done.returncode, "wrong-machine" in list_kinds(done.stderr)) == (1, True), done.stderr


@on_package
def test_kubespray(move):
    [adopt] = list_commands("From kubespray")
    add_machines(move, ("etcd1", "etcd2", "etcd3"), **KUBESPRAY)
    sign(move.folder, "admin-node1")
    (move.folder / "ssl").symlink_to(".")
    move.form()
    with move.written_to():
        assert "setting-not-copied" not in list_kinds(move.adopt(adopt))
        etcd = move.spec["etcd"]
        assert etcd["quota"] == "4GiB"
        move.edit_spec(etcd=etcd | {"quota": "1GiB"})
        replace = f"imagegen member replace cluster.yaml etcd1 --id {move.get_id('etcd1')}"
        assert "etcd.quota: 4GiB" in move.run(replace, status=1)
        move.edit_spec(etcd=etcd)
        move.change(f"{replace} --wait 5m")
        check_script_refuses_old_machine(move)
        assert move.follow_status() == ["replace"] * 2
    assert move.cluster["etcd1"].settings["ETCD_ELECTION_TIMEOUT"] == "5000"
    assert move.cluster["etcd1"].settings["ETCD_INITIAL_CLUSTER_STATE"] == "existing"


@pytest.mark.full
@pytest.mark.parametrize("etcd", ["3.4", PACKAGE, max(RELEASED)])
def test_one_certificate_for_all(move):
    create_ca(move.folder)
    sign(move.folder, "admin")
    sign(move.folder, "kubernetes", (*OLD_ADDRESSES, "127.0.0.1"))
    hosts = dict(zip(("etcd_1", "etcd_2", "Node3"), OLD_ADDRESSES, strict=True))
    for name, address in hosts.items():
        settings = list_member_settings(name, hosts, address) | list_tls_settings("kubernetes")
        move.add_machine(name, address, settings)
    move.form()
    with move.written_to():
        move.adopt(BY_HAND)
        assert move.follow_status() == ["replace"] * 3


@pytest.mark.full
@on_package
def test_members_changed_since_the_bootstrap(move):
    """The token is unknown, and the ID of the cluster does not follow from its members."""
    add_machines(move, NAMES, ETCD_INITIAL_CLUSTER_TOKEN="forgotten")
    move.form()
    last, member_id = move.cluster["cp-3"], move.get_id("cp-3")
    for change in (f"remove {member_id}", f"add cp-3 --peer-urls={last.peer_url}"):
        eventually(lambda c=change: move.etcdctl(FIRST_URL, f"member {c}").returncode == 0, change)
    last.kill()
    shutil.rmtree(move.get_data("cp-3"))
    move.restart(last, last.client_url, ETCD_INITIAL_CLUSTER_STATE="existing")
    with move.written_to():
        move.adopt(BY_HAND)
        move.list_new_machines()
        assert move.follow_status() == ["add"] * 3 + ["remove"] * 3


@pytest.mark.full
@on_package
def test_two_cas(move):
    [adopt] = list_commands("With two CAs")
    add_machines(move, NAMES)
    create_ca(move.folder, "peer-ca")
    for machine in move.old:
        sign(move.folder, "peer", machine.addresses, ca="peer-ca")
        move.copy_certificates(machine)
        machine.settings.update(list_tls_settings(f"member-{machine.name}", "peer", "peer-ca"))
    move.form()
    with move.written_to():
        assert "--peer-ca and --peer-ca-key" in move.run(BY_HAND, status=1)
        move.adopt(adopt)
        assert move.follow_status() == ["replace"] * 3
    assert not move.read_hint("shared-ca")


@pytest.mark.full
@on_package
def test_host_names_in_peer_urls(move):
    [update] = list_commands("Host names in peer URLs")
    create_ca(move.folder)
    sign(move.folder, "admin")
    hosts = {name: f"{name}.test" for name in NAMES}
    addresses = dict(zip(NAMES, OLD_ADDRESSES, strict=True))
    for name, address in addresses.items():
        sign(move.folder, "server", (address, "127.0.0.1"))
        sign(move.folder, "peer", (hosts[name],))
        settings = list_member_settings(name, hosts, address) | list_tls_settings("server", "peer")
        machine = move.add_machine(name, address, settings)
        (machine.folder / "etc/hosts").write_text(
            "".join(f"{addresses[n]} {hosts[n]}\n" for n in NAMES)
        )
    move.form()
    with move.written_to():
        assert list_kinds(move.run(BY_HAND, status=1)).count("peer-host-name") == 3
        for name, address in addresses.items():
            sign(move.folder, "peer", (hosts[name], address))
            for file in ("peer.pem", "peer-key.pem"):
                shutil.copy(move.folder / file, move.cluster[name].folder / SSL.lstrip("/"))
            move.run(move.fill_in(update, name, address))
        move.adopt(BY_HAND)
        assert move.follow_status() == ["replace"] * 3


@pytest.mark.full
@pytest.mark.parametrize("etcd", [PACKAGE, RELEASE])
@pytest.mark.parametrize("has_password", [True, False])
def test_authentication(move, has_password):
    [adopt] = list_commands("With authentication")
    add_machines(move, NAMES)
    sign(move.folder, "nobody")
    move.form()
    enable_authentication(move)
    with move.written_to():
        refusal = move.run(BY_HAND.replace("admin", "nobody"), status=1)
        assert "needs-root-role" in list_kinds(refusal)
        output = move.adopt(adopt.replace("admin", "nobody") if has_password else BY_HAND)
        [login] = re.findall(r"imagegen status cluster.yaml (--user .*)", output)
        assert move.follow_status(login) == ["replace"] * 3


@contextmanager
def written_over_http(move: Move) -> Iterator[set[str]]:
    """Write with etcdctl while the context is open, and yield the acknowledged keys."""
    keys, done = set[str](), Event()

    def write() -> None:
        for number in count():
            url, key = f"http://{OLD_ADDRESSES[number % 3]}:2379", f"/plain/{number}"
            if move.etcdctl(url, f"put {key} value --command-timeout=1s").returncode == 0:
                keys.add(key)
            if done.wait(0.1):
                return

    (thread := Thread(target=write)).start()
    try:
        eventually(lambda: bool(keys), "a client writes")
        yield keys
    finally:
        done.set()
        thread.join()


@pytest.mark.full
@on_package
def test_plain_http(move):
    add_plain_machines(move)
    refusal = move.run(f"imagegen adopt prod --endpoint http://{OLD_ADDRESSES[0]}:2379", status=1)
    assert '"Plain HTTP"' in refusal
    with ExitStack() as plain, ExitStack() as tls:
        keys = plain.enter_context(written_over_http(move))

        def change_clients() -> None:
            plain.close()
            tls.enter_context(move.written_to(port=2479))

        move.adopt(add_tls(move, change_clients))
        assert move.follow_status() == ["replace"] * 3
    move.check_keys(keys)


@pytest.mark.full
@on_package
@pytest.mark.parametrize("ports", [["PEER_"], ["PEER_", ""]], ids=["peers", "both"])
def test_auto_tls(move, ports):
    add_machines(move, NAMES)
    with_ca = {machine: dict(machine.settings) for machine in move.old}
    for machine, port in product(move.old, ports):
        for name in ("CERT_FILE", "KEY_FILE", "TRUSTED_CA_FILE", "CLIENT_CERT_AUTH"):
            del machine.settings[f"ETCD_{port}{name}"]
        machine.settings[f"ETCD_{port}AUTO_TLS"] = "true"
    for machine in move.old:
        machine.start()
    put = "put /before value --insecure-skip-tls-verify"
    eventually(lambda: move.etcdctl(FIRST_URL, put).returncode == 0, "a write")
    assert '"auto-tls"' in move.run(BY_HAND, status=1)
    for machine in move.old:
        fixtures = move.get_data(machine.name) / "fixtures/peer"
        shutil.copy(move.folder / f"member-{machine.name}.pem", fixtures / "cert.pem")
        shutil.copy(move.folder / f"member-{machine.name}-key.pem", fixtures / "key.pem")
    for machine in move.old:
        machine.settings.clear()
        move.restart(machine, machine.client_url, **with_ca[machine])
    with move.written_to():
        move.adopt(BY_HAND)
        assert move.follow_status() == ["replace"] * 3
    move.check_keys({"/before"})


@pytest.mark.parametrize("etcd", ["3.4"])
def test_keys_of_the_v2_api(move):
    add_machines(move, NAMES[:1], ETCD_ENABLE_V2="true")
    move.form()
    ca, certificate, key = move.credentials
    etcdctl = f"ETCDCTL_API=2 etcdctl --endpoints {FIRST_URL} --ca-file {ca} "
    etcdctl += f"--cert-file {certificate} --key-file {key}"
    move.run(f"{etcdctl} set /service/leader node1")
    assert "v2-keys" in list_kinds(move.run(BY_HAND, status=1))
    assert not [*move.folder.glob("cluster.yaml"), *move.folder.glob("pki")]
    move.run(f"{etcdctl} rm --recursive /service")
    assert "v2-api" in list_kinds(move.run(f"{BY_HAND} --dry-run"))
    move.restart(move.old[0], FIRST_URL, ETCD_ENABLE_V2="false")
    assert "v2" not in move.adopt(BY_HAND)


def bring_back(move: Move, old: Member, url: str) -> None:
    """Follow steps 2 to 4 of "Go back" for cp-1. ``url`` is that of a running member."""
    _, add, promote, status, _ = list_commands("Go back")
    name, address = old.name, old.addresses[0]
    printed = move.run(f"until {move.fill_in(add, name, address, url)}; do sleep 1; done")
    joining = dict(re.findall(r'(ETCD_INITIAL_CLUSTER\w*)="(.*)"', printed))
    move.renew_old_machine(old, joining).start()
    eventually(lambda: "unstarted" not in move.etcdctl(url, "member list").stdout, "it joins")
    move.run(f"until {move.fill_in(promote, name, address, url)}; do sleep 1; done")
    eventually(lambda: move.etcdctl(old.client_url, "get key").returncode == 0, "it serves")
    refusal = move.run(f"imagegen member add cluster.yaml {name} --dry-run", status=1)
    assert "was not built by imagegen" in refusal or "is not in the spec" in refusal
    output = move.run(f"{status} --wait 5m")
    assert re.search(f"these old members .*{name}", output), output
    assert not re.search("^(error|warning)(?!.versions|.advisor)", output, re.MULTILINE), output


@on_package
def test_going_back_at_the_same_address(move):
    [remove, *_] = list_commands("Go back")
    add_machines(move, NAMES)
    move.form()
    with move.written_to():
        move.adopt(BY_HAND)
        move.change(
            f"imagegen member replace cluster.yaml cp-1 --id {move.get_id('cp-1')} --wait 5m"
        )
        move.run(remove)
        bring_back(move, move.old[0], move.old[1].client_url)
        assert move.follow_status() == ["replace"] * 3  # a second attempt


@pytest.mark.full
@on_package
def test_going_back_from_new_addresses(move):
    [*_, remove] = list_commands("Go back")
    add_machines(move, NAMES)
    move.form()
    with move.written_to():
        move.adopt(BY_HAND)
        move.list_new_machines()
        move.change("imagegen member add cluster.yaml etcd-1 --wait 5m")
        move.change("imagegen member remove cluster.yaml cp-1")
        bring_back(move, move.old[0], move.old[1].client_url)
        move.run(remove)
        assert move.follow_status() == ["add"] * 3 + ["remove"] * 3  # a second attempt


@pytest.mark.full
@on_package
def test_the_ca_key_is_lost(move):
    *create, adopt = list_commands("The CA key is lost")
    add_machines(move, NAMES)
    (move.folder / "ca-key.pem").unlink()
    move.form()
    with move.written_to():
        without_key = BY_HAND.replace("--ca-key ca-key.pem", "")
        assert '"The CA key is lost"' in move.run(without_key, status=1)
        for command in create:
            move.run(command)
        assert list_kinds(move.run(adopt, status=1)).count("certificate-rejected") == 6
        shutil.copy(move.folder / "both-cas.pem", move.folder / "ca.pem")  # for the clients
        for machine in move.old:
            shutil.copy(move.folder / "both-cas.pem", machine.folder / SSL.lstrip("/") / "ca.pem")
            move.restart(machine, machine.client_url)
        move.adopt(adopt)
        assert move.follow_status() == ["replace"] * 3


@on_package
def test_refusals(move):
    """Each hint works as printed, and a refusal writes nothing."""

    def refuse(kind: str) -> list[str]:
        output = move.run(BY_HAND, status=1)
        assert kind in list_kinds(output)
        assert not [*move.folder.glob("cluster.yaml"), *move.folder.glob("pki")]
        return re.findall("`(etcdctl .*?)`", " ".join(output.split()))

    add_machines(move, NAMES[:2])
    first, second = move.old
    first.settings["ETCD_INITIAL_CLUSTER"] = f"cp-1={first.peer_url}"
    move.restart(first, FIRST_URL)
    add = f"member add cp-2 --learner --peer-urls={second.peer_url}"
    assert move.etcdctl(FIRST_URL, add).returncode == 0
    [remove] = refuse("not-started")
    move.run(remove)
    # Within the same second, etcd would choose the removed ID again, which it refuses.
    eventually(lambda: move.etcdctl(FIRST_URL, add).returncode == 0, "etcd adds it again")
    second.settings["ETCD_INITIAL_CLUSTER_STATE"] = "existing"
    second.start()
    eventually(lambda: "unstarted" not in move.etcdctl(FIRST_URL, "member list").stdout, "it joins")
    promote, _ = refuse("learner")
    move.run(f"until {promote}; do sleep 1; done")
    second.kill()
    refuse("no-quorum")
    move.restart(second, second.client_url, ETCD_PEER_CERT_ALLOWED_CN="member-cp-1")
    refuse("certificate-rejected")
    move.restart(second, second.client_url, ETCD_PEER_CERT_ALLOWED_CN="")
    shown = move.run(f"{BY_HAND} --dry-run")
    assert not [*move.folder.glob("cluster.yaml"), *move.folder.glob("pki")]
    move.run(BY_HAND)
    assert (move.folder / "cluster.yaml").read_text() in shown
    assert "file-exists" in list_kinds(move.run(BY_HAND, status=1))
    assert "already-adopted" in list_kinds(
        move.run(f"{BY_HAND} -o b.yaml".replace("prod", "b"), status=1)
    )
    spec = move.spec
    (move.folder / "cluster.yaml").unlink()  # as after an interruption
    move.run(BY_HAND)
    assert move.spec == spec
    check_no_login(move)


def check_no_login(move: Move) -> None:
    """Check that no command logs in to an old member, even if it is asked to."""
    ssh = move.folder / "lab/bin/ssh"
    ssh.write_text(f'#!/bin/sh\necho "$@" >>{move.folder}/logins\nexit 255\n')
    ssh.chmod(0o755)
    for command in ("apply", "upgrade", "reboot", "certs renew"):
        assert "cp-1, cp-2: skipped" in move.run(f"imagegen {command} cluster.yaml --ssh --yes")
    # They still accept the revoked certificate, which is a failure.
    output = move.run("imagegen certs revoke --client client cluster.yaml --ssh --yes", status=1)
    assert "cp-1, cp-2: skipped" in output
    assert "outdated-crl" in list_kinds(output)
    move.run("imagegen certs rotate-ca cluster.yaml --peer --ssh --yes", status=1)
    move.run("imagegen snapshot rescue cluster.yaml data.db --from cp-1 --ssh", status=1)
    assert not (move.folder / "logins").exists()
