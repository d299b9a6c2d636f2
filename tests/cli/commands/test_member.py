"""`imagegen member` refuses a change before it touches the cluster or the store."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import FAILED, UNAVAILABLE, RefusalError, Simulated
from tests.helpers.command import edit, tree_without_proof
from tests.helpers.releases import install_section

NEW = "members:\n  - {name: d, address: 192.0.2.14}\n"


def check_refused(cluster: SimulatedCluster, command: str, reason: str) -> None:
    verb, *arguments = command.split()
    before = cluster.etcd.state.members, tree_without_proof(cluster.pki)
    assert reason in cluster.imagegen("member", verb, "cluster.yaml", *arguments, status=1)
    assert (cluster.etcd.state.members, tree_without_proof(cluster.pki)) == before


@pytest.mark.parametrize(
    ("edits", "command", "reason"),
    [
        ({}, "add x", "is not in the spec"),
        ({}, "add a", "is already in the store's member list"),
        ({}, "remove x", "does not match the name or ID of any member of the cluster"),
        ({"members:\n": NEW}, "replace d", "is not in the store's member list"),
        ({"2.12": "2.22", "2.13": "2.23"}, "replace b", "have new addresses in the spec"),
        ({"members:\n": f"etcd: {{quota: 1GiB}}\n{NEW}"}, "add d", "would have a quota"),
        ({"members:\n": install_section("3.7.3") + NEW}, "add d", "etcd.version"),
    ],
)
def test_a_request_that_does_not_fit_the_cluster(simulated, edits, command, reason):
    simulated.etcd.quota = 2 << 30
    for old, new in edits.items():
        edit(simulated.path, old, new)
    check_refused(simulated, command, reason)


def test_the_only_member_is_not_removed(simulated, tmp_path):
    spec = "cluster: one\nmembers: [{name: a, address: 192.0.2.11}]\n"
    check_refused(SimulatedCluster(tmp_path / "one", spec), "remove a", "the only voting member")


def test_no_member_is_removed_if_the_store_cannot_record_it(simulated, monkeypatch):
    def refuse(_: Store) -> None:
        raise ImagegenError("is read-only")

    monkeypatch.setattr(Store, "check_writable", refuse)
    simulated.stop("c")
    check_refused(simulated, "replace c", "is read-only")


@pytest.mark.parametrize("name", ["build.json", "received.json"])
def test_no_member_is_removed_if_a_record_is_damaged(simulated, name):
    (simulated.pki / "made" / name).write_text("{")
    check_refused(simulated, "remove c", "is unreadable")


@pytest.fixture
def learner(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster whose new member d has started, and has caught up."""
    edit(simulated.path, "members:\n", NEW)
    simulated.imagegen("member", "add", "cluster.yaml", "d")
    simulated.etcd.boot(next(m for m in simulated.load_model().members if m.name == "d"))
    simulated.etcd.pass_time(30)
    return simulated


@pytest.mark.parametrize("options", ["", " --wait 5s"])
def test_a_learner_that_is_down_does_not_get_a_vote(learner, options):
    learner["d"].server.rejects = True
    check_refused(learner, f"add d{options}", "d does not answer")


def refuse_change(*_: object) -> None:
    raise RefusalError(FAILED, "etcdserver: request is too large")


def test_a_promotion_that_etcd_refuses_is_not_recorded(learner, monkeypatch):
    monkeypatch.setattr(Simulated, "promote", refuse_change)
    check_refused(learner, "add d", "request is too large")


def test_a_removal_that_etcd_refuses_is_not_recorded_or_repeated(simulated, monkeypatch):
    monkeypatch.setattr(Simulated, "remove", refuse_change)
    calls: list[str] = []
    simulated.etcd.on_call = calls.append
    simulated.stop("c")
    check_refused(simulated, "remove c", "request is too large")
    assert calls.count("before remove") == 1


def test_the_leader_is_not_removed_while_it_leads(simulated, monkeypatch):
    monkeypatch.setattr(Simulated, "lead", lambda *_: None)
    leader = simulated["a"].server.member_id
    check_refused(simulated, f"replace a --id {leader:x}", "did not become leader")


def test_no_member_is_added_with_certificates_that_the_others_reject(simulated, tmp_path):
    """This store has the cluster's IDs, but other CAs for its members."""
    other = SimulatedCluster(tmp_path / "other", simulated.path.read_text(), now=simulated.now)
    for name in simulated.names:
        peer = (other.pki / "made/members" / name / "peer.pem").read_bytes()
        simulated[name].write("/etc/etcd/peer.pem", peer)
    edit(simulated.path, "members:\n", NEW)
    check_refused(simulated, "add d", "not signed by any CA in this store")


def test_a_removal_that_etcd_keeps_postponing_ends(simulated, monkeypatch):
    def postpone(*_: object) -> None:
        assert simulated.etcd.time < 600
        raise RefusalError(UNAVAILABLE, "etcdserver: unhealthy cluster")

    monkeypatch.setattr(Simulated, "remove", postpone)
    simulated.stop("c")
    check_refused(simulated, "remove c", "unhealthy cluster")


def test_no_member_is_removed_while_another_may_be_down(simulated):
    """Only this machine fails to reach b, so b is neither lost nor known to be healthy."""
    simulated["b"].server.reachable = False
    check_refused(simulated, "remove c", "would lose quorum")


def test_a_member_that_leaves_while_it_is_awaited_is_not_promoted(learner):
    etcd, member_id = learner.etcd, learner["d"].server.member_id
    learner["d"].server.behind = 10**9

    def remove_by_hand(call: str) -> None:
        if call == "before promote" and etcd.state.lists(member_id):
            etcd.on_call = remove_at_the_next_call

    def remove_at_the_next_call(_: str) -> None:
        etcd.on_call = lambda _: None
        etcd.remove(etcd.servers[0], member_id)

    etcd.on_call = remove_by_hand
    output = learner.imagegen("member", "add", "cluster.yaml", "d", "--wait", "20s", status=1)
    assert "was removed from the cluster" in output


def test_a_member_that_has_joined_and_only_seems_down_is_not_replaced(learner):
    learner.imagegen("member", "add", "cluster.yaml", "d", "--wait", "1m")
    learner["d"].server.reachable = False
    check_refused(learner, "replace d", "may still be running")
