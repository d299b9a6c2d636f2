"""Run scripts in order on a simulated cluster; tests/real_etcd/test_ssh.py uses a real sshd."""

import io
import json
import tarfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.operations.reboot import NEEDS_REBOOT, reboot_members
from imagegen.rollout.events import MemberEvent, Observer, Progress
from imagegen.rollout.hosts import LOST, LockedError, SshHost
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.runner import SEE_WHAT_IS_LEFT, Rollout
from imagegen.session.session import Session
from imagegen.ssh.ssh_errors import SshError
from imagegen.store.runs import Task
from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.guest_root import GuestRoot

TASK = Task(command="apply")


class Host:
    """A machine of the simulated cluster, reached without SSH."""

    def __init__(self, cluster: ScriptedCluster, name: str) -> None:
        self.cluster, self.name, self.boots = cluster, name, 0
        self.programs: list[str] = []

    @property
    def boot_id(self) -> str:
        return str(self.boots)

    def connect(self, say: Callable[[str], object] = id) -> None:
        if self.name in self.cluster.unreachable:
            raise SshError("Connection timed out", where=self.name)

    def close(self) -> None:
        pass

    def run(self, program: str, data: bytes = b"", say: Callable[[str], object] = id) -> int:
        self.programs.append(program)
        if any(part in program for part in self.cluster.lost):
            return LOST
        if "reboot-required" in program:
            return int(self.name not in self.cluster.outdated)
        if '"systemctl", "reboot"' in program:
            assert self.cluster.leader != self.name
            say("rebooting")
            self.cluster.restart(self.name)
            self.boots += 1
            return LOST
        return 0

    def run_script(
        self,
        folder: ScriptFolder,
        command: Sequence[str],
        say: Callable[[str], object],
        files: Iterable[Path],
    ) -> int:
        if b"run_script(check_restart)" in folder.contents.get("apply.sh", b""):
            return 0
        self.cluster.ran.append(self.name)
        say(f"imagegen: {self.name}: working")
        status, last = self.cluster.on_script(self.name)
        say(last)
        return status


class Hosts(dict[str, Host]):
    def route(self, who: Any) -> Any:
        return who


class ScriptedCluster(SimulatedCluster):
    """A built cluster, and the members on which a script has run."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.ran: list[str] = []
        self.events: list[MemberEvent] = []
        self.unreachable: set[str] = set()
        self.outdated: set[str] = set()
        #: The connection is lost before programs that contain one of these texts.
        self.lost: set[str] = set()
        self.on_script: Callable[[str], tuple[int, str]] = lambda name: (0, "done")
        self.hosts = Hosts({name: Host(self, name) for name in self.names})
        observer = Observer()
        observer.tell = self.events.append
        self.rollout = Rollout(Session(self.loaded, self.options), self.hosts, self.who, observer)

    @property
    def leader(self) -> str:
        ids = {server.member_id: server.name for server in self.etcd.servers}
        return ids[self.etcd.leader]

    def lead(self, name: str) -> None:
        self.etcd.lead(self.etcd.server(name).member_id)

    def restart(self, name: str) -> None:
        assert self.etcd.has_quorum
        self.etcd.stop(name)
        self.etcd.pass_time(3)
        self.etcd.start(name)

    def roll_out(self) -> None:
        def run(name: str) -> bool:
            path = self.output / "apply" / name
            contents = {file.name: file.read_bytes() for file in path.glob("*")}
            return self.rollout.run_script(ScriptFolder(path=path, contents=contents))

        self.rollout.deliver(TASK, self.names, run)


@pytest.fixture
def cluster(tmp_path: Path) -> ScriptedCluster:
    return ScriptedCluster(tmp_path)


def test_the_leader_is_last(cluster: ScriptedCluster) -> None:
    """Another member can become the leader while scripts run."""
    first, second, third = cluster.names
    cluster.lead(second)

    def become_leader(name: str) -> tuple[int, str]:
        if name == first:
            cluster.lead(third)
        return 0, "imagegen: done"

    cluster.on_script = become_leader
    cluster.roll_out()
    assert cluster.ran == [first, second, third]
    assert [
        event.member for event in cluster.events if event.progress is Progress.DONE
    ] == cluster.ran
    assert [event.member for event in cluster.events if "the leader" in event.message] == [third]


def test_an_unfinished_script_runs_again(cluster: ScriptedCluster) -> None:
    """After a CA has expired, the first script needs the new certificates of the others."""
    cluster.on_script = lambda name: (0, "done" if len(cluster.ran) > 1 else "etcd is waiting")
    cluster.roll_out()
    assert cluster.ran == [*cluster.ran[:3], cluster.ran[0]]
    cluster.on_script = lambda name: (0, "etcd is waiting")
    with pytest.raises(ImagegenError, match="still does not have a quorum"):
        cluster.roll_out()


def test_a_failure_stops_the_rollout(cluster: ScriptedCluster) -> None:
    cluster.on_script = lambda name: (1, f"imagegen: {name}: the disk is full")
    with pytest.raises(ImagegenError, match="the disk is full"):
        cluster.roll_out()
    assert len(cluster.ran) == 1


def test_an_unhealthy_member_stops_the_rollout(cluster: ScriptedCluster) -> None:
    def stop(name: str) -> tuple[int, str]:
        cluster.etcd.stop(name)
        return 0, "done"

    cluster.on_script = stop
    with pytest.raises(ImagegenError, match="unhealthy"):
        cluster.roll_out()
    assert len(cluster.ran) == 1
    assert Session(cluster.loaded, cluster.options).runs.find(TASK).finished == ()


def test_a_member_that_is_down_is_reported_at_the_end(cluster: ScriptedCluster) -> None:
    down = cluster.names[0]
    cluster.unreachable = {down}
    cluster.etcd.stop(down)
    with pytest.raises(ProblemsError, match="timed out"):
        cluster.roll_out()
    assert sorted(cluster.ran) == sorted(cluster.names[1:])


def test_a_running_member_must_be_reachable(cluster: ScriptedCluster) -> None:
    """Otherwise two runs could work on different members at the same time."""
    cluster.unreachable = {cluster.names[2]}
    with pytest.raises(SshError):
        cluster.roll_out()
    assert not cluster.ran


def reboot(cluster: ScriptedCluster, if_required: bool = False, defragment: bool = False) -> None:
    reboot_members(
        cluster.rollout, if_required=if_required, defragment=defragment, clock=lambda: NOW
    )


def test_reboot_one_machine_after_another(cluster: ScriptedCluster) -> None:
    reboot(cluster)
    assert [host.boots for host in cluster.hosts.values()] == [1] * len(cluster.names)
    assert cluster.etcd.has_quorum


def test_reboot_only_if_required(cluster: ScriptedCluster) -> None:
    cluster.outdated = {cluster.names[1]}
    reboot(cluster, if_required=True, defragment=True)
    assert [name for name, host in cluster.hosts.items() if host.boots] == [cluster.names[1]]
    [program] = (
        text for text in cluster.hosts[cluster.names[1]].programs if "ExecStartPost" in text
    )
    assert "ETCD_EXPERIMENTAL_BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES" in program


@pytest.mark.parametrize("program", ["dpkg", "reboot-required", "systemctl"])
def test_a_lost_connection_does_not_cause_a_reboot(cluster: ScriptedCluster, program: str) -> None:
    """It also must not look like a machine that takes long to reboot."""
    cluster.outdated, cluster.lost = set(cluster.names), {program}
    with pytest.raises(ImagegenError, match="connection was lost"):
        reboot(cluster, if_required=True)
    assert not any(host.boots for host in cluster.hosts.values())


@pytest.mark.parametrize(
    ("running", "installed", "needed"),
    [
        ("6.1.0-9-cloud-amd64", "6.1.0-10-cloud-amd64", True),
        ("6.12.9+deb13-amd64", "6.12.43+deb13-amd64", True),
        ("6.1.0-10-amd64", "6.1.0-9-amd64 6.1.0-11-cloud-amd64", False),
        ("6.8.0-31-generic", "", False),
        ("5.14.0-570.el9.x86_64", "5.14.0-570.12.1.el9_6.x86_64", True),
        ("6.12.0-55.9.1.el10_0.aarch64", "6.12.0-124.8.1.el10_1.aarch64", True),
        ("5.14.0-570.12.1.el9_6.x86_64", "5.14.0-570.el9.x86_64 0-rescue-9f3a", False),
        ("5.14.0-570.12.1.el9_6.x86_64", "5.14.0-611.5.1.el9_7.x86_64+rt", False),
    ],
)
def test_a_newer_kernel_of_the_same_flavour_needs_a_reboot(tmp_path, running, installed, needed):
    root = GuestRoot(tmp_path)
    root.add_program("uname", f"echo {running}")
    for version in (running, *installed.split()):
        root.write(f"/boot/vmlinuz-{version}", "")
    assert (root.run(NEEDS_REBOOT).returncode == 0) is needed
    root.write("/run/reboot-required", "")
    assert root.run(NEEDS_REBOOT).returncode == 0


@pytest.mark.parametrize(
    ("mapping", "needed"),
    [
        ("r-xp 00026000 fe:00 131 /usr/lib/x86_64-linux-gnu/libc.so.6 (deleted)", True),
        ("r-xp 00026000 fe:00 131 /usr/lib/x86_64-linux-gnu/libc.so.6", False),
        ("r--s 00000000 fe:00 132 /var/lib/etcd/member/snap/db (deleted)", False),
    ],
)
def test_an_etcd_with_a_replaced_library_needs_a_reboot(tmp_path, mapping, needed):
    root = GuestRoot(tmp_path)
    root.add_program("systemctl", "echo 42")
    root.write("/proc/42/maps", f"7f00-7f80 {mapping}\n")
    assert (root.run(NEEDS_REBOOT).returncode == 0) is needed


def test_no_machine_reboots_while_another_member_is_down(cluster: ScriptedCluster) -> None:
    cluster.stop(cluster.names[2])
    with pytest.raises(ProblemsError, match="does not answer"):
        reboot(cluster)
    assert not any(host.boots for host in cluster.hosts.values())


def test_a_locked_member_stops_the_rollout_even_if_its_etcd_is_down(cluster, monkeypatch) -> None:
    """Another run may be restarting it."""

    def refuse(*_: object) -> None:
        raise LockedError("c", "another operator")

    cluster.stop("c")
    monkeypatch.setattr(cluster.hosts["c"], "connect", refuse)
    with pytest.raises(LockedError):
        cluster.roll_out()
    assert not cluster.ran


def test_members_have_to_be_healthy_at_the_end_if_not_in_between(cluster: ScriptedCluster) -> None:
    def stop(name: str) -> bool:
        cluster.stop(name)
        return True

    with pytest.raises(ImagegenError, match="unhealthy"):
        cluster.rollout.deliver(TASK, cluster.names, stop, healthy_within=5)
    assert not cluster.etcd.together


def test_a_lost_connection_is_not_a_failure_of_the_script(cluster: ScriptedCluster) -> None:
    cluster.on_script = lambda name: (LOST, "")
    with pytest.raises(ImagegenError, match="connection was lost"):
        cluster.roll_out()


def test_a_reboot_that_is_blocked_stops_the_others(cluster: ScriptedCluster, monkeypatch) -> None:
    monkeypatch.setattr(Host, "run", lambda _, program, **__: int("systemctl" in program))
    with pytest.raises(ImagegenError, match="cannot reboot"):
        reboot(cluster)


@pytest.mark.parametrize("healthy_within", [0, 5])
def test_a_member_that_answers_without_a_quorum_is_unhealthy(cluster, healthy_within) -> None:
    def cut_off_the_last(name: str) -> bool:
        cluster.etcd.server(name).connected = name != "c"
        return True

    with pytest.raises(ImagegenError, match="c: etcd is unhealthy"):
        cluster.rollout.deliver(
            TASK, cluster.names, cut_off_the_last, healthy_within=healthy_within
        )


def test_secrets_are_deleted_once_their_member_has_them(cluster: ScriptedCluster) -> None:
    folders = [cluster.output / "apply" / name for name in cluster.names]
    for folder in folders:
        folder.mkdir(parents=True)
        for name in ("apply.sh", "server-key.pem", "jwt-key.pem", "backup-password"):
            (folder / name).touch()
    cluster.on_script = lambda name: (0, "done") if len(cluster.ran) == 1 else (1, "failed")
    with pytest.raises(ImagegenError, match="failed"):
        cluster.roll_out()
    counts = {folder.name: len([*folder.iterdir()]) for folder in folders}
    assert counts == dict.fromkeys(cluster.names, 4) | {cluster.ran[0]: 1}


def test_the_result_of_a_script_counts_and_not_its_last_words(cluster: ScriptedCluster) -> None:
    result = {"state": "failed", "error": "the disk is full", "hint": "free some space"}
    cluster.on_script = lambda name: (1, f"imagegen-result {json.dumps(result)}")
    with pytest.raises(ImagegenError) as error:
        cluster.roll_out()
    assert (error.value.problems[0].what, error.value.problems[0].hint) == (
        result["error"],
        f"{result['hint']}. {SEE_WHAT_IS_LEFT}",
    )
    assert not any("imagegen-result" in event.message for event in cluster.events)


def interrupt_reboot(cluster: ScriptedCluster, monkeypatch, **options: bool) -> None:
    """Press Ctrl-C while the first machine starts its etcd."""
    with monkeypatch.context() as patch:
        patch.setattr(cluster.rollout, "wait_until_healthy", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            reboot(cluster, **options)
    cluster.etcd.pass_time(10)


@pytest.mark.parametrize("interruptions", [1, 2])
def test_a_machine_that_has_rebooted_unseen_does_not_reboot_again(
    cluster, interruptions, monkeypatch
) -> None:
    for _ in range(interruptions):
        interrupt_reboot(cluster, monkeypatch)
    reboot(cluster)
    assert [host.boots for host in cluster.hosts.values()] == [1, 1, 1]
    reboot(cluster)
    assert [host.boots for host in cluster.hosts.values()] == [2, 2, 2]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"if_required": True}, {}),
        ({}, {"defragment": True}),
        ({"if_required": True}, {"if_required": True}),
    ],
)
def test_other_options_do_not_continue_a_reboot(cluster, monkeypatch, first, second) -> None:
    """With --if-required, even the same options ask each machine again."""
    cluster.outdated = set(cluster.names)
    interrupt_reboot(cluster, monkeypatch, **first)
    reboot(cluster, **second)
    assert sorted(host.boots for host in cluster.hosts.values()) == [1, 1, 2]
    assert not Session(cluster.loaded, cluster.options).runs.runs


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"defragment": True}, {"if_required": True}),
        ({"defragment": True}, {}),
        ({}, {"if_required": True}),
    ],
)
def test_a_reboot_that_does_less_leaves_the_unfinished_one(cluster, monkeypatch, first, second):
    interrupt_reboot(cluster, monkeypatch, **first)
    [unfinished] = Session(cluster.loaded, cluster.options).runs.runs
    reboot(cluster, **second)
    assert Session(cluster.loaded, cluster.options).runs.runs == (unfinished,)


def test_a_linked_file_is_sent_with_its_content(small_cluster, tmp_path) -> None:
    (tmp_path / "download").write_bytes(b"a release")
    (link := tmp_path / "etcd.tar.gz").symlink_to("download")
    host = SshHost(small_cluster.members[0], Mock(), "", Mock())
    host.run = Mock()
    host.run_script(
        ScriptFolder(path=tmp_path, contents={"apply.sh": b""}), ["sh", "apply.sh"], print, [link]
    )
    with tarfile.open(fileobj=io.BytesIO(host.run.call_args.args[1])) as archive:
        assert archive.extractfile(link.name).read() == b"a release"


def test_a_reboot_waits_for_the_other_services(cluster, monkeypatch):
    """The first machine's service does not return. A continued run waits for it too."""
    run = Host.run

    def run_with_service(host, program, *arguments, **options):
        if "pg_isready" in program:
            return int(host.name in broken and host.boots > 0)
        return run(host, program, *arguments, **options)

    def count_boots() -> int:
        return sum(host.boots for host in cluster.hosts.values())

    monkeypatch.setattr(Host, "run", run_with_service)
    broken = set(cluster.names)
    options = {"if_required": False, "defragment": False, "clock": lambda: NOW}
    for _ in range(2):
        with pytest.raises(ImagegenError, match="service-not-ready"):
            reboot_members(cluster.rollout, wait_for="pg_isready", **options)
        assert count_boots() == 1
    broken.clear()
    reboot_members(cluster.rollout, wait_for="pg_isready", **options)
    assert count_boots() == 3
