"""Make the usual mistakes with S3, with the restic of Debian 12 and that of Debian 13."""

import re
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from imagegen.documents import guest
from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.sshd import Ssh
from tests.helpers.command import edit
from tests.helpers.s3_server import CREDENTIALS, SECRET, prepare_s3_server
from tests.real_etcd.backups import BACKUP, METRICS, back_up, running

pytestmark = pytest.mark.etcd

ADDRESS = "192.0.2.1:7070"
SECTION = BACKUP.replace("REPOSITORY", f"s3:https://{ADDRESS}/etcd-backups") + (
    "  environment_file: s3.env\n  ca_file: server.pem\n"
)


@dataclass(frozen=True)
class Mistake:
    file: str
    right: str
    wrong: str
    cause: str


MISTAKES = {
    "secret": Mistake("s3.env", SECRET, f"{SECRET}x", "signature we calculated does not match"),
    "key ID": Mistake("s3.env", "ID=etcd", "ID=cancelled", "provided access key ID"),
    "CA": Mistake("cluster.yaml", "  ca_file", "# ca_file", "signed by unknown authority"),
    "port": Mistake("cluster.yaml", ":7070", ":7071", "connection refused"),
}
NO_BUCKET = "bucket does not exist"


@contextmanager
def making(mistake: Mistake, cluster: NamespaceCluster) -> Iterator[None]:
    """Give the mistake to the spec and to the first member."""
    edit(cluster.folder / mistake.file, mistake.right, mistake.wrong)
    cluster.imagegen("apply", "--member=small-1")
    cluster.run_scripts("apply", order=["small-1"])
    yield
    edit(cluster.folder / mistake.file, mistake.wrong, mistake.right)


def list_until(cause: str, ssh: Ssh) -> str:
    """Run `backup list`, and press Ctrl-C once it has printed the cause. Return its output."""
    command = ("env", "--default-signal=INT", sys.executable, "-m", "imagegen", "backup", "list")
    output = ""
    with ssh.start(*command, cwd=ssh.cluster.folder) as process:
        while cause not in output:
            line = process.stdout.readline()
            assert line, output
            output += line
        process.send_signal(signal.SIGINT)
        return output + process.communicate(timeout=120)[0]


@pytest.mark.parametrize("restic", ["0.14", "0.18", "0.19", "0.20"])
def test_each_mistake_is_named_and_none_is_a_lost_repository(restic: str, tmp_path: Path) -> None:
    server = prepare_s3_server(tmp_path, ADDRESS)
    (tmp_path / "s3.env").write_text(CREDENTIALS)
    bucket = tmp_path / "buckets/etcd-backups"
    with running(SECTION, tmp_path, restic) as cluster, cluster.operator.while_running(*server):
        first, second, _ = cluster.members
        assert restic in first.run("restic", "version").stdout
        ssh = Ssh(cluster, tmp_path / "ssh")
        (ssh.folder / "bin/restic").symlink_to(require_program(f"restic-{restic}"))

        list_until(NO_BUCKET, ssh)
        assert back_up(second)["reason"] == "repository"
        assert not bucket.exists()
        ssh.imagegen("backup", "now", cwd=tmp_path)
        assert (bucket / "config").exists()
        assert float(back_up(second)["proven_keys"]) == 0

        bucket.rename(tmp_path / "away")
        assert back_up(first)["reason"] == "gone"
        assert not bucket.exists()
        (tmp_path / "away").rename(bucket)
        assert back_up(first)["reason"] == ""

        for mistake in MISTAKES.values():
            with making(mistake, cluster):
                log = first.run(guest.BACKUP_PROGRAM, "now", timeout=300).stdout
                assert mistake.cause in log.splitlines()[-1]
                assert SECRET not in log + list_until(mistake.cause, ssh)
                metrics = (first.folder / METRICS / "imagegen_backup.prom").read_text()
                assert re.findall('reason="(.*)"', metrics) == ["repository"]
                assert "last_success_timestamp_seconds" in metrics
