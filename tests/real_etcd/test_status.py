"""Run `imagegen status` on clusters formed from the output of `imagegen build`."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from imagegen.store.store import Store
from tests.conftest import EXAMPLES, ROOT
from tests.harness.loopback.cluster import SPEED
from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.harness.namespaces.machine import Machine
from tests.harness.versions import MAIN_VERSIONS
from tests.harness.waiting import eventually
from tests.real_etcd.large_packets import lose_large_packets, try_large_write

pytestmark = pytest.mark.etcd

SMALLEST = (EXAMPLES / "smallest.yaml").read_text()
LAB = f"{SMALLEST}\npki: {{layout: lab}}\n"
SPECS = {
    "separate": SMALLEST,
    "one CA": LAB,
    "IPv6": (EXAMPLES / "three-members-ipv6.yaml").read_text(),
}


@pytest.fixture(params=SPECS)
def place(
    request: pytest.FixtureRequest, etcd: str, tmp_path: Path
) -> Iterator[tuple[NamespaceCluster, Path]]:
    """A cluster, and the directory with its spec and store."""
    with formed(SPECS[request.param], etcd, tmp_path) as cluster:
        yield cluster, tmp_path


def run(machine: Machine, build: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the command on one of the machines."""
    done = subprocess.run(
        machine.inside(
            # On a separate machine, it starts in /.
            *("env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "imagegen"),
            *("status", str(build / "cluster.yaml"), "--pki", str(build / "pki"), *arguments),
        ),
        capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    assert done.stdout, done.stderr
    return done


def status(machine: Machine, build: Path) -> tuple[int, dict[str, Any]]:
    """Return exit status and JSON report of the command."""
    done = run(machine, build, "--json")
    facts = json.loads(done.stdout)
    facts["problems"] = [problem for problem in facts["problems"] if problem["kind"] not in SPEED]
    return done.returncode, facts


def kinds(facts: dict[str, Any]) -> set[str]:
    return {problem["kind"] for problem in facts["problems"] if problem["severity"] == "error"}


def test_from_the_operators_machine_and_from_a_members(place):
    """Report a healthy cluster from both machines; peers answer only requests from a member.

    The operator's machine can only read the peer certificate, and so its expiry date.
    """
    cluster, build = place
    code, facts = status(cluster.operator, build)
    assert (code, facts["problems"]) == (0, [])
    assert facts["cluster_id"] == cluster.manifest["cluster_id"]
    assert {m["peer_answers"] for m in facts["members"]} == {False}
    assert {m["peer_certificate_days"] for m in facts["members"]} == {1094}
    code, facts = status(cluster.members[0], build)
    assert (code, facts["problems"]) == (0, [])
    assert {m["peer_answers"] for m in facts["members"]} == {True}


def test_one_of_several_clusters_does_not_answer(place):
    """Report the other clusters, and summarize the result on the last line."""
    cluster, build = place
    missing = str(build / "missing.yaml")
    done = run(cluster.operator, build, missing)
    assert done.returncode == 1
    assert done.stdout.splitlines()[-1] == f"unknown: {missing}; healthy: 1 of 2 clusters"
    assert f"error: {missing}: cannot read" in done.stderr


def test_status_while_the_store_is_locked(place):
    """Print the report at once, and save it when the store is free."""
    cluster, build = place
    with Store(build / "pki", cluster.manifest["cluster"]).lock():
        began = time.monotonic()
        done = run(cluster.operator, build)
        assert time.monotonic() - began < 20
    assert done.returncode == 0
    assert "cannot save this status" in done.stderr


def test_without_a_quorum(place):
    """Report the missing leader, and a healthy cluster after another member is back."""
    cluster, build = place
    *stopped, last = cluster.members
    for member in stopped:
        member.kill()
    eventually(
        lambda: status(cluster.operator, build)[1]["members"][2]["state"] == "no quorum",
        "the loss is noticed",
    )
    code, facts = status(cluster.operator, build)
    assert code == 1
    assert kinds(facts) == {"quorum-unknown", "unreachable"}
    assert facts["quorum"].items() >= {"voters": 3, "serving": 0, "needed": 2}.items()
    assert facts["facts"]["quorum"]["known"] == "unknown"
    assert facts["members"][2]["state"] == "no quorum"
    stopped[0].start()
    eventually(lambda: kinds(status(cluster.operator, build)[1]) == {"unreachable"}, "a quorum")
    assert last.running


def test_a_member_that_has_not_joined(place):
    """Read certificates from the operator's machine, and the wrong cluster ID from a member's."""
    cluster, build = place
    first, *_, last = cluster.members
    last.kill()
    last.start(
        ETCD_INITIAL_CLUSTER_TOKEN="other", ETCD_DATA_DIR=f"{last.settings['ETCD_DATA_DIR']}/other"
    )
    eventually(
        lambda: status(cluster.operator, build)[1]["members"][2]["state"] == "not serving",
        "its start",
    )
    _, facts = status(cluster.operator, build)
    assert kinds(facts) == {"unreachable"}
    [problem] = facts["problems"]
    assert "a different cluster token" in problem["hint"]
    assert kinds(status(first, build)[1]) == {"wrong-token"}


@pytest.mark.parametrize("etcd", MAIN_VERSIONS)
def test_two_followers_do_not_reach_each_other(etcd: str, tmp_path: Path) -> None:
    """Their link has worked before. Now it drops packets, so etcd counts them as connected."""
    with formed(SMALLEST, etcd, tmp_path) as cluster:
        leader = cluster.find_leader()
        first, second = (member for member in cluster.members if member is not leader)
        metrics = partial(
            cluster.operator.curl,
            ca=cluster.client / "ca.pem",
            credential=cluster.client_credential,
        )
        eventually(
            lambda: "round_trip" in metrics(f"{first.client_url}/metrics").stdout, "a round trip"
        )
        first.ip(f"route add blackhole {second.addresses[0]}")

        def list_links() -> list[str]:
            problems = status(cluster.operator, tmp_path)[1]["problems"]
            return [problem["where"] for problem in problems if problem["kind"] == "link"]

        eventually(lambda: f"{first.name}, {second.name}" in list_links(), "the link", seconds=300)


def test_writes_that_do_not_commit(etcd, tmp_path):
    """The check reads /debug/vars, and would be silent if a version of etcd changed that page."""
    with formed(SMALLEST, etcd, tmp_path) as cluster:
        assert try_large_write(cluster)
        assert status(cluster.operator, tmp_path)[0] == 0
        with lose_large_packets(cluster):
            assert not try_large_write(cluster)
            code, facts = status(cluster.operator, tmp_path)
        assert code == 1
        assert "writes-stuck" in kinds(facts)
        eventually(lambda: status(cluster.operator, tmp_path)[0] == 0, "a healthy cluster")
