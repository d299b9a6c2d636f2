"""imagegen.health.findings.membership: differences between spec and cluster, and learners."""

import pytest

from imagegen.cluster.identity import RecordedMember
from imagegen.health.facts import unknown
from imagegen.health.metrics import MemberMetrics
from imagegen.store.record import MemberAdded
from tests.conftest import NOW
from tests.health.builders import (
    SPEC,
    answering,
    build_cluster,
    build_entry,
    build_report,
    build_status,
    get_finding,
    get_ids,
    get_kinds,
)

NEW_ID = 0xABC
SPEC_WITH_D = SPEC + "  - {name: d, address: 192.0.2.14}\n"


def record_addition(name: str) -> MemberAdded:
    """Return the event that the store records when a member is added as a learner."""
    members = {"a": get_ids()["a"], "b": get_ids()["b"], name: NEW_ID}
    recorded = [
        RecordedMember(name=n, peer_url=build_entry(n).peer_urls[0], member_id=member_id)
        for n, member_id in members.items()
    ]
    return MemberAdded(at=NOW, name=name, members=tuple(recorded))


@pytest.mark.parametrize(("name", "verb"), [("c", "replace"), ("d", "add")])
def test_a_learner_is_promoted_by_the_command_that_added_it(name: str, verb: str) -> None:
    entry = build_entry(name, member_id=NEW_ID, is_learner=True)
    listed = (build_entry("a"), build_entry("b"), entry)
    status = build_status(name, member_id=NEW_ID, is_learner=True, raft_index=700)
    reads = unknown("it is a learner")
    learner = answering("c", status=status, quorum_read=reads, member_list=None)
    spec = SPEC_WITH_D if name == "d" else SPEC
    cluster = build_cluster(record_addition(name), spec=spec)
    report = build_report(
        answering("a", *listed), answering("b", *listed), learner, cluster=cluster
    )
    finding = get_finding(report, "learner")
    assert "300 entries behind the leader" in finding.what
    assert f"imagegen member {verb} SPEC {name}" in finding.hint
    assert report.state_of(learner) == "learner"
    assert report.state.voter_count == 2


def test_a_learner_that_was_added_with_etcdctl() -> None:
    listed = (*map(build_entry, "abc"), build_entry("d", is_learner=True))
    report = build_report(*(answering(name, *listed) for name in "abc"))
    assert (
        f"etcdctl member promote {ord('d'):x} --endpoints=" in get_finding(report, "learner").hint
    )


def test_missing_new_and_renamed_members() -> None:
    report = build_report(cluster=build_cluster(spec=SPEC_WITH_D))
    assert get_finding(report, "not-listed").hint == "imagegen member add SPEC d"
    listed = (build_entry("a"), build_entry("b"), build_entry("c", name="", client_urls=()))
    report = build_report(answering("a", *listed), answering("b", *listed))
    assert get_finding(report, "not-started").where == "c"
    renamed = (build_entry("a"), build_entry("b"), build_entry("c", name="other"))
    report = build_report(*(answering(name, *renamed) for name in "abc"))
    assert "other" in get_finding(report, "name").what


def test_a_member_can_only_boot_from_a_seed_that_exists() -> None:
    """A member that was added with etcdctl has no seed, or that of its previous installation."""
    new = build_entry("d", name="", client_urls=(), is_learner=True)
    probes = [answering(name, *map(build_entry, "abc"), new) for name in "abc"]
    report = build_report(*probes, cluster=build_cluster(spec=SPEC_WITH_D))
    assert "imagegen member add SPEC d" in get_finding(report, "not-started").hint
    hints = {get_ids()["c"]: "boot the machine", NEW_ID: "imagegen member replace SPEC c ("}
    for member_id, hint in hints.items():
        entry = build_entry("c", member_id=member_id, name="", client_urls=())
        listed = build_entry("a"), build_entry("b"), entry
        report = build_report(answering("a", *listed), answering("b", *listed))
        assert hint in get_finding(report, "not-started").hint


@pytest.mark.parametrize("moved", [True, False])
def test_a_recorded_member_that_is_not_listed_is_replaced(moved: bool) -> None:
    """`member add` accepts only new members, not one that was moved or removed."""
    listed = build_entry("a"), build_entry("b")
    if moved:
        url = "https://192.0.2.99:2380"
        listed += (build_entry("c", name="", peer_urls=(url,), client_urls=()),)
    report = build_report(answering("a", *listed), answering("b", *listed))
    hint = get_finding(report, "not-listed").hint
    assert hint.index("snapshot rescue SPEC FILE --from c") < hint.index("member replace SPEC c (")


def test_an_unexpected_member_is_removed_by_id() -> None:
    """Its name may be that of a member in the spec."""
    url = "https://192.0.2.14"
    duplicate = build_entry(
        "c", member_id=NEW_ID, peer_urls=(f"{url}:2380",), client_urls=(f"{url}:2379",)
    )
    listed = (*map(build_entry, "abc"), duplicate)
    metrics = MemberMetrics(peers={NEW_ID: False})
    report = build_report(*(answering(name, *listed, metrics=metrics) for name in "abc"))
    hint = get_finding(report, "not-in-spec").hint
    assert f"imagegen member remove SPEC {NEW_ID:x} (" in hint


def test_without_a_member_list_nothing_is_compared() -> None:
    report = build_report(*(answering(name, member_list=None) for name in "abc"))
    assert not get_kinds(report.findings) & {"not-listed", "not-in-spec"}
