"""What `start_check` decides from the disk. tests/first_boot has real members."""

import hashlib
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import locate
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.common.start_errors import RefusedError, StrangeDataError
from imagegen.on_member.firstboot import start_check
from tests.harness.simulation.wal import encode_wal
from tests.on_member.firstboot.surroundings import Restarted, read_result

OWN, OTHER, EARLIER, CLUSTER = 0xA, 0xB, 0xE, 0xC1


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Return the configuration of a member that the others would allow to start empty."""
    monkeypatch.setattr(start_check, "find_twin", lambda _: "")
    monkeypatch.setattr(start_check, "ask_others", lambda *_: "a quorum accepts this member")
    paths = ("data_dir", "state_dir", "finished", "gate", "console", "root")
    return {name: str(tmp_path / name) for name in paths} | {
        **{"cluster": "made", "cluster_id": f"{CLUSTER:x}", "instance_id": "i-1"},
        **{"member": "a", "member_id": f"{OWN:x}", "earlier_ids": [f"{EARLIER:x}"]},
        **{"others": [{"name": "b", "member_id": f"{OTHER:x}"}], "service": "etcd.service"},
        **dict.fromkeys(("data_disk", "wal_dir", "snapshot")),
        "addresses": ["127.0.0.1"],
    }


def write_data(config: dict[str, Any], name: str, content: bytes) -> None:
    path = Path(config["data_dir"], "member", name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def check(config: dict[str, Any]) -> None:
    start_check.start_check(config, Progress(config, "start-check"))


@pytest.mark.parametrize(
    ("owner", "reason"),
    [
        ((OTHER, CLUSTER), "belongs to b"),
        ((OWN, 0xC2), "of cluster c2"),
        ((EARLIER, CLUSTER), "from before this member was replaced"),
        ((EARLIER, 0xC2), "an unknown member"),
    ],
)
def test_a_member_starts_only_with_its_own_data(config, owner, reason):
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    check(config)
    write_data(config, "wal/0.wal", encode_wal(*owner))
    with pytest.raises(StrangeDataError, match=reason):
        check(config)


def test_a_copy_of_a_running_machine_does_not_start(config, monkeypatch):
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    monkeypatch.setattr(start_check, "find_twin", lambda _: "192.0.2.11")
    with pytest.raises(StrangeDataError, match="another machine"):
        check(config)


def test_a_member_with_data_reports_that_its_address_is_gone(config):
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    for name in ("console", "finished"):
        Path(config[name]).touch()
    check(config | {"addresses": ["203.0.113.77"]})
    assert "no interface has 203.0.113.77; found: " in Path(config["console"]).read_text()


def test_a_member_that_had_data_does_not_start_empty(config):
    check(config)
    Path(config["finished"]).touch()
    with pytest.raises(RefusedError, match="used to contain data"):
        check(config)


def test_a_database_does_not_get_a_new_wal(config):
    write_data(config, "snap/db", b"peerURLs")
    with pytest.raises(RefusedError, match="without its WAL"):
        check(config)


def test_a_database_without_its_wal_is_not_called_empty(config):
    check(config)
    Path(config["finished"]).touch()
    write_data(config, "snap/db", b"peerURLs")
    with pytest.raises(RefusedError, match="without its WAL") as refusal:
        check(config)
    assert "snapshot rescue" in refusal.value.hint


def test_a_refusal_lasts(config):
    Progress(config, "start-check").report("refused", "b has seen it start", "replace it")
    with pytest.raises(RefusedError, match="b has seen it start"):
        check(config)


def test_etcd_does_not_write_to_the_mount_point_of_a_missing_disk(config, tmp_path):
    with pytest.raises(FailedError, match="not mounted"):
        check(config | {"data_disk": {"mount_point": str(tmp_path)}})


@pytest.mark.parametrize("content", [None, b"another snapshot"])
def test_a_new_cluster_starts_only_from_the_right_snapshot(config, tmp_path, content):
    file = tmp_path / "snapshot.db"
    if content:
        file.write_bytes(content)
    snapshot = {"file": str(file), "sha256": hashlib.sha256(b"the snapshot").hexdigest()}
    with pytest.raises(FailedError, match="does not have SHA-256") as failure:
        check(config | {"snapshot": snapshot})
    # Before systemd 254, `start` would wait for the unit's own next attempt.
    assert "systemctl restart imagegen-firstboot" in failure.value.hint


def test_an_unreadable_wal_file_does_not_hide_the_owner(config):
    write_data(config, "wal/0.wal", encode_wal(OTHER, CLUSTER))
    write_data(config, "wal/1.wal", bytes(64))
    with pytest.raises(StrangeDataError, match="belongs to b"):
        check(config)


@pytest.mark.parametrize(
    ("settings", "is_named"), [("", True), (f"ETCD_QUOTA_BACKEND_BYTES={2**30}", False)]
)
def test_a_disk_that_is_smaller_than_the_quota_is_named(config, settings, is_named, monkeypatch):
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=1863 * 2**20))
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    write_data(config, "snap/db", b"")
    write_file(locate(config, "etc/default/etcd"), f"ETCD_NAME=a\n{settings}\n")
    Path(config["console"]).touch()
    check(config)
    assert ("1863 MiB" in Path(config["console"]).read_text()) is is_named


def test_an_empty_member_asks_again_after_its_twin_has_gone(config, programs, monkeypatch):
    searches = ["192.0.2.11", "192.0.2.11", ""]
    monkeypatch.setattr(start_check, "find_twin", lambda _: searches.pop(0))
    with pytest.raises(Restarted):
        check(config)
    assert not searches


def test_a_refusal_of_the_wrong_disk_ends_with_the_consent_of_the_others(config):
    Path(config["gate"]).touch()
    Progress(config, "start-check").report("refused", "the data belongs to b")
    check(config)
    assert read_result(config)["state"] == "starting"


@pytest.mark.parametrize(("used", "is_small"), [(9, True), (10, False)])
def test_the_database_counts_as_room_for_the_default_quota(config, monkeypatch, used, is_small):
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=2 * 2**30 - 10))
    write_data(config, "snap/db", bytes(used))
    write_file(locate(config, "etc/default/etcd"), "")
    assert bool(start_check.describe_small_disk(config)) is is_small


def test_a_later_generation_does_not_form_the_cluster_again(config, tmp_path):
    config["data_marks"] = [str(tmp_path / "served-a")]
    check(config)
    (tmp_path / "served-a").touch()
    with pytest.raises(RefusedError, match="used to contain data"):
        check(config)


def test_a_member_outlasts_an_address_conflict_unless_it_is_a_clone(config, clock, monkeypatch):
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    write_file(Path(config["state_dir"], "ran"), "/ /data a token\n52:54:00:00:00:01\n")
    twin = "192.0.2.11 (MAC address 52:54:00:00:00:0{})"
    searches = [twin.format(2), "", twin.format(1)]
    monkeypatch.setattr(start_check, "find_twin", lambda _: searches.pop(0))
    check(config)
    assert read_result(config)["state"] == "starting"
    with pytest.raises(StrangeDataError):
        check(config)


@pytest.mark.parametrize("wal", [None, "data_dir/wal", "elsewhere"])
@pytest.mark.parametrize(
    ("data", "may_start"), [("left", False), ("copied", True), ("linked", True), ("moved", False)]
)
def test_another_data_directory_needs_the_data(config, tmp_path, monkeypatch, data, may_start, wal):
    old, new = Path(config["data_dir"]), tmp_path / "new"
    write_data(config, "wal/0.wal", encode_wal(OWN, CLUSTER))
    if wal:
        config["wal_dir"] = str((old / "member/wal").rename(tmp_path / wal))
    if data == "left":
        new.mkdir()
    elif data == "copied":
        shutil.copytree(old, new)
    else:
        old.rename(new)
    if data == "linked":
        old.symlink_to(new)
    monkeypatch.setenv("ETCD_DATA_DIR", str(new))
    # The check finds a separate WAL even if the rest has moved, and etcd then has all its data.
    if may_start or (data == "moved" and wal == "elsewhere"):
        check(config)
        return
    with pytest.raises(FailedError, match="ETCD_DATA_DIR is not"):
        check(config)
    if data == "moved":
        new.rename(old)
    monkeypatch.setenv("ETCD_DATA_DIR", str(old))
    check(config)


def test_a_failure_after_first_boot_reaches_the_console(config):
    Path(config["console"]).touch()
    progress = Progress(config, "start-check")
    progress.report("healthy", "it serves", final=True)
    progress.report("failed", "the directory differs")
    assert "the directory differs" in Path(config["console"]).read_text()
    assert read_result(config)["state"] == "healthy"
