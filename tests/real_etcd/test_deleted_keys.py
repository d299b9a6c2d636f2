"""Delete keys between two backups, and get them back as docs/other-restores.md describes."""

import json
import subprocess
import sys
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.docs.pages import list_blocks, list_shell_lines, read_section
from tests.harness.namespaces.cluster import NamespaceCluster, formed_from, require_namespaces
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Packaged
from tests.helpers.git import export
from tests.helpers.releases import upstream
from tests.real_etcd.backups import (
    BACKUP,
    METRICS,
    SERVER,
    back_up,
    list_backup_ids,
    make_due,
    offer_packages,
)
from tests.real_etcd.specs import spec_with
from tests.real_etcd.typist import Typist

pytestmark = pytest.mark.etcd

SECTION = BACKUP.replace("REPOSITORY", SERVER) + "  keep: {hourly: 24, daily: 14, monthly: 6}\n"
AUTHENTICATION = "  client: backup\nauthentication: true\nclients: [{name: backup, access: root}]\n"


@contextmanager
def run_members_of_0_9(
    archive: Path, version: str, settings: str, folder: Path
) -> Iterator[NamespaceCluster]:
    """Form a cluster with restic 0.18, next to a server that allows deletions."""
    require_namespaces(version)
    served = offer_packages(folder, "0.18")
    (served / archive.name).symlink_to(archive)
    (folder / "restic-password").write_text("correct horse\n")
    (folder / "cluster.yaml").write_text(spec_with(archive) + settings)
    old = {"PYTHONPATH": str(export("0.9.0", folder))}
    subprocess.run((sys.executable, "-m", "imagegen", "build"), cwd=folder, env=old, check=True)
    server = (require_program("rest-server"), "--no-auth", f"--path={folder}/rest")
    built, lab = folder / "out/small", folder / "lab"
    with (
        formed_from(built, version, lab, machine=Packaged, served=served) as cluster,
        cluster.operator.while_running(*server),
    ):
        (cluster.members[0].folder / METRICS).mkdir(parents=True)
        Ssh(cluster, folder / "ssh")
        yield cluster


def read_keys(cluster: NamespaceCluster) -> dict[bytes, tuple[bytes, int]]:
    """Return the value and the lease of each key that begins with /app."""
    items = json.loads(cluster.etcdctl("get", "--prefix", "/app", "-w", "json"))["kvs"]
    return {b64decode(i["key"]): (b64decode(i.get("value", "")), i.get("lease", 0)) for i in items}


def grant_lease(cluster: NamespaceCluster) -> str:
    return cluster.etcdctl("lease", "grant", "3600").split()[1]


@pytest.mark.parametrize(
    ("minor", "is_from_timer", "authentication"),
    [("3.5", True, ""), ("3.7", False, AUTHENTICATION)],
    ids=["3.5-timer", "3.7-authentication"],
)
def test_a_prefix_comes_back(minor, is_from_timer, authentication, releases, tmp_path):
    version = upstream(minor)
    archive, _ = releases(version)
    with run_members_of_0_9(archive, version, SECTION + authentication, tmp_path) as cluster:
        programs = {name: f"{name}-{version}" for name in ("etcd", "etcdctl", "etcdutl")}
        typist = Typist(cluster, tmp_path, programs | {"restic": "restic-0.18"})
        typist.type("imagegen apply --ssh")  # each member restarts for its first CRL
        processes = [member.etcd for member in cluster.members]
        if authentication:
            typist.type("imagegen auth apply")
        typist.type("imagegen backup now --ssh")

        for key in ("/app/a b\n'c'", "/app/changed", "/app/leased since", "/apple"):
            cluster.etcdctl("put", "--", key, "-old\n")
        cluster.etcdctl("put", "/app/empty", "")
        cluster.shell(r"set -a; . ./etcdctl.env; printf '\0\377\n' | etcdctl put /app/binary")
        for key in ("/app/lock", "/app/released lock"):
            cluster.etcdctl("put", key, "old", f"--lease={grant_lease(cluster)}")
        before = read_keys(cluster)
        if is_from_timer:
            make_due(cluster.members[0])
            back_up(cluster.members[0])
        else:
            typist.type("imagegen backup now --ssh")

        cluster.etcdctl("del", "--prefix", "/app")
        for key in ("/app/changed", "/app/added"):
            cluster.etcdctl("put", key, "new")
        lease = grant_lease(cluster)
        for key in ("/app/lock", "/app/leased since"):
            cluster.etcdctl("put", key, "new", f"--lease={lease}")
        after = read_keys(cluster)
        typist.type("imagegen backup now --ssh")

        _, needed, too_late = list_backup_ids(cluster)
        recipe = read_section("other-restores", "Get a prefix back")
        recipe = recipe.replace("out/demo", "out/small")
        (tmp_path / "put-back.py").write_text(dict(list_blocks(recipe))["python"])
        with cluster.written_to():
            for backup in (too_late, needed):
                lines = list_shell_lines(recipe.replace("--id ID", f"--id {backup}"))
                # This machine reaches port 2379. tests/machines uses the tunnel.
                typist.type(*(line for line in lines if not line.startswith("ssh ")))
        assert len([*tmp_path.glob("prefix.*/present.json")]) == 2
        returned = (b"/app/a b\n'c'", b"/app/changed", b"/app/empty", b"/app/binary")
        assert read_keys(cluster) == after | {key: before[key] for key in returned}
        assert [member.etcd for member in cluster.members] == processes
