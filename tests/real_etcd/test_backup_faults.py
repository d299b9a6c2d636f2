"""Cause the faults that backups have to survive or report, with real restic and systemd."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from imagegen.documents import guest
from tests.conftest import require_program
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Member
from tests.harness.namespaces.sshd import Ssh
from tests.harness.versions import NEWEST_3_5
from tests.harness.waiting import eventually
from tests.helpers.s3_server import create_server_certificate
from tests.real_etcd.backups import (
    BACKUP,
    back_up,
    compose_old_backup,
    imagegen,
    list_backup_ids,
    make_due,
    running,
)

pytestmark = [pytest.mark.etcd, pytest.mark.xdist_group("backup-faults")]

ADDRESS = "192.0.2.1:8443"
REPOSITORY = f"rest:https://{ADDRESS}/"
#: A proxy that does not exist. NO_PROXY has only the repository, so etcdctl would use it.
ENVIRONMENT = f"export HTTPS_PROXY='http://192.0.2.1:9' # ours\nNO_PROXY={ADDRESS}\n"


class Storage:
    """A cluster whose repository is on a server with a private CA."""

    def __init__(self, cluster: NamespaceCluster, folder: Path) -> None:
        self.cluster, self.folder, self.path = cluster, folder, folder / "storage"
        self.ssh = Ssh(cluster, folder / "ssh")

    def restic(self, *arguments: str) -> tuple[str, ...]:
        login = ("RESTIC_PASSWORD=correct horse", f"RESTIC_REPOSITORY={self.path}")
        return ("env", *login, require_program("restic-0.14"), "--no-cache", *arguments)

    def list_ids(self) -> dict[str, str]:
        """Return the IDs of all snapshots, with what a proof is for."""
        listing = subprocess.check_output(self.restic("snapshots", "--json", "--no-lock"))
        tags = {item["short_id"]: ",".join(item["tags"]) for item in json.loads(listing)}
        return {key: "".join(re.findall(r"proof-of=(\w+)", text)) for key, text in tags.items()}

    def add_old_backup(self) -> str:
        """Add a backup that `keep` does not keep, and return its ID."""
        before, command = self.list_ids(), self.restic(*compose_old_backup(self.cluster, days=2))
        subprocess.run(command, input=b"old", check=True, capture_output=True)
        [added] = self.list_ids().keys() - before
        return added

    def forget_proofs(self) -> None:
        """Make a test due, as after a week."""
        proofs = [key for key, backup in self.list_ids().items() if backup]
        subprocess.run(self.restic("forget", *proofs), check=True, capture_output=True)


@pytest.fixture(scope="module")
def storage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Storage]:
    folder = tmp_path_factory.mktemp("faults")
    certificate, key = create_server_certificate(folder, "192.0.2.1")
    (folder / "restic.env").write_text(ENVIRONMENT)
    spec = BACKUP.replace("REPOSITORY", REPOSITORY) + (
        "  keep: {hourly: 1}\n  ca_file: server.pem\n  environment_file: restic.env\n"
    )
    server = (
        *(require_program("rest-server"), "--no-auth", f"--listen={ADDRESS}", "--tls"),
        *(f"--tls-cert={certificate}", f"--tls-key={key}", f"--path={folder}/storage"),
    )
    with running(spec, folder) as cluster, cluster.operator.while_running(*server):
        cluster.etcdctl("put", "/app/setting", "kept")
        for member in cluster.members:
            assert back_up(member)["reason"] == ""
        make_due(cluster.members[0])
        yield Storage(cluster, folder)


def read_log(member: Member) -> str:
    return member.run("journalctl", "--unit=imagegen-backup", "--output=cat").stdout


def test_retention_keeps_the_proven_backup_and_reports_a_lock(storage: Storage) -> None:
    first, second, _ = storage.cluster.members
    [proven] = filter(None, storage.list_ids().values())
    old = storage.add_old_backup()
    for _ in range(2):
        assert back_up(first)["reason"] == ""
    assert {proven, old} & storage.list_ids().keys() == {proven}
    assert len(storage.list_ids()) == 4  # with its proof, and both recent backups

    storage.add_old_backup()
    locks = storage.path / "locks"
    reader = storage.restic("backup", "--stdin", "--tag=other")
    with storage.cluster.operator.while_running("sh", "-c", 'sleep infinity | "$@"', "sh", *reader):
        eventually(lambda: any(locks.iterdir()), "a lock")
        reasons = [back_up(first)["reason"] for _ in range(2)]
        assert reasons[-1] == "retention"
        assert back_up(second)["reason"] == "retention"  # although no backup is due there
    assert "already locked" in read_log(second)
    for lock in locks.iterdir():
        lock.unlink()
    assert back_up(second)["reason"] == ""


def test_a_backup_on_demand_and_its_age(storage: Storage) -> None:
    before = set(storage.list_ids())
    assert "saved a backup" in storage.ssh.imagegen(
        "backup", "now", "cluster.yaml", cwd=storage.folder, yes=False
    )
    assert set(storage.list_ids()) - before
    back_up(storage.cluster.members[2])
    assert f"{guest.BACKUP_PROGRAM} now" in read_log(storage.cluster.members[2])
    assert "the newest proven (restore-tested) backup is" in imagegen(
        storage.cluster, "status", "cluster.yaml"
    )
    without_restic = storage.cluster.try_imagegen("status", "cluster.yaml")
    assert "is unknown: restic is not installed" in without_restic.stdout
    assert without_restic.returncode == 0


def test_one_key_comes_back_as_the_page_describes(storage: Storage) -> None:
    commands = list(list_shell_lines(read_section("other-restores", "Get one key back")))
    newest = list_backup_ids(storage.cluster)[-1]
    storage.cluster.etcdctl("del", "/app/setting")
    imagegen(storage.cluster, *commands[0].replace("ID", newest).split()[1:])
    programs = storage.folder / "programs"
    programs.mkdir()
    for name in ("etcd", "etcdctl", "etcdutl"):
        (programs / name).symlink_to(require_program(f"{name}-{NEWEST_3_5}"))
    script = "\n".join((f"cd {storage.folder}; PATH={programs}:$PATH", *commands[1:]))
    done = storage.cluster.operator.run(
        "bash", "-ec", script.replace("out/demo", "out/small"), timeout=200
    )
    assert done.returncode == 0, done.stderr
    assert storage.cluster.etcdctl("get", "/app/setting", "--print-value-only") == "kept"


def test_a_damaged_repository_is_reported_and_repaired(storage: Storage) -> None:
    first, *others = storage.cluster.members
    storage.cluster.etcdctl("put", "changed", "yes")
    packs = set(storage.path.glob("data/*/*"))
    assert back_up(first)["reason"] == ""
    pack = max(set(storage.path.glob("data/*/*")) - packs, key=lambda path: path.stat().st_size)
    pack.chmod(0o600)
    pack.write_bytes(bytes(100) + pack.read_bytes()[100:])
    storage.forget_proofs()
    before = set(storage.list_ids())
    for member in others:  # a test is due there, but no backup
        metrics = back_up(member)
        assert metrics["reason"] == "damaged"
        assert "last_success_timestamp_seconds" not in metrics
    assert before == set(storage.list_ids())

    # The repair in docs/backup-storage.md.
    assert pack.name[:8] in read_log(others[0])
    pack.unlink()
    subprocess.run(storage.restic("rebuild-index"), check=True, capture_output=True)
    for member in storage.cluster.members:
        assert back_up(member)["reason"] == "", read_log(member)
    assert any(storage.list_ids().values())


def test_a_repository_is_created_only_once(storage: Storage) -> None:
    first = storage.cluster.members[0]
    for path in storage.path.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    metrics = back_up(first)
    assert metrics["reason"] == "gone"
    assert "proven_timestamp_seconds" not in metrics
    assert not (storage.path / "config").exists()
    command = read_log(first).rpartition("to accept the loss: imagegen ")[2].splitlines()[0]
    storage.ssh.imagegen(
        *command.replace("SPEC", "cluster.yaml").split(), cwd=storage.folder, yes=False
    )
    assert [back_up(member)["reason"] for member in storage.cluster.members[1:]] == ["", ""]


def test_a_full_database_and_a_member_with_other_data(storage: Storage) -> None:
    """This is the last test of the cluster, because its members then differ."""
    cluster, (first, second, _) = storage.cluster, storage.cluster.members
    make_due(second)
    database = first.folder / "var/lib/etcd/member/snap/db"
    cluster.etcdctl("put", "differs", "the value of the majority")
    first.stop()
    database.write_bytes(database.read_bytes().replace(b"of the majority", b"of one member  "))
    first.start()
    cluster.wait_until_healthy()
    alarm = {"action": "ACTIVATE", "memberID": str(second.member_id), "alarm": "NOSPACE"}
    url, ca = f"{second.client_url}/v3/maintenance/alarm", cluster.client / "ca.pem"
    raised = cluster.operator.curl(
        url, ca=ca, credential=cluster.client_credential, data=json.dumps(alarm)
    )
    assert "NOSPACE" in raised.stdout
    before = set(storage.list_ids())
    assert back_up(first)["reason"] == "data"
    assert set(storage.list_ids()) == before
    assert back_up(second)["reason"] == ""
    assert set(storage.list_ids()) - before
