"""Run examples/packer/roll.sh with real git and jq, on a simulated cluster."""

import copy
import json
import signal
import sys
from pathlib import Path

import pytest

from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import append
from tests.helpers.git import git
from tests.helpers.image_job import ImageJob


class Site:
    """The members' machines, and the job that replaces them."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster, self.images = cluster, dict.fromkeys(cluster.names, "old")
        self.job = ImageJob(cluster.folder, self)

    @property
    def _in_job(self) -> SimulatedCluster:
        operator = copy.copy(self.cluster)
        operator.folder = self.job.clone
        return operator

    def read_image(self, name: str) -> str:
        return self.images.get(name, "")

    def stop(self, name: str) -> None:
        voters = {member.member_id for member in self.cluster.etcd.state.voters}
        assert self.cluster[name].server.member_id not in voters
        self.cluster.power_off(name)
        self.images.pop(name, None)

    def create(self, name: str, image: str, seed: Path) -> None:
        assert name not in self.images
        assert not git(self.job.clone, "diff", "origin/main", "--", "pki"), "the store is not saved"
        operator = self._in_job
        operator.etcd.boot(next(m for m in operator.load_model().members if m.name == name))
        operator[name].install_seed(seed, self.cluster.folder / "disks" / name)
        operator.etcd.pass_time(30)
        self.images[name] = image

    def imagegen(self, *arguments: str) -> tuple[int, str]:
        done = self._in_job.try_imagegen(*arguments)
        print(done.stderr, file=sys.stderr)
        return done.returncode, done.stdout

    def roll(self, *, status: int = 0, kill_at: str = "", imagegen=None) -> str:
        done = self.job.run(
            "new", kill_at=kill_at, programs={"imagegen": imagegen or self.imagegen}
        )
        assert done.returncode == (-signal.SIGKILL if kill_at else status), done.stdout
        return done.stdout

    def list_machine_events(self) -> list[str]:
        return [event for event in self.job.events if not event.startswith("commit")]

    def check_refusal(self) -> str:
        """Run a job that must fail without any change, and return its output."""
        before = (self.cluster.etcd.listed, git(self.job.origin, "rev-parse", "main"))
        output = self.roll(status=1)
        assert (self.cluster.etcd.listed, git(self.job.origin, "rev-parse", "main")) == before
        assert not self.list_machine_events()
        return output

    def check_moved(self) -> None:
        """Check that all members vote with the new image, and that the saved store knows them."""
        assert self.images == dict.fromkeys("abc", "new")
        self.job.pull()
        record = Store(self.cluster.pki, "made").load_existing().record
        voters = {member.name: member.member_id for member in self.cluster.etcd.state.voters}
        assert {name: item.member_id for name, item in record.current_members.items()} == voters


@pytest.fixture
def site(simulated) -> Site:
    return Site(simulated)


@pytest.mark.slow
def test_all_members_move_once_and_only_the_store_is_committed(site):
    site.roll()
    assert site.list_machine_events() == [f"{a} {n}" for n in "abc" for a in ("stop", "create")]
    site.check_moved()
    assert "notes.txt" not in git(site.job.origin, "ls-tree", "main")
    site.roll()
    assert not site.job.events


@pytest.mark.slow
@pytest.mark.parametrize(
    "event", ["commit Begin to move b to new", "commit Replace b for new", "stop b", "create b"]
)
def test_a_killed_job_continues(event, site):
    site.roll(kill_at=event)
    site.roll()
    assert "stop a" not in site.job.events
    assert ("stop b" in site.job.events) == (event != "create b")
    site.check_moved()


@pytest.mark.parametrize("image", ["old", "new"])
def test_a_member_that_is_only_down_is_not_replaced(image, site):
    site.images["b"] = image
    site.cluster.power_off("b")
    site.check_refusal()


@pytest.mark.slow
def test_a_begun_replacement_waits_while_another_member_is_down(site):
    site.roll(kill_at="stop a")
    site.cluster.power_off("b")
    site.check_refusal()


@pytest.mark.parametrize("rule", ["pki/", "*-key.pem"])
def test_a_store_that_git_ignores_is_refused(rule, site):
    append(site.cluster.folder / ".gitignore", f"{rule}\n")
    git(site.cluster.folder, "commit", "--all", "--message=Ignore keys")
    git(site.cluster.folder, "push")
    assert "git ignores" in site.check_refusal()


def test_a_refused_push_stops_the_job_before_any_change(site):
    (hook := site.job.origin / "hooks/pre-receive").parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\necho this branch is protected; exit 1\n")
    hook.chmod(0o755)
    assert "protected" in site.check_refusal()


def test_a_successful_command_does_not_show_that_the_member_has_left(site):
    def skip_replacement(*arguments: str) -> tuple[int, str]:
        return (0, "") if arguments[0] == "member" else site.imagegen(*arguments)

    assert "has not left" in site.roll(status=1, imagegen=skip_replacement)
    assert not site.list_machine_events()


def test_the_store_is_saved_after_a_failure(site):
    def fail_after_replacement(*arguments: str) -> tuple[int, str]:
        status, output = site.imagegen(*arguments)
        return (1 if arguments[0] == "member" else status), output

    site.roll(status=1, imagegen=fail_after_replacement)
    site.job.pull()
    assert "a" in site.cluster.record.joined_members
    report = json.loads(site.cluster.imagegen("status", "cluster.yaml", "--json", status=1))
    assert report["quorum"]["voters"] == 2
