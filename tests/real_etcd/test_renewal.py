"""Renew and revoke certificates of running members, and replace their CA."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, timedelta

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.program import join_program
from imagegen.pki.pem import parse_certificates
from tests.conftest import EXAMPLES, require_program
from tests.fixtures.older import VERSIONS, read_user_data
from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    build,
    formed_from,
    require_namespaces,
)
from tests.harness.namespaces.machine import Member
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.real_etcd.clusters import running
from tests.real_etcd.specs import CLIENTS, LAYOUTS

pytestmark = pytest.mark.etcd

ROTATE = ("certs", "rotate-ca", "cluster.yaml")


def read_stored_serial(cluster: NamespaceCluster, path: str) -> int:
    """Return the serial number of a certificate in the store."""
    text = (cluster.folder / "pki" / "small" / path).read_text()
    return parse_certificates(text)[0].serial_number


def fetch_served_serial(member: Member, role: str) -> int:
    """Return the serial number of the certificate that a member uses on one of its ports."""
    url = member.peer_url if role == "peer" else member.client_url
    endpoint = url.removeprefix("https://")
    certificate, key = member.peer_credential
    command = f"openssl s_client -connect {endpoint} -cert {certificate} -key {key} </dev/null"
    shown = member.run("sh", "-c", f"{command} 2>/dev/null | openssl x509")
    return parse_certificates(shown.stdout)[0].serial_number


ROLES = {"separate": ("server", "peer"), "lab": ("member",)}


def serials(cluster: NamespaceCluster, layout: str, *, stored: bool) -> dict[tuple[str, str], int]:
    """Return the serial number for each port of each member, from the store or the server."""
    numbers = {}
    for member in cluster.members:
        for role in ("server", "peer"):
            file = role if layout == "separate" else "member"
            path = f"members/{member.name}/{file}.pem"
            numbers[member.name, role] = (
                read_stored_serial(cluster, path) if stored else fetch_served_serial(member, role)
            )
    return numbers


@pytest.mark.parametrize("layout", LAYOUTS)
def test_renewal_needs_no_restart_and_loses_no_request(etcd, layout, tmp_path):
    """Renew all certificates under load; scripts reject the wrong machine and can be repeated."""
    with running(tmp_path, etcd, layout) as cluster:
        before = serials(cluster, layout, stored=False)
        processes = [member._etcd.pid for member in cluster.members]
        with cluster.written_to() as writer:
            cluster.imagegen("certs", "renew", "cluster.yaml")
            first, second, *_ = cluster.members
            for host, reason in (
                ("", first.name),
                (second.name, "ETCD_NAME"),
            ):
                wrong = first.run_script(cluster.get_script(second.name, "renew"), host=host)
                assert wrong.returncode == 1
                assert reason in wrong.stderr
            cluster.run_scripts("renew")
        assert not writer.writes().failed
        after = serials(cluster, layout, stored=False)
        assert after == serials(cluster, layout, stored=True)
        assert not set(before.values()) & set(after.values())
        assert [member._etcd.pid for member in cluster.members] == processes
        assert all(member.running for member in cluster.members)
        for output in cluster.run_scripts("renew"):
            assert " replaced " not in output
            assert list_kinds(output).count("unchanged") == len(ROLES[layout])


@pytest.mark.parametrize("layout", LAYOUTS)
def test_new_keys_come_with_their_certificates(etcd, layout, tmp_path):
    """Replace keys and certificates; an interruption never leaves a pair that does not match.

    Here the client port supports only gRPC, so the script has to use the separate HTTP port.
    """
    apart = {} if etcd == "3.4" else {"ETCD_LISTEN_CLIENT_HTTP_URLS": "http://127.0.0.1:2382"}
    with running(tmp_path, etcd, layout, apart) as cluster:
        old = serials(cluster, layout, stored=False)
        with cluster.written_to() as writer:
            cluster.imagegen("certs", "renew", "cluster.yaml", "--new-keys")
            first, *remaining = cluster.members
            cut_off_everywhere(cluster, first)
            for member in remaining:
                run = cluster.run_script(member.name, "renew")
                assert run.returncode == 0, run.stdout + run.stderr
        assert not writer.writes().failed
        new = serials(cluster, layout, stored=False)
        assert new == serials(cluster, layout, stored=True)
        assert not set(old.values()) & set(new.values())
        for member in cluster.members:
            folder = member.folder / "etc/etcd"
            assert sorted(path.name for path in folder.iterdir()) == FILES[layout]
            for path in folder.iterdir():
                assert not path.is_symlink()
                mode = 0o600 if path.name.endswith("-key.pem") else 0o644
                assert path.stat().st_mode & 0o777 == mode
                assert (b"PRIVATE KEY" in path.read_bytes()) == path.name.endswith("-key.pem")
        # Without the key files next to it, the script still finds that all is in place.
        for key in (cluster.folder / "out/small/renew").glob("*/*-key.pem"):
            key.unlink()
        for output in cluster.run_scripts("renew"):
            assert " replaced " not in output
            assert "restarting" not in output


FILES = {
    "separate": [
        "ca.pem", "client-crl.der", "peer-ca.pem", "peer-key.pem", "peer.pem", "server-key.pem",
        "server.pem",
    ],
    "lab": ["ca.pem", "kubernetes-key.pem", "kubernetes.pem"],
}  # fmt: skip


@pytest.mark.parametrize("version", VERSIONS)
def test_scripts_update_an_older_first_boot_program(etcd, version, tmp_path):
    """Update the program with any script; it continues to work with the old member.json."""
    written = yaml.safe_load(read_user_data(version))["write_files"]
    files = {file["path"]: file["content"] for file in written}
    older_config = json.loads(files[guest.CONFIG])
    built = build(spec_for(etcd, (EXAMPLES / "smallest.yaml").read_text()), tmp_path)
    with formed_from(built, etcd, tmp_path / "lab", own=("usr/local",)) as cluster:
        member = cluster.members[0]
        program, config = (
            member.folder / path.lstrip("/") for path in (guest.PROGRAM, guest.CONFIG)
        )
        program.write_text(files[guest.PROGRAM])
        present_config = json.loads(config.read_text())
        config.write_text(
            json.dumps(
                {key: present_config[key] for key in present_config.keys() & older_config.keys()}
            )
        )

        cluster.imagegen("certs", "renew", "cluster.yaml")
        assert f"replaced {guest.PROGRAM}" in cluster.run_script(member.name, "renew").stdout
        assert program.read_text() == join_program("firstboot")
        assert member.running
        member.stop()
        member.boot()
        cluster.wait_until_healthy()


def cut_off_everywhere(cluster: NamespaceCluster, member: Member) -> None:
    """Kill the script before each of its renames, and check that key and certificate match."""
    certificate, key = member.peer_credential
    cut = 0
    while True:
        cut += 1
        renames = "/^rename"
        kill = (f"--trace={renames}", f"--inject={renames}:error=EIO:signal=KILL:when={cut}")
        run = member.run_script(
            cluster.get_script(member.name, "renew"),
            wrapper=(require_program("strace"), "-o/dev/null", *kill),
        )
        match = (
            f'[ "$(openssl x509 -in {certificate} -noout -pubkey)" = '
            f'"$(openssl pkey -in {key} -pubout)" ]'
        )
        assert member.run("sh", "-c", match).returncode == 0, f"cut {cut}"
        if run.returncode == 0:
            break
        assert run.returncode in (-9, 137), run.stderr
    assert cut > 3


def test_only_the_revoked_client_is_rejected(etcd, tmp_path):
    """etcd starts with the empty CRL, so no later one needs a restart."""
    with running(tmp_path, etcd) as cluster:
        members = cluster.members
        processes = [member._etcd.pid for member in members]
        assert cluster.accepts("backup")
        cluster.imagegen("certs", "renew", "cluster.yaml", "--client", "backup")
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "backup")
        with cluster.written_to() as writer:
            cluster.run_scripts("revoke")
        assert not writer.writes().failed
        # The certificate in out/ is older than the one in the store, and is revoked too.
        assert not cluster.accepts("backup")
        assert cluster.accepts("client")
        assert cluster.accepts("reader")
        older = cluster.folder / "out/small/older"
        (cluster.folder / "out/small/revoke").rename(older)
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        for output in cluster.run_scripts("revoke"):
            assert "restarting" not in output
        assert [member._etcd.pid for member in members] == processes
        assert not cluster.accepts("reader")
        assert not cluster.accepts("backup")
        assert cluster.accepts("client")
        stale = cluster.run_script(members[0].name, "older")
        assert stale.returncode == 1
        assert "outdated-script" in list_kinds(stale.stderr)
        assert not cluster.accepts("reader")
        cluster.imagegen("build", "cluster.yaml", "--force")
        assert cluster.accepts("backup")
        assert cluster.accepts("reader")
        run = cluster.run_script(members[0].name, "revoke", "restart")
        assert "restarting" in run.stdout
        assert run.returncode == 0, run.stderr


@contextmanager
def without_stamp(member: Member) -> Iterator[None]:
    """Make a member look like one of 0.4.0, which only the checks of single files protect."""
    file = member.folder / guest.STAMP.lstrip("/")
    stamp = file.read_bytes()
    file.unlink()
    yield
    file.write_bytes(stamp)


def test_an_older_store_cannot_undo_a_revocation(etcd, tmp_path):
    """Reject a CRL from another copy of the store if it lacks a revoked certificate."""
    with running(tmp_path, etcd) as cluster:
        cluster.imagegen("store", "backup", "older.tar")
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "backup")
        cluster.run_scripts("revoke")
        # The documents include the CRL too; clients keep their certificates.
        callers = shutil.copytree(cluster.client, tmp_path / "callers")
        cluster.imagegen("build", "cluster.yaml", "--force")
        shutil.copytree(callers, cluster.client, dirs_exist_ok=True)
        (tmp_path / "pki").rename(tmp_path / "newer")
        cluster.imagegen("store", "restore", "older.tar")
        first = cluster.members[0]
        cluster.imagegen("apply", "cluster.yaml")
        assert "outdated-script" in list_kinds(cluster.run_script(first.name, "apply").stderr)

        for member in cluster.members:  # like members of 0.4.0
            (member.folder / guest.STAMP.lstrip("/")).unlink()
        # The older store's CRL is the empty one.
        assert "CRL lacks certificates" in cluster.run_script(first.name, "apply").stderr
        assert not cluster.accepts("backup")

        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        refused = cluster.run_script(first.name, "revoke")
        assert refused.returncode == 1
        assert not cluster.accepts("backup")
        advised = refused.stderr.split("imagegen ")[1].replace("SPEC", "cluster.yaml").split()
        cluster.imagegen(*advised)
        cluster.run_scripts("revoke")
        assert not cluster.accepts("backup")
        assert not cluster.accepts("reader")
        assert cluster.accepts("client")


def test_an_older_store_cannot_restore_a_replaced_ca(etcd, tmp_path):
    """Reject the expiring CA of an old store after a CA rotation."""
    require_namespaces(etcd)
    spec = spec_for(etcd, (EXAMPLES / "smallest.yaml").read_text() + CLIENTS)
    built = build(f"{spec}\npki: {{ca_days: 59, layout: lab}}\n", tmp_path)
    with formed_from(built, etcd, tmp_path / "lab") as cluster:
        shutil.copytree(tmp_path / "pki", tmp_path / "older", symlinks=True)
        renew = ("certs", "renew", "cluster.yaml", "--pki", "older")

        def is_refused(member: Member) -> str:
            cluster.imagegen(*renew, "--directory", "out/small/older")
            files = {path: path.read_bytes() for path in (member.folder / "etc").rglob("*.pem")}
            assert "outdated-script" in list_kinds(cluster.run_script(member.name, "older").stderr)
            with without_stamp(member):
                run = cluster.run_script(member.name, "older")
            assert run.returncode == 1, run.stdout
            assert {path: path.read_bytes() for path in files} == files
            assert not (member.folder / guest.PENDING.lstrip("/")).exists()
            return run.stderr

        *most, last = by_the_roll(
            cluster,
            cluster.imagegen(
                *ROTATE,
            ),
        )
        cluster.run_scripts("rotate-ca")
        cluster.imagegen(*ROTATE, "--next")
        for member in most:
            assert cluster.run_script(member.name, "rotate-ca").returncode == 0
        # The other members use certificates that the script's CA file would not trust.
        assert "uses a CA that this script does not contain" in is_refused(last)
        assert cluster.run_script(last.name, "rotate-ca").returncode == 0
        cluster.imagegen(*ROTATE, "--next")
        cluster.run_scripts("rotate-ca")
        assert ": replaced" in cluster.imagegen(*ROTATE, "--next")
        refusal = is_refused(last)
        assert "outdated copy of the store" in refusal
        assert "FORCE" not in refusal
        cluster.imagegen("certs", "renew", "cluster.yaml")
        cluster.run_scripts("renew")


def test_an_old_copy_continues_without_ssh(etcd, tmp_path):
    """After the operator has deleted the stamp, the member still never gets an old key."""
    with running(tmp_path, etcd) as cluster:
        third = cluster.members[2]
        shutil.copytree(tmp_path / "pki", tmp_path / "copy", symlinks=True)
        renew, copy = ("certs", "renew", "cluster.yaml", "--member", third.name), ("--pki", "copy")
        cluster.imagegen(*renew, "--new-keys")
        assert cluster.run_script(third.name, "renew").returncode == 0
        assert "old-store" in list_kinds(cluster.imagegen("status", "cluster.yaml", *copy))

        key = third.folder / third.peer_credential[1].lstrip("/")
        replaced = (tmp_path / f"copy/small/members/{third.name}/peer-key.pem").read_bytes()
        cluster.imagegen(*renew, *copy)
        assert list_kinds(cluster.run_script(third.name, "renew").stderr) == ["outdated-script"]
        (third.folder / "etc/imagegen/stamp").unlink()
        refused = cluster.run_script(third.name, "renew")
        assert refused.returncode == 1
        advised = refused.stderr.split("imagegen ")[1].replace("SPEC", "cluster.yaml").split()
        cluster.imagegen(*advised, *copy)
        assert cluster.run_script(third.name, "renew").returncode == 0
        assert key.read_bytes() != replaced


def test_a_client_can_be_revoked_despite_a_full_database(etcd, tmp_path):
    """Restart members despite an alarm, because they have a quorum."""
    with running(tmp_path, etcd) as cluster:
        cluster, number = cluster, cluster.members[0].member_id
        raised = cluster.operator.curl(
            f"{cluster.members[0].client_url}/v3/maintenance/alarm",
            ca=cluster.client / "ca.pem",
            credential=cluster.client_credential,
            data=json.dumps({"action": "ACTIVATE", "memberID": str(number), "alarm": "NOSPACE"}),
        )
        assert "NOSPACE" in raised.stdout, raised.stderr
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        cluster.run_scripts("revoke")
        assert not cluster.accepts("reader")
        for member in cluster.members:
            assert "healthy" in list_kinds(
                cluster.run_script(member.name, "revoke", "restart").stdout
            )
        assert "NOSPACE" in cluster.etcdctl("alarm", "list")


def test_a_new_machine_gets_the_crl_with_its_seed(etcd, tmp_path):
    """Reject the revoked client in a new cluster from its first start."""
    with running(tmp_path, etcd) as cluster:
        revoked = tmp_path / "revoked"
        (tmp_path / "out/small/client").rename(revoked)
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "backup")
        cluster.imagegen("build", "cluster.yaml", "--force")
    with formed_from(tmp_path / "out/small", etcd, tmp_path / "again") as cluster:
        assert cluster.accepts("backup")
        assert not cluster.accepts(str(revoked / "backup"))
        assert cluster.accepts(str(revoked / "reader"))


def old_lists(cluster: NamespaceCluster) -> str:
    """Return what `status` reports about CRLs."""
    report = json.loads(cluster.try_imagegen("status", "cluster.yaml", "--json").stdout)
    return "".join(f"{p['where']}: {p['what']}\n" for p in report["problems"] if "CRL" in p["what"])


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_stolen_seed_can_be_made_useless(etcd, layout, tmp_path):
    """Follow SECURITY.md: members reject the stolen files on both ports."""
    with running(tmp_path, etcd, layout) as cluster:
        first, *peers = cluster.members
        thief = tmp_path / "thief"
        shutil.copytree(first.folder / "etc/etcd", thief)
        server, peer = ("server", "peer") if layout == "separate" else ("kubernetes",) * 2

        def is_let_in() -> list[bool]:
            """Connect to both ports of all other members, from the member's own address."""
            answers = []
            for member in peers:
                for pair, url in (
                    (server, f"{member.client_url}/version"),
                    (peer, f"{member.peer_url}/members"),
                ):
                    ca = "peer-ca" if pair == "peer" else "ca"
                    files = thief / f"{pair}.pem", thief / f"{pair}-key.pem"
                    output = first.curl(url, ca=thief / f"{ca}.pem", credential=files)
                    answers.append(output.returncode == 0)
            return answers

        assert is_let_in() == [True] * 4
        with cluster.written_to() as writer:
            revoke = ("certs", "revoke", "cluster.yaml", "--member", first.name)
            output = cluster.try_imagegen(*revoke)
            assert output.returncode == 1
            assert "nothing-to-revoke" in list_kinds(output.stderr)
            cluster.imagegen("certs", "renew", "cluster.yaml", "--member", first.name, "--new-keys")
            output = cluster.try_imagegen(*revoke)
            assert output.returncode == 1
            assert "certificate-in-use" in list_kinds(output.stderr)
            run = cluster.run_script(first.name, "renew")
            assert run.returncode == 0, run.stderr
            output = cluster.try_imagegen(*revoke)
            assert output.returncode == 0, output.stderr
            assert "did not answer" not in output.stderr
            assert all(member.name in old_lists(cluster) for member in cluster.members)
            for member in cluster.members:
                run = cluster.run_script(member.name, "revoke")
                assert run.returncode == 0, run.stdout + run.stderr
                assert f"{member.name}: accepts revoked" not in old_lists(cluster)
        assert not writer.writes().failed
        assert old_lists(cluster) == ""
        assert is_let_in() == [False] * 4
        cluster.imagegen("build", "cluster.yaml", "--force")
        assert cluster.accepts("client")
        # A restarted member and the others accept each other.
        for member in cluster.members:
            member.stop()
            member.start()
            cluster.wait_until_healthy()


def issuers(cluster: NamespaceCluster, role: str) -> set[str]:
    """Return the issuers of the certificates that members use on a port."""
    names = set()
    for member in cluster.members:
        url = member.peer_url if role == "peer" else member.client_url
        certificate, key = member.peer_credential
        shown = member.run(
            "sh",
            "-c",
            f"openssl s_client -connect {url[8:]} -cert {certificate} -key {key} </dev/null "
            "2>/dev/null | openssl x509",
        )
        names.add(parse_certificates(shown.stdout)[0].issuer.rfc4514_string())
    return names


@pytest.mark.parametrize(
    ("layout", "ca"), [("separate", "client"), ("separate", "peer"), ("lab", "")]
)
def test_a_ca_is_replaced_without_interruption(etcd, layout, ca, tmp_path):
    """Continue only when all members are ready; the old CA's clients work until the last step."""
    with running(tmp_path, etcd, layout) as cluster:
        members = cluster.members
        role = "peer" if ca == "peer" else "server"
        old = issuers(cluster, role)
        files = cluster.folder / "pki/small"
        name = f"{ca}-ca.pem" if ca else "ca.pem"
        clients = ca != "peer"
        last = by_the_roll(cluster, cluster.imagegen(*ROTATE, *([f"--{ca}"] if ca else [])))
        assert len(parse_certificates((files / name).read_text())) == 2
        client, both = cluster.client, None
        if clients:  # a client with both CAs works throughout
            client = tmp_path / "client"
            shutil.copytree(cluster.client, client)
            both = client / "ca.pem"
            both.write_bytes((files / name).read_bytes())
        with cluster.written_to(client) as writer:
            for step in (1, 2):
                assert f"-> step {step} of 3" in cluster.imagegen(
                    *ROTATE,
                )
                output = cluster.imagegen(*ROTATE, "--next", status=1)
                assert {m.name for m in members if m.name in output} == {m.name for m in members}
                for member in last:
                    run = cluster.run_script(member.name, "rotate-ca")
                    assert run.returncode == 0, run.stdout + run.stderr
                    assert ("restarting" in run.stdout) == (step != 2)
                    if member is not last[-1]:
                        output = cluster.imagegen(*ROTATE, "--next", status=1)
                        assert last[-1].name in output
                        assert member.name not in output
                # Its certificate is from the old CA until the next build.
                assert cluster.accepts("backup", ca=both)
                assert (issuers(cluster, role) == old) == (step == 1)
                assert f"-> step {step + 1} of 3" in cluster.imagegen(*ROTATE, "--next")
        assert not writer.writes().failed
        assert not old & issuers(cluster, role)
        assert "still trusts the old CA" in cluster.imagegen(*ROTATE, "--next", status=1)
        for member in last:
            run = cluster.run_script(member.name, "rotate-ca")
            assert "restarting" in run.stdout, run.stderr
        assert ": replaced" in cluster.imagegen(*ROTATE, "--next")
        assert cluster.accepts("backup", ca=both) != clients
        assert len(parse_certificates((files / name).read_text())) == 1
        assert not (files / "rotation-ca-key.pem").exists()
        cluster.imagegen("build", "cluster.yaml", "--force")
        assert cluster.accepts("backup")
        again = cluster.imagegen(*ROTATE, "--next", status=1)
        assert "no-rotation" in list_kinds(again)


def test_nothing_changes_while_another_member_is_down(etcd, tmp_path):
    """Change nothing, because a later restart would activate the changes."""
    with running(tmp_path, etcd) as cluster:
        first, _, third = cluster.members
        cluster.imagegen(*ROTATE, "--peer")
        ca = first.folder / first.settings["ETCD_PEER_TRUSTED_CA_FILE"].lstrip("/")
        before = ca.read_bytes()
        third.stop()
        for peer_port, reason in ((nullcontext(), "refused"), (impostor(third), "tls: ")):
            with peer_port:
                refused = cluster.run_script(first.name, "rotate-ca")
            assert f"{third.name} (" in refused.stderr
            assert reason in refused.stderr
            assert refused.returncode == 1
            assert ca.read_bytes() == before
            assert not (first.folder / guest.PENDING.lstrip("/")).exists()
        third.start()
        cluster.wait_until_healthy()
        done = cluster.run_script(first.name, "rotate-ca")
        assert done.returncode == 0, done.stderr
        assert ca.read_bytes() != before


@contextmanager
def impostor(member: Member) -> Iterator[None]:
    """Run a server on a member's peer port that reports health with its own certificate."""
    folder = member.folder / "impostor"
    folder.mkdir()
    answers = {"version": '{"etcdcluster": "3.5.0"}', "members": "[]", "downgrade/enabled": "no"}
    for name, answer in answers.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(answer)
    host, port = member.peer_url.removeprefix("https://").rsplit(":", 1)
    self_signed = ("req", "-x509", "-nodes", "-newkey", "rsa:2048", "-subj", "/CN=x")
    pair = ("-keyout", f"{folder}/key.pem", "-out", f"{folder}/cert.pem")
    name = ("-addext", f"subjectAltName=IP:{host}")
    subprocess.run(["openssl", *self_signed, *name, *pair], check=True, capture_output=True)
    serve = "cd $0 && exec openssl s_server -WWW -accept $1 -cert cert.pem -key key.pem"
    with member.while_running("sh", "-c", serve, str(folder), f"{host}:{port}"):
        request = ("curl", "--insecure", "--silent", f"{member.peer_url}/version")
        eventually(lambda: "3.5.0" in member.run(*request).stdout, "the impostor answers")
        yield


def by_the_roll(cluster: NamespaceCluster, said: str) -> list[Member]:
    """Return the members in the order of the command's output, with the leader last."""
    order = re.findall(r"rotate-ca/(small-\d)/apply.sh", said)
    [status] = json.loads(
        cluster.etcdctl(
            *("endpoint", "status", "-w", "json"), ENDPOINTS=cluster.members[0].client_url
        )
    )
    by_name = {member.name: member for member in cluster.members}
    assert by_name[order[-1]].member_id == status["Status"]["leader"]
    assert sorted(order) == sorted(by_name)
    return [by_name[name] for name in order]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_cluster_with_expired_cas_recovers(etcd, layout, tmp_path):
    """Recover with one script for each member, in any order, and keep all data."""
    require_namespaces(etcd)
    spec = spec_for(etcd, (EXAMPLES / "smallest.yaml").read_text() + CLIENTS)
    extra = "ca_days: 1" + (", layout: lab" if layout == "lab" else "")
    # Signed yesterday, so that the CAs expire in a minute.
    begin = datetime.now(UTC).replace(microsecond=0) - timedelta(days=1) + timedelta(seconds=60)
    built = build(f"{spec}\npki: {{{extra}}}\n", tmp_path, now=begin)
    with formed_from(built, etcd, tmp_path / "lab") as cluster:
        cluster.etcdctl("put", "before", "kept")
        eventually(lambda: not cluster.accepts("client"), "the end of the CAs", seconds=90)
        first, two, three = cluster.members
        first.stop()
        first.start()  # all members now reject each other's certificates
        refused = cluster.imagegen("certs", "rotate-ca", "cluster.yaml", "--client", status=1)
        for output in (
            refused if layout == "separate" else "imagegen certs renew",
            cluster.imagegen("build", "cluster.yaml", status=1),
            cluster.imagegen("certs", "list", "cluster.yaml", status=1),
        ):
            assert "imagegen certs renew" in output
            assert "different --pki" not in output
        output = cluster.imagegen("certs", "renew", "cluster.yaml")
        assert "one right after another" in output
        run = cluster.run_script(first.name, "renew")
        assert run.returncode == 0, run.stdout + run.stderr
        assert "waiting-for-members" in list_kinds(run.stdout)
        for member in (three, two, first):
            run = cluster.run_script(member.name, "renew")
            assert run.returncode == 0, run.stdout + run.stderr
            assert run.stdout.endswith("done\n")
        cluster.imagegen("build", "cluster.yaml", "--force")  # with a new client certificate
        cluster.wait_until_healthy()
        # Repeated, the command signs nothing, but its scripts still contain the new CAs.
        assert "no certificates to renew" in cluster.imagegen(
            "certs", "renew", "cluster.yaml", "--before", "0"
        )
        for output in cluster.run_scripts("renew"):
            assert " replaced " not in output
            assert "restarting" not in output
        assert cluster.accepts("backup")
        assert cluster.etcdctl("get", "before", "--print-value-only") == "kept"
