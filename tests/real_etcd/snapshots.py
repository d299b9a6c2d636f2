"""Form a new cluster from a snapshot, and read its keys."""

import base64
import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from imagegen.documents import guest
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Member

KEYS = {f"key-{n}": f"value {n}" for n in range(20)}


def held_by(cluster: NamespaceCluster, *, url: str) -> dict[str, str]:
    """Return a value from a member's own data."""
    answer = json.loads(
        cluster.etcdctl("get", "key", "--prefix", "-w", "json", "--consistency=s", ENDPOINTS=url)
    )
    decode = base64.b64decode
    return {decode(e["key"]).decode(): decode(e["value"]).decode() for e in answer.get("kvs", ())}


@contextmanager
def new_cluster(
    built: Path, etcd: str, folder: Path, database: bytes
) -> Iterator[NamespaceCluster]:
    """Return the machines of a cluster with a snapshot; etcd is not running yet."""
    with ExitStack() as closing:
        cluster = NamespaceCluster(built, etcd, folder, closing)
        for machine in cluster.members:
            file = machine.folder / guest.SNAPSHOT.lstrip("/")
            file.parent.mkdir(parents=True)
            file.write_bytes(database)
            (machine.folder / "var/lib/etcd").mkdir(mode=0o700)
        yield cluster


def back_up(machine: Member, folder: Path) -> None:
    """Copy a member's data as the backup of a running VM does."""
    time.sleep(0.5)  # etcd writes its database every 100 ms
    with machine.paused():
        command = ["cp", "--archive", "--sparse=always", machine.folder / "var/lib/etcd", folder]
        subprocess.run(command, check=True)
