"""imagegen.on_member.timers.backup_source, with a replacement for etcdctl."""

import json
import re
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from imagegen.on_member.timers import backup_source
from imagegen.on_member.timers.backup_source import HASHED_SIZE, save_snapshot
from imagegen.on_member.timers.backup_tools import BackupError
from tests.harness.simulation.client import SNAPSHOT

CONFIG = {"cluster_id": "c1", "member": "own"}
#: A member's revision, its last compaction and its hash. A member that is down has None.
SAME, OTHER_HASH, OLDER, NEWER, COMPACTED = (9, 1, 7), (9, 1, 8), (8, 1, 7), (10, 1, 7), (9, 2, 8)


@dataclass
class Etcdctl:
    """The answers of a cluster to the first of its members."""

    members: list[tuple[int, int, int] | None] = field(default_factory=lambda: [SAME])
    learners: tuple[int, ...] = ()
    cluster_id: int = 0xC1
    db_size: int = 4096
    snapshot: bytes = SNAPSHOT
    errors: tuple[str, ...] = ()
    hash_seconds: int = 0

    def run(self, _failure: str, _program: str, *arguments: str, env: dict, **_: object) -> str:
        data = self.members[int(env.get("ETCDCTL_ENDPOINTS", 0))]
        if data is None:
            raise BackupError("etcd", "no answer")
        match arguments:
            case "get", *_:
                return json.dumps({"header": {"revision": data[0]}})
            case "endpoint", "hashkv", *options:
                [limit] = re.findall(r"--command-timeout=(\d+)s", str(options)) or ["5"]
                if self.hash_seconds > int(limit):
                    raise BackupError("etcd", "context deadline exceeded")
                return json.dumps([{"HashKV": {"compact_revision": data[1], "hash": data[2]}}])
            case "endpoint", "status":
                header = {"cluster_id": self.cluster_id, "member_id": 0}
                status = {"header": header, "dbSize": self.db_size, "errors": self.errors}
                return json.dumps([{"Status": status}])
            case "member", "list":
                members = [
                    {
                        "ID": n,
                        "name": f"m{n}",
                        "clientURLs": [f"{n}"],
                        "isLearner": n in self.learners,
                    }
                    for n in range(len(self.members))
                ]
                return json.dumps({"members": members})
            case "snapshot", "save", file:
                Path(file).write_bytes(self.snapshot)
        return ""


@pytest.fixture
def try_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that saves a snapshot, and returns the kind of its failure."""
    monkeypatch.setattr(backup_source, "get_etcd_environment", dict)

    def save(etcdctl: Etcdctl) -> str:
        monkeypatch.setattr(backup_source, "run_tool", etcdctl.run)
        try:
            tags = save_snapshot(CONFIG, tmp_path / "etcd.db")
        except BackupError as error:
            return error.failure
        assert tags == f"member=own,revisions=9-9,size={len(SNAPSHOT)}"
        return ""

    return save


@pytest.mark.parametrize(
    ("others", "is_saved"),
    [
        ([SAME, SAME], True),
        ([SAME, OTHER_HASH], True),
        ([None, None], True),
        ([COMPACTED, COMPACTED], True),
        ([OTHER_HASH, OTHER_HASH], False),
        ([OLDER, OLDER], False),
        ([NEWER, NEWER], False),
        ([None, OTHER_HASH], False),
        ([SAME, OTHER_HASH, OTHER_HASH], False),
        ([SAME, SAME, OTHER_HASH, OTHER_HASH], True),
    ],
)
def test_only_the_data_of_a_majority_is_saved(try_backup, others, is_saved):
    assert try_backup(Etcdctl([SAME, *others])) == ("" if is_saved else "data")


def test_a_learner_does_not_complete_a_majority(try_backup):
    assert try_backup(Etcdctl([SAME, SAME, OTHER_HASH], learners=(1,))) == "data"


def test_a_large_database_is_compared_only_by_its_revision(try_backup):
    assert try_backup(Etcdctl([SAME, OTHER_HASH], db_size=HASHED_SIZE)) == "data"
    assert try_backup(Etcdctl([SAME, OTHER_HASH], db_size=HASHED_SIZE + 1)) == ""


@pytest.mark.parametrize(
    ("etcdctl", "failure"),
    [
        (Etcdctl([None]), "etcd"),
        (Etcdctl(cluster_id=0xC2), "etcd"),
        (Etcdctl(snapshot=b"\1" + SNAPSHOT[1:]), "etcd"),
        (Etcdctl(db_size=1 << 60), "disk"),
    ],
    ids=["no quorum", "other cluster", "damaged", "no space"],
)
def test_refusals(try_backup, etcdctl, failure):
    assert try_backup(etcdctl) == failure


@pytest.mark.parametrize(
    ("members", "seconds", "failure"),
    [
        ([OTHER_HASH, SAME, SAME], 30, "data"),
        ([SAME, OTHER_HASH, SAME], 30, ""),
        ([SAME, SAME, SAME], 9999, "data"),
        ([SAME, COMPACTED, None], 0, "data"),
        ([SAME], 0, ""),
    ],
)
def test_during_the_alarm_a_majority_must_confirm_the_hash(try_backup, members, seconds, failure):
    errors = ("memberID:7 alarm:CORRUPT ",)
    etcdctl = Etcdctl(members, db_size=HASHED_SIZE + 1, errors=errors, hash_seconds=seconds)
    assert try_backup(etcdctl) == failure
