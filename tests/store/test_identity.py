"""Keep the identity of a cluster between builds, or report what differs."""

from datetime import timedelta

import pytest

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.cluster.cluster import Cluster
from imagegen.specification.model import Spec
from imagegen.store.identity import build_record, determine_identity
from imagegen.store.record import ObservedStatus
from tests.conftest import NOW, make_cluster

TWO = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.2}]\n"


def make_spec(text: str) -> Spec:
    return make_cluster(text).spec


def test_first_build_creates_a_random_identity():
    one, two = (determine_identity(make_spec(TWO), None, now=NOW) for _ in range(2))
    assert one.created == NOW
    assert len({one.store_id, two.store_id, one.token, two.token}) == 4
    assert len(one.store_id) == 32
    assert one.token.startswith("c-")
    explicit = determine_identity(make_spec(TWO + "token: etcd-cluster-0\n"), None, now=NOW)
    assert explicit.token == "etcd-cluster-0"
    fixed = determine_identity(make_spec(TWO), None, now=NOW, random_hex=lambda size: "ab" * size)
    assert (fixed.store_id, fixed.token) == ("ab" * 16, "c-" + "ab" * 8)


def test_later_builds_keep_the_identity():
    """The order of members and other settings do not matter."""
    spec = make_spec(TWO)
    record = build_record(Cluster(spec=spec, identity=determine_identity(spec, None, now=NOW)))
    other = make_spec(
        "cluster: c\nmembers:\n  - {name: b, address: 10.0.0.2, generation: 3}\n"
        "  - {name: a, address: 10.0.0.1, dns_names: [a.example.org]}\n"
        f"token: {record.token}\npki: {{leaf_days: 30}}\n"
    )
    later = NOW + timedelta(days=9)
    identity = determine_identity(other, record, now=later)
    assert identity == determine_identity(spec, record, now=later)
    assert (identity.store_id, identity.token, identity.created) == (
        record.store_id,
        record.token,
        NOW,
    )
    assert build_record(Cluster(spec=other, identity=identity), record) is record


def test_every_difference_is_reported_with_a_hint():
    record = build_record(make_cluster(TWO, token="t"))
    changed = make_spec(
        "cluster: c\ntoken: other\n"
        "members: [{name: a, address: 10.0.0.9}, {name: d, address: 10.0.0.4}]\n"
    )
    with pytest.raises(ProblemsError) as caught:
        determine_identity(changed, record, now=NOW)
    [problem] = caught.value.problems
    for difference in ("a has moved", "the store lists: b (", "other differs"):
        assert difference in problem.what
    assert problem.hint.startswith("If the cluster does not have data that you need (")
    # A cluster that has run must not be replaced.
    event = ObservedStatus(
        at=NOW, cluster_id=1, members=(), **dict.fromkeys(ObservedStatus.COUNTERS, 1)
    )
    with pytest.raises(ProblemsError) as caught:
        determine_identity(changed, record.add_event(event), now=NOW)
    problems = caught.value.problems
    assert [problem.where for problem in problems] == ["members", "members", "token"]
    assert not any("--new-cluster" in problem.hint for problem in problems)
    assert "imagegen member replace SPEC a --reissue" in problems[0].hint
    assert "Add b back to the spec" in problems[1].hint


def test_a_planned_member_does_not_change_the_others():
    """Only `member add` brings it into the cluster."""
    record = build_record(make_cluster(TWO, token="t"))
    spec = make_spec(TWO.replace("}]", "}, {name: d, address: 10.0.0.4}]"))
    cluster = Cluster(spec=spec, identity=determine_identity(spec, record, now=NOW))
    assert [member.name for member in cluster.members] == ["a", "b"]
    assert cluster.identity.planned == {"d"}


def test_a_renamed_member_gets_its_old_name_back():
    record = build_record(make_cluster(TWO, token="t"))
    with pytest.raises(ProblemsError) as caught:
        determine_identity(make_spec(TWO.replace("name: b", "name: d")), record, now=NOW)
    [problem] = caught.value.problems
    assert "b is called d in the spec" in problem.what
    assert "change the spec back to b" in problem.hint
    assert "member remove" not in problem.hint


def test_new_peer_port_changes_every_member():
    record = build_record(make_cluster(TWO, token="t"))
    with pytest.raises(ProblemsError) as caught:
        determine_identity(make_spec(TWO + "etcd: {peer_port: 12380}\n"), record, now=NOW)
    [problem] = caught.value.problems
    assert problem.what.count("has moved") == 2


def test_new_cluster_has_a_new_identity():
    spec = make_spec(TWO)
    record = build_record(make_cluster(TWO, token="t"))
    later = NOW + timedelta(days=9)
    identity = determine_identity(spec, record, now=later, new_cluster=True)
    assert identity.created == later
    assert identity.store_id != record.store_id
    assert identity.token != record.token
    fresh = build_record(Cluster(spec=spec, identity=identity), record)
    assert fresh.store_id == identity.store_id
    assert fresh.cluster_id != record.cluster_id
    with pytest.raises(ImagegenError, match=r"^error: token: ") as caught:
        determine_identity(make_spec(TWO + "token: t\n"), record, now=later, new_cluster=True)
    assert "remove" in caught.value.problems[0].hint
    renamed = make_spec(TWO + "token: u\n")
    assert determine_identity(renamed, record, now=later, new_cluster=True).token == "u"


def test_new_cluster_needs_a_bootstrap_deadline_in_the_future():
    """Otherwise its members would wait forever. An existing cluster is not affected."""
    past = make_spec(f'{TWO}bootstrap_until: "{NOW - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}"\n')
    record = build_record(make_cluster(TWO))
    assert determine_identity(past, record, now=NOW).store_id == record.store_id
    for old_record, new_cluster in ((None, False), (record, True)):
        with pytest.raises(ImagegenError, match="2026-11-30T12:00:00Z") as caught:
            determine_identity(past, old_record, now=NOW, new_cluster=new_cluster)
        assert caught.value.problems[0].where == "bootstrap_until"
