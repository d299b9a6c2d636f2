"""Rescue damaged disks of real members, and choose among several rescues."""

import json
from functools import partial
from pathlib import Path

import pytest

from imagegen.on_member.common.database import Contents
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.real_etcd.recovery import Recovery, format_spec, open_recovery

pytestmark = pytest.mark.etcd

RESCUE_COMMAND = "imagegen snapshot rescue cluster.yaml saved.db --from demo-1"
oldest_and_newest = pytest.mark.parametrize("etcd", ["3.5", "3.7"])
#: With this, 140 writes cause a raft snapshot, after which etcd needs its database.
EARLY_SNAPSHOT = "etcd: {settings: {ETCD_SNAPSHOT_COUNT: '100'}}\n"


def write_keys(recovery: Recovery, count: int) -> None:
    loop = f"for n in $(seq {count}); do etcdctl put key-$n {'v' * 200}; done"
    done = recovery.cluster.shell(f"set -a; . ./etcdctl.env; {loop}")
    assert done.returncode == 0, done.stderr


def read_contents(file: Path) -> Contents:
    with file.open("rb") as opened:
        return Contents(opened)


@oldest_and_newest
def test_damaged_files(etcd, tmp_path):
    """The reader agrees with etcd, also after deletions and a compaction."""
    with open_recovery(etcd, tmp_path, format_spec(1) + EARLY_SNAPSHOT) as recovery:
        cluster, saved = recovery.cluster, tmp_path / "saved.db"
        write_keys(recovery, 140)
        cluster.etcdctl("del", "--prefix", "key-2")
        cluster.etcdctl("compact", "--physical", "142")
        write_keys(recovery, 3)
        answer = json.loads(cluster.etcdctl("get", "", "--prefix", "--keys-only", "-w", "json"))
        expected = answer["header"]["revision"], answer["count"], ["demo-1"]
        recovery.run("imagegen snapshot save cluster.yaml saved.db")
        contents = read_contents(saved)
        assert (contents.revision, contents.keys, contents.members) == expected
        cluster["demo-1"].kill()

        data = recovery.get_data("demo-1") / "member"
        assert any(data.glob("snap/*.snap")) or etcd == "3.7"
        intact = (data / "snap/db").read_bytes()
        for damaged in (b"", intact[:8192] + bytes(len(intact) - 8192)):
            saved.unlink()
            (data / "snap/db").write_bytes(damaged)
            assert not {"damaged-wal", "incomplete-rescue"} & {
                *list_kinds(recovery.rescue(RESCUE_COMMAND))
            }
            contents = read_contents(saved)
            assert (contents.revision, contents.keys, contents.members) == expected

        saved.unlink()
        [wal] = data.glob("wal/*.wal")
        log = wal.read_bytes()
        wal.write_bytes(log[:8192] + bytes(4096) + log[12288:])
        assert "damaged-wal" in list_kinds(recovery.rescue(RESCUE_COMMAND))
        saved.unlink()
        wal.unlink()
        assert "damaged-database" in list_kinds(recovery.rescue(RESCUE_COMMAND, status=1))


@oldest_and_newest
def test_the_chosen_rescue_has_the_acknowledged_writes(etcd, tmp_path):
    """The old leader may have more entries, which it could not commit."""
    with open_recovery(etcd, tmp_path) as recovery:
        cluster = recovery.cluster
        write_keys(recovery, 1)
        leader = cluster.find_leader()
        others = [member for member in cluster.members if member.name != leader.name]
        for member in others:
            member.kill()
        put = f"ETCDCTL_ENDPOINTS={leader.client_url} etcdctl --command-timeout 3s put lost-$n v"
        cluster.shell(f"set -a; . ./etcdctl.env; for n in $(seq 12); do {put} & done; wait")
        leader.kill()
        for member in others:
            member.start()
        write = partial(
            cluster.try_etcdctl, "put", "acknowledged", "v", ENDPOINTS=others[0].client_url
        )
        eventually(lambda: write().returncode == 0, "a new leader", seconds=120)
        for member in others:
            member.kill()
        chosen = recovery.rescue_all(
            "imagegen snapshot rescue cluster.yaml demo-1.db --from demo-1"
        )
        assert b"acknowledged" in (tmp_path / chosen).read_bytes()
        assert b"acknowledged" not in (tmp_path / f"{leader.name}.db").read_bytes()
