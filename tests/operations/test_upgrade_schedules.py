"""Upgrade a simulated cluster under random faults.

In each schedule, an operator upgrades a cluster and always follows the plan, even if it is out of
date. Members stop and start at random. These rules must hold:

* A restart that follows the plan never loses quorum.
* Members are never more than one minor apart, and leave a minor only from a release whose data the
  next one can read (upgrade_3_6, upgrade_3_7).
* Once the faults stop, the upgrade reaches the release in the spec.

Members run the real scripts. tests/real_etcd/test_upgrade.py upgrades real etcd.
"""

import os
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from random import Random

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.etcd.versions import Version
from imagegen.operations.upgrade import UpgradePlan, plan_upgrade, upgrade
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import SPEC
from tests.helpers.releases import install_section

FIRST = ("3.4.23", "3.5.16", "3.5.35", "3.6.1", "3.6.16")
LAST = ("3.5.35", "3.6.16", "3.7.3")
#: The oldest patch release of each minor from which members can upgrade to the next.
LEAVES = {4: 0, 5: 32, 6: 11}


class Life:
    """One upgrade, and a log of its steps."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.random = Random(seed)
        old = self.random.choice(FIRST)
        newer = [new for new in LAST if Version.parse(new) > Version.parse(old)]
        self.wanted = self.random.choice(newer or [old])
        spec = SPEC + install_section(old)
        self.cluster = SimulatedCluster(folder, spec, now=datetime.now(UTC), version=old)
        self.etcd = self.cluster.install_seeds().etcd
        self.etcd.agree_on_version()
        self.log = [f"{old} to {self.wanted}"]

    def plan(self, release: str, make: Callable[..., UpgradePlan]) -> UpgradePlan | None:
        """Return the plan for a spec with this release; None if there is an error."""
        loaded = self.cluster.write_spec(SPEC + install_section(release))
        try:
            return make(loaded, self.cluster.options, who=self.cluster.who)
        except ImagegenError as error:
            self.log.append(str(error))
            return None

    def apply(self, name: str) -> None:
        """Run a member's script, and check the rules."""
        server, servers = self.etcd.server(name), self.etcd.servers
        had_quorum, before = self.etcd.has_quorum, [Version.parse(s.version) for s in servers]
        minor = Version.parse(server.version).minor
        self.etcd.lost_quorum = False
        done = self.cluster.run_script(name, "upgrade")
        self.log.append(f"{name}: {done.stdout}{done.stderr}")
        assert not (had_quorum and self.etcd.lost_quorum)
        minors = [Version.parse(other.version).minor for other in servers]
        assert max(minors) - min(minors) <= 1
        if Version.parse(server.version).minor > minor:
            assert all(other.minor > minor or other.patch >= LEAVES[minor] for other in before)

    def fault(self) -> None:
        """Stop or start a random machine."""
        name = self.random.choice("abc")
        self.log.append(f"{name} is switched")
        (self.cluster.stop if self.etcd.server(name).running else self.cluster.start)(name)

    def advance(self, *, calm: bool) -> bool:
        """Take the next step of the plan. Return whether the upgrade is complete."""
        plan = self.plan(self.wanted, plan_upgrade)
        plan = plan and self.plan(str(plan.way[0].release), upgrade)
        if plan is None:
            return False
        for name in plan.order:
            if not calm and self.random.random() < 0.3:
                self.fault()
            self.apply(name)
        return {server.version for server in self.etcd.servers} == {self.wanted}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(int(os.environ.get("IMAGEGEN_SCHEDULES", "20"))))
def test_upgrade_under_random_faults(tmp_path: Path, seed: int) -> None:
    life = Life(tmp_path, seed)
    try:
        for _ in range(life.random.randrange(4)):
            life.advance(calm=False)
        for name in "abc":
            life.cluster.start(name)
        assert any(life.advance(calm=True) for _ in range(5)), "the upgrade does not complete"
    except Exception as error:
        error.add_note("\n".join(life.log))
        raise
