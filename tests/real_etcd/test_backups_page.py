"""Follow the pages on backups as typed, with members that run systemd, restic and an S3 server.

Only the address of the repository differs from the page.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.docs.pages import list_blocks, read, read_section, split_sections
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Packaged
from tests.harness.versions import NEWEST_3_5
from tests.real_etcd.backups import list_backup_ids

from .recovery import format_spec
from .typist import Typist

pytestmark = pytest.mark.etcd

SERVER = "192.0.2.1:7070"
_PAGES = (Path("docs/backups.md"), Path("docs/backup-storage.md"))
PAGE = "".join(map(read, _PAGES)).replace("https://s3.example.org", f"http://{SERVER}")
PROGRAMS = {"restic": "restic-0.18"} | {
    name: f"{name}-{NEWEST_3_5}" for name in ("etcd", "etcdctl", "etcdutl")
}


@contextmanager
def run_cluster_and_server(folder: Path) -> Iterator[NamespaceCluster]:
    """Form a cluster without backups, and start an S3 server whose key is in restic.env."""
    for name in ("served", "buckets", "metadata"):
        (folder / name).mkdir()
    programs = Path(require_program("restic-0.14")).resolve().parents[2]
    [restic] = programs.glob("packages/restic_*.deb")
    offer(folder / "served", package("3.4"), package("3.4", "etcd-client"), restic)
    (folder / "restic.env").write_text("AWS_ACCESS_KEY_ID=etcd\nAWS_SECRET_ACCESS_KEY=secret\n")
    server = (
        *("env", "ROOT_ACCESS_KEY=etcd", "ROOT_SECRET_KEY=secret"),
        *(require_program("versitygw"), f"--port={SERVER}"),
        *("posix", f"--sidecar={folder}/metadata", f"{folder}/buckets"),
    )
    spec = format_spec(prefix="192.0.2.1") + "distribution: debian-12\n"
    with (
        booted(spec, "3.4", folder, folder / "served", Packaged) as cluster,
        cluster.operator.while_running(*server),
    ):
        Ssh(cluster, folder / "ssh")
        yield cluster


def test_the_page(tmp_path: Path) -> None:
    sections = split_sections(PAGE)
    repository = tmp_path / "buckets/etcd-backups"
    with run_cluster_and_server(tmp_path) as cluster:
        typist = Typist(cluster, tmp_path, PROGRAMS)
        cluster.etcdctl("put", "/app/setting", "kept")

        assert "saved a backup" in typist.follow(sections.pop("Set up"))
        typist.follow(sections.pop("Save one snapshot"))
        assert b"/app/setting" in (tmp_path / "snapshot.db").read_bytes()
        choice = ("--id ID", f"--id {list_backup_ids(cluster)[-1]}")
        assert "yes, 1 key" in typist.follow(
            read_section("restore", "Get a backup").replace(*choice)
        )
        assert b"/app/setting" in (tmp_path / "demo.db").read_bytes()

        cluster.etcdctl("del", "/app/setting")
        typist.follow(read_section("other-restores", "Get one key back").replace(*choice))
        assert cluster.etcdctl("get", "/app/setting", "--print-value-only") == "kept"

        typist.type("imagegen backup now cluster.yaml --ssh")
        unwanted = list_backup_ids(cluster)[-1]
        full = sections.pop("A full storage").replace("forget ID", f"forget {unwanted}")
        assert "saved a backup" in typist.follow(full)
        assert unwanted not in list_backup_ids(cluster)

        damaged, lost = sections.pop("A damaged or lost repository").split("With the reason `gone`")
        max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size).unlink()
        assert "saved a backup" in typist.follow(damaged)
        typist.type("imagegen backup restore cluster.yaml repaired.db")
        assert b"/app/setting" in (tmp_path / "repaired.db").read_bytes()
        shutil.rmtree(repository)
        shutil.rmtree(tmp_path / "metadata/etcd-backups")
        assert "saved a backup" in typist.follow(lost)
        typist.type("imagegen backup restore cluster.yaml new.db")
        assert b"/app/setting" in (tmp_path / "new.db").read_bytes()

        # Debian 12's etcd is too old for `authentication`, so this checks only the spec.
        typist.follow(sections.pop("With authentication"))
        typist.type("imagegen check cluster.yaml")
    assert not [heading for heading, text in sections.items() if any(list_blocks(text))]
