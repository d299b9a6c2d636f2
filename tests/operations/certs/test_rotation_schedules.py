"""Rotate a CA under random interruptions, on simulated members.

Each schedule is one rotation. Scripts of any step run in any order and are killed at any point,
members restart at random, and the operator requests the next step at any time. Any two members must
always accept each other's certificates, and the rotation must complete once the faults stop.
tests/real_etcd/test_renewal.py rotates with real etcd.
"""

import shutil
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import product
from pathlib import Path
from random import Random

import pytest

from imagegen.base.problems import ProblemsError
from imagegen.documents import guest
from imagegen.operations.certs.rotate_ca import rotate_ca
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import ROLES
from tests.harness.simulation.scripts import run_script
from tests.health.builders import SPEC


@dataclass
class Rotation:
    """One rotation from its first step."""

    cluster: SimulatedCluster
    ca: str
    #: The folder with the scripts of each step, the latest last.
    steps: list[Path] = field(default_factory=list)
    log: list[str] = field(default_factory=list)

    def advance(self) -> bool:
        """Start the rotation or take its next step. Return whether it is complete."""
        cluster = self.cluster
        cluster.now += timedelta(minutes=1)
        plan = rotate_ca(
            cluster.loaded, cluster.options, self.ca, go_on=bool(self.steps), who=cluster.who
        )
        self.log.append(f"step {plan.step}")
        if plan.step:
            self.steps.append(shutil.copytree(plan.directory, cluster.folder / f"{plan.step}"))
        return plan.step is None

    def apply(self, name: str, scripts: Path | None = None, *, steps: int | None = None) -> None:
        """Run a member's script, by default that of the latest step."""
        scripts = scripts or self.steps[-1]
        done = run_script(self.cluster[name], scripts / name / "apply.sh", steps=steps)
        self.log.append(f"{name}, step {scripts.name}: {done.stdout}{done.stderr}")
        self.check()

    def restart(self, name: str) -> None:
        self.log.append(f"{name} restarts")
        self.cluster[name].restart()
        self.check()

    def check(self) -> None:
        servers = self.cluster.etcd.servers
        for server, other, role in product(servers, servers, ROLES):
            assert server.accepts(other.read_certificate(role), role)

    def complete_steps(self, count: int) -> None:
        """Start this many steps, and let all members complete each but the last."""
        for _ in range(count):
            for name in "abc" if self.steps else ():
                self.apply(name)
            self.advance()


def start(folder: Path, ca: str) -> Rotation:
    spec = SPEC + "pki: {layout: lab}\n" * (ca == "ca")
    cluster = SimulatedCluster(folder, spec, now=datetime.now(UTC) - timedelta(hours=1))
    return Rotation(cluster.install_seeds(), ca)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_members_always_accept_each_other(tmp_path: Path, seed: int) -> None:
    chance, rotation = Random(seed), start(tmp_path, ("ca", "peer-ca", "client-ca")[seed % 3])
    is_over = rotation.advance()
    try:
        for _ in range(40):
            name = chance.choice("abc")
            match chance.randrange(6):
                case 0 | 1:
                    rotation.apply(name)
                case 2:
                    rotation.apply(name, steps=chance.randrange(5))
                case 3:
                    rotation.apply(name, chance.choice(rotation.steps))
                case 4:
                    rotation.restart(name)
                case 5 if not is_over:
                    try:
                        is_over = rotation.advance()
                    except ProblemsError:
                        rotation.log.append("not yet")
        while not is_over:
            for name in "abc":
                rotation.apply(name)
            is_over = rotation.advance()
        for server, role in product(rotation.cluster.etcd.servers, ROLES):
            assert server.authorities[role].count(b"BEGIN CERTIFICATE") == 1
    except Exception as error:
        error.add_note("\n".join(rotation.log))
        raise


@pytest.mark.parametrize("ca", ["client-ca", "peer-ca"])
def test_each_step_waits_for_the_last_member(tmp_path: Path, ca: str) -> None:
    rotation = start(tmp_path, ca)
    rotation.advance()
    for finding in ("does not trust the new CA yet", "serves certificate", "still trusts the old"):
        for name in "ab":
            rotation.apply(name)
        with pytest.raises(ProblemsError) as refusal:
            rotation.advance()
        [problem] = refusal.value.problems
        assert problem.where.startswith("c ")
        assert finding in problem.what
        rotation.apply("c")
        is_over = rotation.advance()
    assert is_over


def test_a_member_that_is_down_has_not_completed_its_step(tmp_path: Path) -> None:
    rotation = start(tmp_path, "ca")
    rotation.advance()
    for name in "abc":
        rotation.apply(name)
    rotation.cluster.stop("b")
    with pytest.raises(ProblemsError, match="refused"):
        rotation.advance()


def test_a_member_that_has_missed_steps_needs_the_force_of_its_operator(tmp_path: Path) -> None:
    """The script of the last step would make it reject its own certificate."""
    rotation = start(tmp_path, "ca")
    cluster = rotation.cluster
    rotation.advance()
    for _ in range(2):
        for name in "ab":
            assert cluster.run_script(name, "rotate-ca").returncode == 0
        cluster.now += timedelta(minutes=1)
        rotate_ca(cluster.loaded, cluster.options, None, go_on=True, offline=True)
    refused = cluster.run_script("c", "rotate-ca")
    assert "c missed a CA rotation step" in refused.stderr
    script = str(cluster.get_script("c", "rotate-ca"))
    assert cluster.run("c", "IMAGEGEN_FORCE=1", "sh", script).returncode == 0


def test_an_older_store_cannot_bring_back_the_replaced_ca(tmp_path: Path) -> None:
    rotation = start(tmp_path / "new", "ca")
    older = rotation.cluster.copy_to(tmp_path / "older")
    rotation.complete_steps(4)
    later = datetime.now(UTC).isoformat()
    older.imagegen("certs", "renew", "cluster.yaml", "--before", "9999", "--now", later)
    rotation.cluster["a"].server.locate(guest.STAMP).unlink()  # as on a member of 0.4.0
    refused = run_script(rotation.cluster["a"], older.get_script("a", "renew"))
    assert "outdated copy of the store" in refused.stderr
    assert "FORCE" not in refused.stderr
    rotation.check()


@pytest.mark.parametrize("ca", ["client-ca", "peer-ca"])
def test_force_is_not_suggested_before_another_member_has_the_new_ca(tmp_path, ca) -> None:
    rotation = start(tmp_path, ca)
    cluster = rotation.cluster
    rotation.advance()
    for _ in range(2):
        cluster.now += timedelta(minutes=1)
        rotate_ca(cluster.loaded, cluster.options, None, go_on=True, offline=True)
    refused = cluster.run_script("c", "rotate-ca")
    assert "lacks the CA that issued" in refused.stderr
    assert "FORCE" not in refused.stderr


def test_a_killed_script_does_not_skip_the_check_of_the_others(tmp_path: Path) -> None:
    """It does that only if the CA had expired."""
    rotation = start(tmp_path, "ca")
    rotation.advance()
    rotation.apply("a", steps=1)
    rotation.cluster.stop("c")
    assert "is unhealthy" in rotation.cluster.run_script("a", "rotate-ca").stderr
    assert not rotation.cluster.etcd.lost_quorum
