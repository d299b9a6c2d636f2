"""Upgrade a simulated cluster under random faults.

In each schedule, an operator upgrades a cluster and always follows the plan, even if it is out of
date. Members stop and start at random. These rules must hold:

* A restart that follows the plan never loses quorum.
* Members are never more than one minor apart, and leave a minor only from a release whose data the
  next one can read (upgrade_3_6, upgrade_3_7).
* Once the faults stop, the upgrade reaches the release in the spec.

Here a script restarts its member with the new release, unless another member is down. The real
script is tested in tests/real_etcd/test_upgrade.py.
"""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.cluster.cluster import Cluster
from imagegen.day2.upgrade import UpgradePlan, plan_upgrade
from imagegen.etcd.versions import Version
from imagegen.output.build import build_cluster
from imagegen.output.load import load_spec
from imagegen.output.options import Options
from imagegen.store.identity import determine_identity
from imagegen.store.store import Store
from tests.conftest import NOW
from tests.helpers.releases import install_section
from tests.live.simulated import Simulated, caller_for

SCHEDULES = 150
FIRST = ("3.4.23", "3.5.16", "3.5.35", "3.6.1", "3.6.16")
LAST = ("3.5.35", "3.6.16", "3.7.3")
#: The oldest patch release of each minor from which members can upgrade to the next.
LEAVES = {4: 0, 5: 32, 6: 11}

SPEC = "cluster: made\nmembers:\n" + "".join(
    f"  - {{name: {name}, address: 192.0.2.1{number}}}\n" for number, name in enumerate("abc")
)


class Life:
    """One upgrade, and a log of its steps."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder, self.random = folder, Random(seed)
        old = self.random.choice(FIRST)
        newer = [new for new in LAST if Version.parse(new) > Version.parse(old)]
        self.wanted = self.random.choice(newer or [old])
        self.options = Options(now=NOW, output=folder / "out", pki=folder / "pki")
        record = Store(self.options.pki, "made").load_existing().record
        spec = load_spec(folder / "cluster.yaml", now=NOW).spec
        identity = determine_identity(spec, record, now=NOW)
        self.cluster = Simulated(Cluster(spec=spec, identity=identity), version=old, seed=seed)
        self.agree()
        self.log = [f"{old} to {self.wanted}"]

    def agree(self) -> None:
        """Let the members agree on their oldest minor, once all of them are connected."""
        if len(self.cluster.together) == len(self.cluster.servers):
            oldest = min(Version.parse(one.version) for one in self.cluster.servers)
            self.cluster.version = f"{oldest.branch}.0"

    def plan(self, release: str) -> UpgradePlan | None:
        """Return the plan for a spec with this release; None if there is an error."""
        file = self.folder / f"{release}.yaml"
        file.write_text(SPEC + install_section(release))
        try:
            return plan_upgrade(
                load_spec(file, now=NOW), self.options, who=caller_for(self.cluster)
            )
        except ImagegenError as error:
            self.log.append(str(error))
            return None

    def apply(self, name: str, release: str) -> None:
        """Run a member's script, which first checks the other members."""
        server, new = self.cluster.server(name), Version.parse(release)
        if len(self.cluster.together) < len(self.cluster.servers) or not self.cluster.leader:
            self.log.append(f"{name}: refuses {release}")
            return
        at, runs = Version.parse(self.cluster.version), Version.parse(server.version)
        assert at.minor <= new.minor <= at.minor + 1
        if new.minor > runs.minor:
            others = (Version.parse(other.version) for other in self.cluster.servers)
            assert all(v.minor > at.minor or v.patch >= LEAVES[at.minor] for v in others)
        self.cluster.stop(name)
        assert self.cluster.has_quorum
        self.log.append(f"{name}: {release}")
        server.version = release
        self.cluster.start(name)
        self.cluster.pass_time(5)
        self.agree()

    def fault(self) -> None:
        """Stop or start a random machine."""
        name = self.random.choice("abc")
        self.log.append(f"{name} is switched")
        (self.cluster.stop if self.cluster.server(name).running else self.cluster.start)(name)

    def advance(self, *, calm: bool) -> bool:
        """Take the next step of the plan. Return whether the upgrade is complete."""
        plan = self.plan(self.wanted)
        if plan and len(plan.way) > 1:
            plan = self.plan(str(plan.way[0].release))
        if plan is None or plan.first:
            self.log += [str(problem) for problem in plan.first] if plan else []
            return False
        for name in plan.order:
            if not calm and self.random.random() < 0.3:
                self.fault()
            self.apply(name, plan.version)
        return {server.version for server in self.cluster.servers} == {self.wanted}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("upgrades")
    (folder / "cluster.yaml").write_text(SPEC)
    options = Options(now=NOW, output=folder / "out", pki=folder / "pki")
    build_cluster(load_spec(folder / "cluster.yaml", now=NOW), options)
    return folder


@pytest.mark.parametrize("start", range(0, SCHEDULES, 50))
def test_upgrade_under_random_faults(folder: Path, start: int) -> None:
    for seed in range(start, start + 50):
        life = Life(folder, seed)
        try:
            for _ in range(life.random.randrange(4)):
                life.advance(calm=False)
            for name in "abc":
                life.cluster.start(name)
            life.cluster.pass_time(10)
            life.agree()
            assert any(life.advance(calm=True) for _ in range(5)), "the upgrade does not complete"
        except Exception as error:
            error.add_note(f"schedule {seed}\n" + "\n".join(life.log))
            raise
