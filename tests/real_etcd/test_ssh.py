"""Change running members with one command, over a real sshd and with real systemd."""

import json
import re
import signal
import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice, pairwise
from pathlib import Path

import pytest

from imagegen.session.pinned_files import format_install_section, pin_file
from tests.conftest import EXAMPLES
from tests.harness.namespaces.cluster import booted
from tests.harness.namespaces.sshd import GROUP
from tests.harness.versions import NEWEST_3_5
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.programs import PYTHON
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive
from tests.real_etcd.rollouts import REBOOT, Rollouts, allow_reboots
from tests.real_etcd.specs import spec_with

#: One process runs all these tests, because they share a cluster.
pytestmark = [pytest.mark.etcd, pytest.mark.xdist_group("ssh")]


@pytest.fixture(scope="module")
def rollouts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rollouts]:
    folder = tmp_path_factory.mktemp("site")
    archives = {etcd: real_archive(folder, etcd)[0] for etcd in (NEWEST_3_5, "3.6", "3.7")}
    with booted(spec_with(archives[NEWEST_3_5]), NEWEST_3_5, folder, folder) as cluster:
        yield Rollouts(cluster, folder)


def test_changed_setting(rollouts: Rollouts) -> None:
    """Another member becomes the leader while the first script runs."""
    rollouts.spec.write_text(rollouts.spec.read_text() + "\netcd: {quota: 4GiB}\n")
    with rollouts.restarting_in_turn() as leaders:
        with rollouts.ssh.start_imagegen("apply", "cluster.yaml", cwd=rollouts.folder) as process:
            assert process.stdout
            first = next(line for line in process.stdout if line.endswith(": connected\n"))
            by_name = {member.name: member for member in rollouts.members}
            [new] = by_name.keys() - {leaders[0], first.partition(":")[0]}
            rollouts.cluster.etcdctl(
                *("move-leader", f"{by_name[new].member_id:x}"),
                ENDPOINTS=by_name[leaders[0]].client_url,
            )
            leaders.append(new)
            output = process.communicate(timeout=600)[0]
        assert process.returncode == 0, output
    assert "new-leader" in list_kinds(output)
    assert all(m.settings["ETCD_QUOTA_BACKEND_BYTES"] == str(4 << 30) for m in rollouts.members)


def test_a_build_knows_what_the_members_have(rollouts: Rollouts) -> None:
    """It reports only the setting that was not applied over SSH."""
    build = ("build", "cluster.yaml", "--force", "--dry-run")
    assert rollouts.cluster.try_imagegen("status", "cluster.yaml").returncode == 0
    rollouts.run("certs", "revoke", "cluster.yaml", "--serial", "1234")
    assert "unapplied" not in list_kinds(rollouts.cluster.try_imagegen(*build).stderr)
    applied = rollouts.spec.read_text()
    rollouts.spec.write_text(applied.replace("4GiB", "5GiB"))
    assert ": ETCD_QUOTA_BACKEND_BYTES\n" in rollouts.cluster.try_imagegen(*build).stderr
    rollouts.spec.write_text(applied)


def test_question(rollouts: Rollouts) -> None:
    """On a terminal, imagegen asks before it changes a member."""
    command = f"{PYTHON} -m imagegen certs renew cluster.yaml --ssh"
    outputs = []
    for answer in ("n", "y"):
        shell = f"echo {answer} | script --quiet --return --command '{command}' /dev/null"
        with rollouts.ssh.start("sh", "-c", shell, cwd=rollouts.folder) as process:
            outputs.append(process.communicate(timeout=600)[0])
    assert "connected" not in outputs[0]
    assert process.returncode == 0, outputs
    assert "small-1  done" in outputs[1]


def test_two_operators(rollouts: Rollouts) -> None:
    """One of them finishes; the other one reports the first, and changes nothing."""
    command = ("apply", "cluster.yaml", "--restart", "--json")
    with rollouts.restarting_in_turn():
        first, second = (
            rollouts.ssh.start_imagegen(*command, cwd=rollouts.folder) for _ in range(2)
        )
        outputs = {p.communicate(timeout=600)[0]: p.returncode for p in (first, second)}
    assert sorted(outputs.values()) == [0, 1], outputs
    done, refused = sorted(outputs, key=outputs.__getitem__)
    assert "locked" in list_kinds(refused)
    events = [json.loads(line) for line in done.splitlines() if line.startswith("{")]
    assert [event["progress"] for event in events].count("done") == 3


def test_lost_connections(rollouts: Rollouts) -> None:
    """Kill ssh after each message of the first member; the same command continues."""
    with rollouts.restarting_in_turn():
        for stop in ("connected", "[restarting]", ": done"):
            with rollouts.ssh.start_imagegen(
                "certs", "renew", "cluster.yaml", "--new-keys", cwd=rollouts.folder
            ) as process:
                assert process.stdout
                for line in process.stdout:
                    if stop in line:
                        rollouts.cluster.operator.run(
                            "pkill", "-KILL", "-f", str(rollouts.ssh.folder / "config")
                        )
                        break
                rest = process.communicate(timeout=600)[0]
            assert process.returncode == 1, rest
        key = rollouts.folder / "pki/small/members/small-1/peer-key.pem"
        interrupted_key = key.read_text()
        rollouts.run("certs", "renew", "cluster.yaml", "--new-keys")
    assert key.read_text() == interrupted_key
    assert not list(rollouts.folder.glob("out/small/renew/*/*-key.pem"))


def test_an_interrupted_restart_continues(rollouts: Rollouts) -> None:
    """Ctrl-C says what is still running, and warnings are repeated at the end."""
    for member in rollouts.members:
        with (member.folder / "etc/default/etcd").open("a") as settings:
            settings.write("ETCD_MAX_WALS=7\n")
    command = ("apply", "cluster.yaml", "--restart")
    with rollouts.restarting_in_turn():
        rollouts.run(*command, "--dry-run")
        rollouts.run("reboot", "cluster.yaml", "--dry-run")
        with rollouts.ssh.start_imagegen(*command, cwd=rollouts.folder) as process:
            assert process.stdout
            [_, second] = islice(
                (line for line in process.stdout if "restarting" in list_kinds(line)), 2
            )
            process.send_signal(signal.SIGINT)
            output = process.communicate(timeout=600)[0]
        assert f"already started on {second.partition(':')[0]} will keep running" in output
        output = rollouts.run(*command)
    assert list_kinds(output).count("already-done") == 2
    assert len(re.findall(r"^warning: small-\d: .*ETCD_MAX_WALS", output, re.MULTILINE)) == 3


def test_member_without_power(rollouts: Rollouts) -> None:
    """Install certificates on the others, and refuse a restart, while a member is down."""
    down = next(
        member for member in rollouts.members if member.name != rollouts.cluster.find_leader().name
    )
    down.stop()
    down.run("pkill", "sshd")
    output = rollouts.run("certs", "renew", "cluster.yaml", status=1)
    [states] = re.findall(r".*: \w+; .*", output)
    assert f"{down.name}: failed" in states
    assert states.count("done") == 2
    assert f"error[login]: {down.name}: " in output
    assert "quorum-at-risk" in list_kinds(
        rollouts.run("apply", "cluster.yaml", "--restart", status=1)
    )
    rollouts.ssh.start_server(down)
    down.start()
    rollouts.cluster.wait_until_healthy()
    output = rollouts.run("certs", "renew", "cluster.yaml")
    assert output.count(": done") == 3


def test_playbook(rollouts: Rollouts) -> None:
    """Run the same scripts with Ansible."""
    playbook = Path(sys.executable).with_name("ansible-playbook")
    if not playbook.exists():
        pytest.skip("ansible-playbook is not installed")
    addresses = {member.name: member.addresses[0] for member in rollouts.members}
    inventory = {name: {"ansible_host": address} for name, address in addresses.items()}
    etcd = {"hosts": inventory, "vars": {"ansible_python_interpreter": "/usr/bin/python3"}}
    (rollouts.folder / "hosts.yaml").write_text(json.dumps({"etcd": etcd}))
    assert (
        rollouts.cluster.try_imagegen("certs", "renew", "cluster.yaml", "--new-keys").returncode
        == 0
    )
    command = (
        *(str(playbook), "--inventory", "hosts.yaml", "--user", "root"),
        *("--extra-vars", f"scripts={rollouts.folder}/out/small/renew"),
        str(EXAMPLES / "ansible/scripts.yaml"),
    )
    before = len(rollouts.list_restarts())
    with (
        rollouts.cluster.written_to() as writer,
        rollouts.ssh.start(*command, cwd=rollouts.folder) as process,
    ):
        output = process.communicate(timeout=600)[0]
    assert process.returncode == 0, output
    assert not writer.writes().failed
    restarts = rollouts.list_restarts()
    assert len(restarts) == before + 3
    assert all(earlier[1] < later[0] for earlier, later in pairwise(restarts))

    # Only one member has a script, which warns about a setting that was made by hand.
    last = rollouts.members[-1]
    scripts = rollouts.folder / "one"
    last.run("sh", "-c", "echo ETCD_MAX_TXN_OPS=128 >>/etc/default/etcd")
    rollouts.cluster.imagegen("apply", "cluster.yaml", "--member", last.name, "--directory", "one")
    command = (*command[:-2], f"scripts={scripts}", command[-1])
    with rollouts.ssh.start(*command, cwd=rollouts.folder) as process:
        output = process.communicate(timeout=600)[0]
    last.run("sed", "-i", "/ETCD_MAX_TXN_OPS/d", "/etc/default/etcd")
    assert process.returncode == 0, output
    assert "ETCD_MAX_TXN_OPS" in output
    assert output.count("changed=0") >= 2


def test_reboot(rollouts: Rollouts) -> None:
    """Reboot only where it is required, and let etcd defragment its database at that start."""
    for member in rollouts.members:
        allow_reboots(member)
        if member is not rollouts.members[1]:
            assert member.run("touch", "/run/reboot-required").returncode == 0
    blocked = rollouts.members[0].folder / "usr/local/sbin/systemctl"
    blocked.write_text("#!/bin/sh\necho 'Operation inhibited by \"backup\".' >&2; exit 1\n")
    output = rollouts.run("reboot", "cluster.yaml", "--member", rollouts.members[0].name, status=1)
    assert not_prose('Operation inhibited by "backup".') in output
    blocked.write_text(REBOOT)
    before = len(rollouts.list_restarts())
    with rollouts.cluster.written_to() as writer:
        rollouts.run("reboot", "cluster.yaml", "--if-required", "--defrag")
    assert not writer.writes().failed
    restarts = rollouts.list_restarts()[before:]
    assert {name for _, _, name in restarts} == {rollouts.members[n].name for n in (0, 2)}
    assert restarts[0][1] < restarts[1][0]
    for name in (0, 2):
        member = rollouts.members[name]
        environment = member.run("cat", f"/proc/{member.etcd[0]}/environ").stdout
        assert "BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES=1" in environment
        # The next start must not defragment again.
        assert "DEFRAG" not in member.run("systemctl", "show", "etcd").stdout


def test_peer_ca_behind_a_firewall(rollouts: Rollouts) -> None:
    """Replace the CA in three steps with one command; two of them restart each member.

    imagegen reaches only one machine, over SSH, and asks etcd through it.
    """
    jump_host = rollouts.members[0].addresses[0]
    rollouts.spec.write_text(rollouts.spec.read_text() + f"\nssh: {{jump_host: {jump_host}}}\n")
    rules = "add table inet t; add chain inet t out {type filter hook output priority 0;}"
    for blocked in ("tcp dport {2379, 2380}", f"ip daddr != {jump_host} tcp dport 22"):
        rules += f"; add rule inet t out meta skgid {GROUP} {blocked} reject"
    done = rollouts.cluster.operator.run("nft", rules)
    assert done.returncode == 0, done.stderr
    try:
        with rollouts.restarting_in_turn(rounds=2):
            output = rollouts.run("certs", "rotate-ca", "cluster.yaml", "--peer")
    finally:
        rollouts.cluster.operator.run("nft", "delete table inet t")
    assert output.count(" (leader)") == 3


def test_upgrade(rollouts: Rollouts) -> None:
    """Upgrade from 3.5 to 3.7 with one command, and continue after Ctrl-C with the same one."""
    [before], [archive] = (rollouts.folder.glob(f"etcd-v{minor}.*") for minor in ("3.6", "3.7"))
    install = format_install_section([pin_file(archive)], bundle=True)
    rollouts.spec.write_text((EXAMPLES / "smallest.yaml").read_text() + install)
    assert "--via etcd-v3.6." in rollouts.run("upgrade", "cluster.yaml", status=1)
    command = ("upgrade", "cluster.yaml", "--via", str(before))
    with rollouts.restarting_in_turn(rounds=2):
        with rollouts.ssh.start_imagegen(*command, cwd=rollouts.folder) as process:
            assert process.stdout
            done = (line for line in process.stdout if ": done" in line)
            assert len(list(islice(done, 4))) == 4
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=600)
        rollouts.run(*command)
    assert any(rollouts.folder.glob("out/*/upgrade/before-3.5.*.db"))
    assert all(m.ask("/version")["etcdserver"].startswith("3.7.") for m in rollouts.members)


@pytest.mark.xdist_group("ssh-expired")
def test_expired_cas(tmp_path: Path) -> None:
    """Install new certificates, although no member accepts another one until most have them."""
    archive, _ = real_archive(tmp_path, "3.6")
    spec = spec_with(archive) + "\npki: {ca_days: 1}\n"
    # Signed yesterday, so that the CAs expire soon.
    expiry = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=40)
    with booted(spec, "3.6", tmp_path, tmp_path, now=expiry - timedelta(days=1)) as cluster:
        cluster.etcdctl("put", "before", "kept")
        rollouts = Rollouts(cluster, tmp_path)
        eventually(lambda: datetime.now(UTC) > expiry, "the CAs have expired")
        for member in rollouts.members:
            member.run("systemctl", "restart", "--no-block", "etcd")
        output = rollouts.run("certs", "renew", "cluster.yaml")
        assert output.count(": connected\n") > output.count(": done") == 3
        assert cluster.try_imagegen("build", "cluster.yaml", "--force").returncode == 0
        assert cluster.etcdctl("get", "before", "--print-value-only") == "kept"
