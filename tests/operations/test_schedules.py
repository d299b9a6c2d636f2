"""Change members under random faults and interruptions, on a simulated cluster.

Each schedule repeats one command while machines stop, start and lose their network, while the
command is killed at any call, and while clients write. Then the faults stop, and the command must
complete. These rules must hold at any time:

* The running members keep a quorum.
* At most one member is a learner, and only the named member is removed.
* Every run succeeds, or fails with an explained problem.
* Once the faults stop, the same command completes, and the record matches the cluster.

`IMAGEGEN_SCHEDULES` sets the number of schedules.
"""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError, Problem
from imagegen.builder.build import build_cluster
from imagegen.cluster.cluster import Cluster, Member
from imagegen.operations.data.snapshot import choose_source
from imagegen.operations.member.change import JoinResult, add_member, remove_member, replace_member
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.session.options import Options
from imagegen.store.identity import determine_identity
from imagegen.store.store import Store
from tests.conftest import NOW
from tests.harness.simulation.client import caller_for
from tests.harness.simulation.etcd import Killed, Simulated

COUNT = int(os.environ.get("IMAGEGEN_SCHEDULES", "120"))
#: The number of schedules in one test.
CHUNK = 20


@dataclass(frozen=True)
class Place:
    """A built store, and specs with and without an additional member."""

    folder: Path
    size: int

    def loaded(self, more: int = 0) -> LoadedSpec:
        file = self.folder / f"{self.size + more}.yaml"
        members = "".join(
            f"  - {{name: {name}, address: 192.0.2.{10 + number}}}\n"
            for number, name in enumerate("abcdef"[: self.size + more])
        )
        file.write_text(f"cluster: made\nmembers:\n{members}")
        return load_spec(file, now=NOW)


@pytest.fixture(scope="module")
def places() -> Iterator[dict[int, Place]]:
    """Yield built stores by size, in memory if possible, because schedules write often."""
    shared = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=shared if shared.is_dir() else None) as name:
        built = {}
        for size in (3, 5):
            built[size] = place = Place(Path(name) / str(size), size)
            place.folder.mkdir()
            options = Options(now=NOW, output=place.folder / "out", pki=place.folder / "pki")
            build_cluster(place.loaded(), options)
        yield built


@dataclass
class Life:
    """One schedule."""

    place: Place
    seed: int
    folder: Path
    log: list[str] = field(default_factory=list)
    unexplained: list[Problem] = field(default_factory=list)
    #: The member whose latest seed no machine has booted from yet.
    unbooted: Member | None = None

    def __post_init__(self) -> None:
        self.random = Random(self.seed)
        shutil.copytree(self.place.folder / "pki", self.folder / "pki", symlinks=True)
        self.options = Options(now=NOW, output=self.folder / "out", pki=self.folder / "pki")
        self.store = Store(self.options.pki, "made")
        loaded = self.place.loaded()
        record = self.store.load_existing().record
        cluster = Cluster(
            spec=loaded.spec, identity=determine_identity(loaded.spec, record, now=NOW)
        )
        # Without etcd's own checks, faults happen only between runs.
        self.strict = self.random.random() < 0.7
        etcd = self.random.choice(["3.5.16", "3.5.33"])  # the older one adds fewer members
        self.cluster = Simulated(cluster, version=etcd, seed=self.seed, strict=self.strict)
        self.cluster.on_change = self.check_change
        self.before = {member.name: member.member_id for member in cluster.members}
        self.name = self.random.choice(sorted(self.before))
        self.verb = self.random.choice(["replace", "replace --id", "add", "remove"])
        if self.verb == "replace":
            self.cluster.stop(self.name)
        if self.verb == "add":
            self.name = "abcdef"[self.place.size]
        self.loaded = self.place.loaded(more=int(self.verb == "add"))

    # --- rules

    def check_change(self, change: str) -> None:
        state = self.cluster.state
        listed = {member.name: member.member_id for member in state.members}
        assert self.cluster.has_quorum, f"{change} lost quorum"
        assert len(state.members) - len(state.voters) <= 1
        for name, number in self.before.items():
            assert name == self.name or listed[name] == number, f"{change} affected {name}"

    def check_end(self) -> None:
        assert not self.unexplained
        listed = {member.name: member.member_id for member in self.cluster.state.voters}
        recorded = self.store.load_existing().record.current_members
        assert {name: member.member_id for name, member in recorded.items()} == listed
        others = {name: number for name, number in self.before.items() if name != self.name}
        assert listed.items() >= others.items()
        assert (self.name in listed) is (self.verb != "remove")
        if self.verb.startswith("replace"):
            assert listed[self.name] != self.before[self.name]

    def check_snapshot(self) -> None:
        """Check that a snapshot comes from a follower with consistent data."""
        corrupt = self.random.choice(self.cluster.voting)
        self.cluster.raise_alarm(corrupt.member_id, "CORRUPT")
        spec, who = self.loaded.spec, caller_for(self.cluster)
        source = choose_source(spec, self.options.pki, who=who)
        assert source.status.member_id != corrupt.member_id
        if len(self.cluster.voting) > 2:
            assert source.status.member_id != self.cluster.leader
        assert source.alarms.is_bad

    # --- events

    def fault(self) -> None:
        """Change the state of one machine or of its network."""
        server = self.random.choice(self.cluster.servers)
        match self.random.randrange(6):
            case 0:
                server.running = False
            case 1 | 2:
                if self.verb != "replace" or server.name != self.name or server.state is None:
                    self.cluster.start(server.name)
                server.connected = server.reachable = True
            case 3:
                server.connected = not server.connected
                server.since = self.cluster.time
            case 4:
                server.reachable = not server.reachable
            case 5:
                self.cluster.put(self.random.randrange(5000))
        self.cluster.settle()

    def on_call(self, _: str) -> None:
        if self.random.random() < 0.03:
            raise Killed
        if self.strict and self.random.random() < 0.03:
            self.fault()

    def wrote(self, joined: JoinResult) -> None:
        assert joined.built
        self.unbooted = next(m for m in joined.built.cluster.members if m.name == self.name)

    def boot(self) -> None:
        """Boot the new machine."""
        if self.unbooted:
            self.cluster.boot(self.unbooted)
            self.unbooted = None

    def run(self) -> bool:
        """Run the command. Return whether it has completed."""
        common = {"who": caller_for(self.cluster), "say": self.log.append}
        call: Callable[[], Any] = {
            "replace": partial(replace_member, wrote=self.wrote),
            "replace --id": partial(
                replace_member, wrote=self.wrote, lost=self.before.get(self.name)
            ),
            "add": partial(add_member, wrote=self.wrote),
            "remove": remove_member,
        }[self.verb]
        try:
            done = call(self.loaded, self.options, self.name, **common)
        except Killed:
            self.log.append("killed")
            return False
        except ImagegenError as error:
            self.log.append(str(error))
            self.unexplained += [problem for problem in error.problems if not problem.hint]
            return self.verb == "remove" and "of any member" in str(error)
        return self.verb == "remove" or done.promoted

    def live(self) -> None:
        self.cluster.on_call = self.on_call
        for _ in range(self.random.randrange(6)):
            self.fault()
            self.run()
            self.cluster.pass_time(self.random.random() * 20)
            if self.random.random() < 0.5:
                self.boot()
        self.cluster.on_call = lambda _: None
        for server in self.cluster.servers:
            server.connected = server.reachable = True
            if (
                server.name != self.name
                or self.verb != "replace"
                or server.member_id != self.before.get(server.name)
            ):
                self.cluster.start(server.name)
        for _ in range(5):
            self.cluster.pass_time(30)
            if self.run():
                break
            self.boot()
        else:
            raise AssertionError("the command does not complete")
        self.cluster.pass_time(30)
        self.check_end()
        self.check_snapshot()


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("start", range(0, COUNT, CHUNK))
def test_member_changes_under_random_faults(places: dict[int, Place], start: int) -> None:
    for seed in range(start, start + CHUNK):
        place = places[3 if seed % 3 else 5]
        with tempfile.TemporaryDirectory(dir=place.folder) as folder:
            life = Life(place, seed, Path(folder))
            try:
                life.live()
            except Exception as error:
                story = "\n".join(life.log)
                error.add_note(f"schedule {seed}: {life.verb} {life.name}\n{story}")
                raise


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(12))
def test_member_changes_without_faults(places: dict[int, Place], seed: int, tmp_path: Path) -> None:
    """One run is enough before the new machine boots, and one after that."""
    life = Life(places[3], seed, tmp_path)
    if life.verb == "replace --id":
        life.cluster.lead(life.before[life.name])
    life.cluster.pass_time(10)
    done = life.run()
    if life.verb != "remove":
        assert life.unbooted, life.log
        life.boot()
        life.cluster.pass_time(30)
        done = life.run()
    assert done, life.log
    life.check_end()
