"""Run scripts in order on a simulated cluster; tests/real_etcd/test_ssh.py uses a real sshd."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.day2.reboot import NEEDS_REBOOT, reboot_member
from imagegen.day2.rollout import Event, Progress, Rollout
from imagegen.day2.ssh import LOST, SshError
from imagegen.live.expected import ExpectedCluster
from tests.conftest import NOW
from tests.helpers.guest_root import GuestRoot
from tests.live.built import BuiltCluster


class Host:
    """A machine of the simulated cluster, reached without SSH."""

    def __init__(self, site: Site, name: str) -> None:
        self.site, self.name, self.boots = site, name, 0
        self.programs: list[str] = []

    @property
    def boot_id(self) -> str:
        return str(self.boots)

    def connect(self, say: Callable[[str], object] = id) -> None:
        if self.name in self.site.unreachable:
            raise SshError("Connection timed out", where=self.name)

    def run(self, program: str, data: bytes = b"", say: Callable[[str], object] = id) -> int:
        self.programs.append(program)
        if any(part in program for part in self.site.lost):
            return LOST
        if "reboot-required" in program:
            return int(self.name not in self.site.outdated)
        if "systemctl" in program:
            assert self.site.leader != self.name
            say("rebooting")
            self.site.restart(self.name)
            self.boots += 1
            return LOST
        return 0

    def run_script(
        self,
        folder: Path,
        command: Sequence[str],
        say: Callable[[str], object],
        files: Iterable[Path],
    ) -> int:
        self.site.ran.append(self.name)
        say(f"imagegen: {self.name}: working")
        status, last = self.site.on_script(self.name)
        say(last)
        return status


class Site(BuiltCluster):
    """A built cluster, and the members on which a script has run."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.names = [member.name for member in self.spec.members]
        self.ran: list[str] = []
        self.events: list[Event] = []
        self.unreachable: set[str] = set()
        self.outdated: set[str] = set()
        #: The connection is lost before programs that contain one of these texts.
        self.lost: set[str] = set()
        self.on_script: Callable[[str], tuple[int, str]] = lambda name: (0, "done")
        self.hosts = {name: Host(self, name) for name in self.names}
        self.rollout = Rollout(
            ExpectedCluster.load(self.spec, self.pki), self, self.who, self.events.append
        )

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    def route(self, who: Any) -> Any:
        return who

    @property
    def leader(self) -> str:
        ids = {server.member_id: server.name for server in self.cluster.servers}
        return ids[self.cluster.leader]

    def lead(self, name: str) -> None:
        self.cluster.lead(self.cluster.server(name).member_id)

    def restart(self, name: str) -> None:
        assert self.cluster.has_quorum
        self.cluster.stop(name)
        self.cluster.pass_time(3)
        self.cluster.start(name)

    def run(self) -> None:
        names = self.rollout.connect(self.names)
        self.rollout.run(names, lambda name: self.rollout.run_script(name, Path(), ()))


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def test_the_leader_is_last(site: Site) -> None:
    """Another member can become the leader while scripts run."""
    first, second, third = site.names
    site.lead(second)

    def become_leader(name: str) -> tuple[int, str]:
        if name == first:
            site.lead(third)
        return 0, "imagegen: done"

    site.on_script = become_leader
    site.run()
    assert site.ran == [first, second, third]
    assert [event.member for event in site.events if event.progress is Progress.DONE] == site.ran
    assert [event.member for event in site.events if "the leader" in event.message] == [third]


def test_an_unfinished_script_runs_again(site: Site) -> None:
    """After a CA has expired, the first script needs the new certificates of the others."""
    site.on_script = lambda name: (0, "done" if len(site.ran) > 1 else "etcd is waiting")
    site.run()
    assert site.ran == [*site.ran[:3], site.ran[0]]
    site.on_script = lambda name: (0, "etcd is waiting")
    with pytest.raises(ImagegenError, match="not finished"):
        site.run()


def test_a_failure_stops_the_rollout(site: Site) -> None:
    site.on_script = lambda name: (1, f"imagegen: {name}: the disk is full")
    with pytest.raises(ImagegenError, match="the disk is full"):
        site.run()
    assert len(site.ran) == 1


def test_an_unhealthy_member_stops_the_rollout(site: Site) -> None:
    def stop(name: str) -> tuple[int, str]:
        site.cluster.stop(name)
        return 0, "done"

    site.on_script = stop
    with pytest.raises(ImagegenError, match="unhealthy"):
        site.run()
    assert len(site.ran) == 1


def test_a_member_that_is_down_is_reported_at_the_end(site: Site) -> None:
    down = site.names[0]
    site.unreachable = {down}
    site.cluster.stop(down)
    with pytest.raises(ProblemsError, match="timed out"):
        site.run()
    assert sorted(site.ran) == sorted(site.names[1:])


def test_a_running_member_must_be_reachable(site: Site) -> None:
    """Otherwise two runs could work on different members at the same time."""
    site.unreachable = {site.names[2]}
    with pytest.raises(SshError):
        site.run()
    assert not site.ran


def reboot(site: Site, **options: bool) -> None:
    names = site.rollout.connect(site.names)
    site.rollout.run(
        names, lambda name: reboot_member(site.rollout, name, clock=lambda: NOW, **options)
    )


def test_reboot_one_machine_after_another(site: Site) -> None:
    reboot(site)
    assert [host.boots for host in site.hosts.values()] == [1] * len(site.names)
    assert site.cluster.has_quorum


def test_reboot_only_if_required(site: Site) -> None:
    site.outdated = {site.names[1]}
    reboot(site, if_required=True, defragment=True)
    assert [name for name, host in site.hosts.items() if host.boots] == [site.names[1]]
    [program] = (text for text in site.hosts[site.names[1]].programs if "ExecStartPost" in text)
    assert "ETCD_EXPERIMENTAL_BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES" in program


@pytest.mark.parametrize("program", ["dpkg", "reboot-required", "systemctl"])
def test_a_lost_connection_does_not_cause_a_reboot(site: Site, program: str) -> None:
    """It also must not look like a machine that takes long to reboot."""
    site.outdated, site.lost = set(site.names), {program}
    with pytest.raises(ImagegenError, match="connection was lost"):
        reboot(site, if_required=True)
    assert not any(host.boots for host in site.hosts.values())


@pytest.mark.parametrize(
    ("running", "installed", "needed"),
    [
        ("6.1.0-9-cloud-amd64", "6.1.0-10-cloud-amd64", True),
        ("6.12.9+deb13-amd64", "6.12.43+deb13-amd64", True),
        ("6.1.0-10-amd64", "6.1.0-9-amd64 6.1.0-11-cloud-amd64", False),
        ("6.8.0-31-generic", "", False),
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
