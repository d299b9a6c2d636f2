"""Follow the hints that commands print, on simulated clusters in many states.

Each hint must remove its finding, and lead to a healthy cluster. No hint may remove a healthy
member, lose a write that a readable disk has, or lock out a valid client.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path

import pytest

from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.health.absence import judge_absence
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import build_view
from tests.health.hints.company import issue_ca, issue_leaves
from tests.health.hints.faults import FAULTS, RELEASE
from tests.health.hints.follow import follow, select_different
from tests.health.hints.incidents import INCIDENTS, format_spec
from tests.health.hints.operator import Operator, fill_in, find_hints, read_findings
from tests.health.hints.steps import read_steps


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., SimulatedCluster]:
    """Return a function that forms a cluster of these members once, some days ago."""

    @cache
    def build(names: str, age: int = 0) -> SimulatedCluster:
        now = datetime.now(UTC) - timedelta(days=age)
        return SimulatedCluster(tmp_path_factory.mktemp(names), format_spec(names), now=now)

    return build


def start_operating(cluster: SimulatedCluster) -> Operator:
    operator = Operator(cluster, cluster.path.read_text())
    operator.etcd.put(100)
    operator.run("status cluster.yaml")  # so that the store knows that it has run
    cluster.install_seeds()
    return operator


@pytest.mark.slow
@pytest.mark.parametrize("name", INCIDENTS)
@pytest.mark.full
def test_every_hint_works(built, name: str, tmp_path: Path) -> None:
    situation = INCIDENTS[name]
    operator = start_operating(built(situation.members, situation.age).copy_to(tmp_path / "start"))
    operator.spec.write_text(situation.spec)
    situation.happen(operator)
    first = operator.copy_to(tmp_path / "first")
    text = situation.spec
    member = next(iter(re.findall(r"name: ([x-z])", text)), text.split("name: ")[-1][0])
    findings = [item for item in first.ask_status() if item.severity != "note"]
    assert {*situation.kinds.split()} <= {item.kind for item in findings}
    findings += first.ask_diff()
    for command in (
        "status cluster.yaml",
        "build cluster.yaml",
        f"member add cluster.yaml {member} --dry-run",
        f"member replace cluster.yaml {member} --dry-run",
        "snapshot save cluster.yaml first.db",
        "certs renew cluster.yaml",
        "apply cluster.yaml",
        "upgrade cluster.yaml",
    ):
        findings += read_findings(command, first.run(command, with_scripts=False)[1])
    for number, finding in enumerate(select_different(findings)):
        follow(operator.copy_to(tmp_path / str(number)), finding)


@pytest.mark.slow
@pytest.mark.parametrize("name", FAULTS)
def test_every_repair_of_a_member_works(name: str, tmp_path: Path) -> None:
    fault, folder = FAULTS[name], tmp_path / "start"
    folder.mkdir()
    issue_ca(folder, days=fault.ca_days)
    issue_leaves(folder, days=fault.leaf_days)
    now = datetime.now(UTC) - timedelta(days=fault.age, hours=1)
    version = "3.6.18" if RELEASE in fault.settings else "3.5.33"
    spec = format_spec("abc", fault.settings)
    operator = start_operating(SimulatedCluster(folder, spec, now=now, version=version))
    fault.happen(operator)
    findings = [*operator.ask_status(), *operator.ask_diff()]
    for kind in fault.kinds.split():
        selected = select_different([item for item in findings if item.kind == kind])
        assert selected, f"{kind} is not among {findings}"
        for number, finding in enumerate(selected):
            follower = operator.copy_to(tmp_path / f"{kind}-{number}")
            follow(follower, finding)
            token_keys = {
                file.read_text() for file in follower.folder.glob(f"disks/**/{TOKEN_KEY}")
            }
            assert len(token_keys) == ("authentication" in spec), follower


@pytest.mark.parametrize(
    "hint",
    [
        "Set ETCD_INITIAL_CLUSTER_TOKEN to x. Then run imagegen member replace SPEC a",
        "Change it back on the member",
        "Repeat the revocation",
        "Delete /var/lib/etcd, and run `imagegen apply SPEC --ssh`",
    ],
)
def test_the_operator_fails_on_a_repair_that_it_cannot_read(hint: str) -> None:
    with pytest.raises(AssertionError, match="cannot read"):
        read_steps(hint)


def test_the_operator_looks_for_the_fault_instead_of_accepting_an_outage() -> None:
    """The incidents print this hint only by chance, if just one member has noticed a lost peer."""
    [refusal] = judge_absence(build_view(3, [(2, 3)]), 1).problems
    assert "IMAGEGEN_FORCE=1" in refusal.hint
    assert [step[0] for step in read_steps(refusal.hint)] == ["imagegen status "]


def test_an_address_corrected_before_the_first_boot(built, tmp_path: Path) -> None:
    """The first command in the first hint is complete, and works."""
    operator = Operator(built("abc").copy_to(tmp_path), format_spec("abc"))
    operator.etcd.servers.clear()  # no machine has booted
    operator.spec.write_text(format_spec("ab", a="192.0.2.21"))
    refused, output = operator.run("build cluster.yaml")
    assert not refused
    [hint] = [hint for hint in find_hints(output) if "--new-cluster" in hint]
    assert operator.run(fill_in(re.findall("imagegen (.*)", hint)[0]))[0], operator
