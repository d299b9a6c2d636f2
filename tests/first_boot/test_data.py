"""Check that a data directory belongs to its member before etcd starts."""

import shutil
import subprocess
from pathlib import Path
from types import ModuleType

import pytest

from tests.conftest import require_program
from tests.harness.loopback.members import Loopback, Member, etcd_program
from tests.harness.waiting import eventually

REFUSED = 1
RELEASES = ("3.4", "3.5", "3.6", "3.7")


@pytest.fixture(params=RELEASES)
def ran(starts_servers: None, request: pytest.FixtureRequest, tmp_path: Path) -> Member:
    """Return a stopped member with the data of each etcd release."""
    etcd_program(request.param)
    loopback = Loopback(tmp_path, size=1, etcd=request.param)
    (member,) = loopback.members
    member.start_etcd()
    eventually(lambda: member.put("a", "b"))
    loopback.end()
    return member


@pytest.fixture
def two(loopback: Loopback) -> tuple[Member, Member]:
    """Return two members of a stopped cluster, each with its own data."""
    loopback.end(*loopback.form(*loopback.members).values())
    return loopback.members[0], loopback.members[1]


def exchange(one: Member, other: Member) -> None:
    """Swap the data disks of two members."""
    aside = one.folder / "aside"
    one.data.rename(aside)
    other.data.rename(one.data)
    aside.rename(other.data)


def test_a_member_starts_with_its_own_data(ran: Member) -> None:
    """Start without asking other members, also with a separate WAL directory."""
    assert ran.start_check() == 0
    wal = ran.folder / "wal"
    (ran.data / "member/wal").rename(wal)
    ran.configure(wal_dir=str(wal))
    assert ran.start_check() == 0
    assert not ran.result


@pytest.mark.parametrize("ran", ["3.7"], indirect=True)
def test_a_wal_with_several_files(ran: Member, firstboot: ModuleType) -> None:
    """Read the owner from later WAL files too, because etcd deletes the first ones."""
    # etcd starts a new WAL file after 64 MB.
    process = ran.loopback.spawn([*ran.etcd_command(), "--unsafe-no-fsync"], ran)
    value = "x" * 1_000_000
    eventually(lambda: ran.put("a", value))
    while len(logs := sorted((ran.data / "member/wal").glob("*.wal"))) < 2:
        assert ran.put("a", value)
    ran.loopback.end(process)
    for log in logs:
        assert firstboot.read_wal_owner(log) == (ran.member_id, ran.loopback.cluster_id)


def test_exchanged_disks(two: tuple[Member, Member]) -> None:
    """Refuse both members and name the right owner; with their own disks they start again."""
    first, second = two
    first.gate.parent.mkdir()
    first.gate.touch()
    first.finished.write_text("healthy\n")
    exchange(first, second)
    assert [member.start_check() for member in two] == [REFUSED, REFUSED]
    for member, owner in ((first, second), (second, first)):
        assert member.state == "refused"
        reason = member.result["reason"]
        assert f"belongs to {owner.name} (member {owner.member_id:x} of" in reason
        assert f"not to {member.name} (member {member.member_id:x} of" in reason
        assert reason in member.console
    assert first.gate.exists()
    exchange(first, second)
    assert [member.start_check() for member in two] == [0, 0]
    # Only the first member was healthy before.
    assert (first.state, second.state) == ("healthy", "starting")


def test_data_from_before_a_replacement(two: tuple[Member, Member]) -> None:
    """The machine was reused for the new member: its old data can be deleted."""
    member, _ = two
    member.configure(member_id="f00", earlier_ids=[f"{member.member_id:x}"])
    assert member.start_check() == REFUSED
    assert "old data from before this member was replaced" in member.result["reason"]
    assert "use-a-machine-again" in member.result["hint"]


def test_data_of_another_cluster(two: tuple[Member, Member], tmp_path: Path) -> None:
    """Report the IDs of an unknown member and its cluster."""
    member, _ = two
    (stranger,) = Loopback(tmp_path / "other", size=1).members
    stranger.start_etcd()
    eventually(lambda: stranger.put("a", "b"))
    stranger.loopback.end()
    shutil.rmtree(member.data)
    stranger.data.rename(member.data)
    assert member.start_check() == REFUSED
    ids = f"member {stranger.member_id:x} of cluster {stranger.loopback.cluster_id:x}"
    assert f"({ids})" in member.result["reason"]


def test_a_restored_snapshot_has_the_expected_owner(two: tuple[Member, Member]) -> None:
    """Accept a restored snapshot, because the tool writes the IDs of the seed."""
    member, _ = two
    saved = member.folder / "saved.db"
    shutil.copy(member.data / "member/snap/db", saved)
    shutil.rmtree(member.data)
    flags = {
        "name": member.name,
        "initial-cluster": ",".join(f"{m.name}={m.peer_url}" for m in member.loopback.members),
        "initial-cluster-token": member.loopback.token,
        "initial-advertise-peer-urls": member.peer_url,
        "data-dir": member.data,
    }
    tool = require_program("etcdctl-3.4")
    subprocess.run(
        [tool, "snapshot", "restore", saved, "--skip-hash-check"]
        + [f"--{name}={value}" for name, value in flags.items()],
        check=True,
        capture_output=True,
    )
    assert member.start_check() == 0


def test_a_damaged_wal(ran: Member) -> None:
    """Report a damaged WAL but continue, because etcd cannot start with it."""
    path = next((ran.data / "member/wal").glob("*.wal"))
    damages = {
        b"": "empty (0 bytes)",
        bytes(4096): "empty (4096 bytes)",
        path.read_bytes()[:40]: "not an etcd WAL",
        b"\xff" * 100: "not an etcd WAL",
    }
    for content, reason in damages.items():
        shutil.rmtree(path.parent)
        path.parent.mkdir()
        path.write_bytes(content)
        assert ran.start_check() == 0
        log = (ran.folder / "log").read_text()
        assert f"{path}: {reason}" in log
        assert ran.start_etcd().wait(20) != 0


def test_a_database_without_its_wal(ran: Member) -> None:
    """Refuse a database without its WAL, because etcd would lose writes with a new one."""
    log = ran.data / "member/wal"
    log.rename(aside := ran.folder / "aside")
    ran.gate.parent.mkdir()
    ran.gate.touch()
    assert ran.start_check() == REFUSED
    assert ran.state == "refused"
    assert "WAL" in ran.result["reason"]
    assert not ran.gate.exists()
    first_boot = ran.run()  # answers "no data" until the WAL is back
    aside.rename(log)
    eventually(lambda: ran.state != "refused")
    ran.loopback.end(first_boot)


@pytest.mark.programs
@pytest.mark.parametrize("release", RELEASES)
def test_a_first_start_that_failed(tmp_path: Path, release: str) -> None:
    """Start again after a failed first start, which also leaves a database without a WAL."""
    (member,) = Loopback(tmp_path, size=1, etcd=release).members
    command = [*member.etcd_command(), "--initial-cluster-state=existing"]
    assert member.loopback.spawn(command, member).wait(30) == 1
    assert (member.data / "member/snap/db").exists()
    assert member.start_check() == 0


def test_a_new_refusal_replaces_the_old_reason(two: tuple[Member, Member]) -> None:
    """Replace the reason of an earlier refusal with the present one."""
    first, second = two
    first.gate.parent.mkdir()
    first.gate.touch()
    exchange(first, second)
    assert first.start_check() == REFUSED
    assert second.name in first.result["reason"]
    shutil.rmtree(first.data)  # a blank disk, as in the hint
    check = first.check()
    eventually(lambda: first.state == "waiting")
    first.loopback.members[2].start_etcd()
    assert check.wait(30) == REFUSED
    assert "reports that this member ran before" in first.result["reason"]
    assert first.result["reason"] in first.console
    assert not first.gate.exists()


def test_an_empty_wal_file_after_a_power_cut(two: tuple[Member, Member]) -> None:
    """Read the owner from an older WAL file if the newest one is empty."""
    first, second = two
    exchange(first, second)
    (first.data / "member/wal/0000000000000001-0000000000000009.wal").touch()
    assert first.start_check() == REFUSED
    assert second.name in first.result["reason"]
