"""imagegen.health.findings.health: quorum, alarms and lost data."""

from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest

from imagegen.client.errors import Cause, UnreachableError, classify_refusal
from imagegen.etcd.destructive_advice import Evidence
from imagegen.health.data_comparison import KeyHash
from imagegen.health.facts import bad
from imagegen.health.findings.context import FIX_CERTIFICATE_FIRST
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe, PeerProbe
from imagegen.health.report import StatusReport
from imagegen.store.record import DataLost, ObservedStatus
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
    not_joined,
    silent,
)

NO_LEADER = bad("it has no leader")


def raise_alarm(text: str) -> list[MemberProbe]:
    """Return the probes of three members whose status has this alarm."""
    return [answering(name, status=build_status(name, errors=(text,))) for name in "abc"]


def observe(*, revision: int, raft_index: int) -> ObservedStatus:
    """Return an earlier observation, as the store records it."""
    cluster_id = build_cluster().record.cluster_id
    return ObservedStatus(
        at=NOW, cluster_id=cluster_id, members=(), raft_term=3,
        raft_index=raft_index, revision=revision,
    )  # fmt: skip


def test_a_healthy_cluster_has_no_findings() -> None:
    report = build_report()
    assert get_kinds(report.findings) <= {"etcd-release"}
    assert report.healthy


def test_without_quorum_start_the_machines_instead_of_restoring_a_snapshot() -> None:
    """A snapshot would lose later writes, and all disks may still be there."""
    report = build_report(silent("a"), silent("b"), silent("c"))
    finding = get_finding(report, "quorum-unknown")
    assert "a, b, c: Connection refused; 2 of 3 " in finding.what
    assert "Start the members" in finding.hint
    assert not report.healthy
    assert "If its data is damaged, run `imagegen snapshot rescue`" in finding.hint
    for finding in report.findings:
        assert "snapshot restore" not in finding.hint
        assert "--new-cluster" not in finding.hint


def test_quorum_is_lost_permanently_if_two_of_three_members_lost_their_data() -> None:
    """Continue with the data of the third member."""
    survivor = answering("a", status=build_status("a", leader=0), quorum_read=NO_LEADER)
    refused = PeerProbe(
        cluster_id=build_cluster().record.cluster_id,
        waiting=True,
        refusal_reason="its data is gone",
    )
    b, c = (replace(silent(name), peer=refused) for name in "bc")
    hint = get_finding(build_report(survivor, b, c), "no-quorum").hint
    assert "snapshot save SPEC FILE --from a`" in hint
    assert "Start the members" not in hint
    report = build_report(survivor, b, silent("c"))
    assert "--new-cluster" not in get_finding(report, "no-quorum").hint
    hint = get_finding(build_report(silent("a"), b, c), "no-quorum").hint
    assert hint.index("snapshot rescue SPEC FILE --from a`") < hint.index("--new-cluster")


def test_during_an_election_check_again() -> None:
    """All members are running, but none has a leader yet."""
    voting = [
        answering(name, status=build_status(name, leader=0), quorum_read=NO_LEADER)
        for name in "abc"
    ]
    assert "--wait" in get_finding(build_report(*voting), "no-quorum").hint


def test_unreachable_members_do_not_prove_that_quorum_is_lost() -> None:
    """The cluster does not count as healthy either."""
    report = build_report(*(silent(name, Cause.UNREACHABLE, "no answer") for name in "abc"))
    assert "quorum-unknown" in get_kinds(report.findings)
    assert "no-quorum" not in get_kinds(report.findings)
    assert not report.healthy


def test_a_member_that_cannot_reach_the_others() -> None:
    isolated = answering("c", quorum_read=NO_LEADER)
    report = build_report(answering("a"), answering("b"), isolated)
    assert get_finding(report, "cut-off").where == "c"


@pytest.mark.parametrize("name", "abc")
def test_split_brain(name: str) -> None:
    """One member was started with ETCD_FORCE_NEW_CLUSTER. Both clusters accept writes."""
    status = build_status(name, leader=get_ids()[name])
    separate = answering(name, build_entry(name), status=status)
    report = build_report(*(separate if other == name else answering(other) for other in "abc"))
    assert get_kinds(report.findings) == {"split"}
    finding = get_finding(report, "split")
    assert finding.where == name
    assert f"imagegen snapshot save SPEC FILE --from {name}`" in finding.hint
    assert report.state.facts.quorum.why.startswith("2 of 3 ")
    assert not report.healthy


def test_replace_a_corrupt_member_only_if_the_others_have_a_quorum() -> None:
    """Without a majority nobody can tell whose data is right."""
    probes = raise_alarm(f"memberID:{get_ids()['c']}  alarm:CORRUPT")  # etcd 3.7 has two spaces
    finding = get_finding(build_report(*probes), "alarm-corrupt")
    assert finding.where == "c"
    assert f"imagegen member replace SPEC c --id {get_ids()['c']:x} (" in finding.hint
    assert f"({Evidence.OTHERS_SERVE}; {Evidence.CORRUPT})" in finding.hint
    report = build_report(probes[0], silent("b"), probes[2])
    assert "replace SPEC" not in get_finding(report, "alarm-corrupt").hint


def test_a_comparison_is_more_certain_than_an_alarm() -> None:
    """etcd compares a member only with the leader, whose data may be the wrong one."""
    report = build_report(*raise_alarm(f"memberID:{get_ids()['c']} alarm:CORRUPT "))
    hashes = {
        get_ids()[name]: KeyHash(revision=100, compact_revision=1, value=int(name == "a"))
        for name in "abc"
    }
    report = replace(report, state=replace(report.state, hashes=hashes))
    assert "member replace SPEC a " in get_finding(report, "data-differs").hint
    hint = get_finding(report, "alarm-corrupt").hint
    assert "data-differs" in hint
    assert "SPEC c" not in hint
    hashes = dict.fromkeys(hashes, hashes[get_ids()["b"]])
    report = replace(report, state=replace(report.state, hashes=hashes))
    assert get_finding(report, "alarm-corrupt").hint.startswith("etcdctl alarm disarm --endpoints=")


def test_the_alarm_of_a_removed_member_has_to_be_disarmed() -> None:
    """etcd rejects writes until then."""
    report = build_report(*raise_alarm(f"memberID:{0xC} alarm:CORRUPT "))
    finding = get_finding(report, "alarm-corrupt")
    assert "removed" in finding.what
    assert finding.hint.startswith("etcdctl alarm disarm --endpoints=")


def test_a_corruption_alarm_that_names_no_member() -> None:
    """etcd found a difference but does not know which member is wrong."""
    probes = raise_alarm("alarm:CORRUPT ")
    report = build_report(*probes)
    finding = get_finding(report, "alarm-corrupt")
    assert finding.where == "made"
    assert "--compare-data`. If NAME " in finding.hint
    assert not report.healthy
    assert {report.state.get_facts(probe).alarms.known for probe in probes} == {"unknown"}
    report = build_report(*probes[:2], silent("c"))
    assert "replace SPEC" not in get_finding(report, "alarm-corrupt").hint


def test_the_revision_of_a_corrupt_member_is_not_recorded() -> None:
    """It may be ahead of the others. After its removal that must not look like a data loss."""
    corrupt = answering("c", status=build_status("c", revision=600))
    observation = build_report(answering("a"), answering("b"), corrupt).observation()
    assert isinstance(observation, ObservedStatus)
    probes = answering("a"), answering("b"), silent("c")
    report = build_report(*probes, cluster=build_cluster(observation))
    assert "data-lost" not in get_kinds(report.findings)


def test_a_full_database() -> None:
    """Free space and disarm the alarm before anything that restarts etcd."""
    text = f"memberID:{get_ids()['b']} alarm:NOSPACE "
    status = partial(build_status, errors=(text,), db_size=2 * 1024**3, revision=90)
    report = build_report(*(answering(name, status=status(name)) for name in "abc"))
    finding = get_finding(report, "alarm-nospace")
    assert finding.where == "b"
    steps = ("imagegen reclaim SPEC`", "disarms", "Do not restart", "quota")
    positions = [finding.hint.index(step) for step in steps]
    assert positions == sorted(positions)
    hints = {item.hint for item in report.findings if item.kind == "database"}
    assert len(hints) == 1
    assert "quota" not in hints.pop()


@pytest.mark.parametrize(
    ("version", "is_unchecked"),
    [("3.4.23", True), ("3.5.35", True), ("3.5.36", False), ("3.6.0", False)],
)
@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_permissions_during_an_alarm(version: str, is_unchecked: bool, alarm: str) -> None:
    """Older versions do not check them. Whether authentication is enabled may be unknown."""
    text = f"memberID:{get_ids()['b']} alarm:{alarm} "
    statuses = {name: build_status(name, errors=(text,), version=version) for name in "abc"}
    probes = [answering(name, status=status) for name, status in statuses.items()]
    kind = f"alarm-{alarm.lower()}"
    finding = get_finding(build_report(*probes), kind)
    assert ("If authentication is enabled" in finding.what) is is_unchecked
    denied = classify_refusal("permission denied", url="", code=7, user="client", right="")
    probes[0] = replace(probes[0], authentication_error=denied)
    finding = get_finding(build_report(*probes), kind)
    assert ("Authentication is enabled, but" in finding.what) is is_unchecked
    assert ("root role" in finding.hint) is (alarm == "NOSPACE")


@pytest.mark.parametrize("version", ["3.5.36", "3.6.17"])
def test_members_that_panic_because_one_has_a_newer_log(version: str) -> None:
    """From 3.6 on. Starting them again does not help."""
    archive = f"{{version: {version}, sha256: {{amd64: {'a' * 64}}}}}"
    spec = f"{SPEC}\ninstall: {{mode: release, release: {archive}}}\n"
    newer = not_joined("c")
    report = build_report(silent("a"), silent("b"), newer, cluster=build_cluster(spec=spec))
    hint = get_finding(report, "quorum-unknown").hint
    assert ("stop etcd on c" in hint.lower()) is (version == "3.6.17")
    report = build_report(silent("a"), silent("b"), silent("c"), cluster=build_cluster(spec=spec))
    assert "panic" not in get_finding(report, "quorum-unknown").hint


@pytest.mark.parametrize(("waiting", "name"), [("c", "c"), ("bc", "NAME"), ("abc", "NAME")])
def test_members_that_panic_while_systemd_restarts_them(waiting: str, name: str) -> None:
    """No member is down. The newest backup is saved before its member is replaced."""
    archive = f"{{version: 3.6.17, sha256: {{amd64: {'a' * 64}}}}}"
    cluster = build_cluster(spec=f"{SPEC}\ninstall: {{mode: release, release: {archive}}}\n")
    statuses = {other: build_status(other, leader=0, version="3.6.17") for other in "abc"}
    probes = (
        not_joined(other)
        if other in waiting
        else answering(other, status=statuses[other], quorum_read=NO_LEADER)
        for other in "abc"
    )
    findings = build_report(*probes, cluster=cluster).findings
    [hint] = (finding.hint for finding in findings if "quorum" in finding.kind)
    steps = (
        "need non-empty snapshot",
        "Stop etcd",
        f"rescue SPEC FILE --from {name}",
        "member replace",
    )
    assert sorted(steps, key=hint.index) == list(steps)
    assert not any("are down" in finding.hint or "token" in finding.hint for finding in findings)


@pytest.mark.parametrize(("revision", "index"), [(99, 2000), (200, 999)])
def test_lower_counters_than_recorded_are_a_data_loss(revision: int, index: int) -> None:
    """Suggest a snapshot, with the evidence."""
    cluster = build_cluster(observe(revision=100, raft_index=1000))
    probes = [
        answering(name, status=build_status(name, revision=revision, raft_index=index))
        for name in "abc"
    ]
    hint = get_finding(build_report(*probes, cluster=cluster), "data-lost").hint
    command = "imagegen build SPEC --from-snapshot FILE --new-cluster --force"
    assert f"`{command}` ({Evidence.DATA_WENT_BACK})" in hint
    assert "data-lost" not in get_kinds(build_report(cluster=cluster).findings)
    # Members without a quorum may only be behind.
    lagging = [replace(probe, quorum_read=NO_LEADER) for probe in probes]
    assert "data-lost" not in get_kinds(build_report(*lagging, cluster=cluster).findings)


def test_a_data_loss_remains_until_it_is_accepted() -> None:
    """New writes raise the counters again, but do not restore the data."""
    before = observe(revision=101, raft_index=1001)
    loss = build_report(cluster=build_cluster(before)).observation()
    assert loss == DataLost(at=NOW, revision=101, raft_index=1001)

    def report_later(*events: DataLost) -> StatusReport:
        statuses = {name: build_status(name, revision=200, raft_index=2000) for name in "abc"}
        probes = [answering(name, status=status) for name, status in statuses.items()]
        return build_report(*probes, cluster=build_cluster(before, *events))

    report = report_later(loss)
    finding = get_finding(report, "data-lost")
    assert "revision 101 and raft index 1001" in finding.what
    assert "imagegen status SPEC --accept-loss" in finding.hint
    assert report.observation() is None
    accepted = report_later(loss, replace(loss, accepted=True))
    assert accepted.healthy
    assert "revision 101 and raft index 1001" in get_finding(accepted, "data-lost").what
    assert isinstance(accepted.observation(), ObservedStatus)


def test_remove_an_unexpected_member_only_if_it_is_gone() -> None:
    listed = (*map(build_entry, "abc"), build_entry("d"))
    for connected in True, False:
        metrics = MemberMetrics(peers={ord("d"): connected})
        report = build_report(*(answering(name, *listed, metrics=metrics) for name in "abc"))
        hint = get_finding(report, "not-in-spec").hint
        assert (f"imagegen member remove SPEC {ord('d'):x} (" in hint) is not connected


def test_any_other_error_of_etcd_is_shown():
    failing = answering("c", status=build_status("c", errors=("disk on fire",)))
    finding = get_finding(build_report(answering("a"), answering("b"), failing), "etcd-error")
    assert (finding.where, "disk on fire" in finding.what) == ("c", True)


@pytest.mark.parametrize(("serving", "kind"), [("ab", "cut-off"), ("", "no-quorum")])
def test_an_expired_peer_certificate_comes_before_its_effects(serving, kind):
    probes = [
        answering(name) if name in serving else answering(name, quorum_read=bad("no leader"))
        for name in "abc"
    ]
    report = replace(build_report(*probes), at=NOW + timedelta(days=2000))
    assert get_finding(report, kind).hint == FIX_CERTIFICATE_FIRST


def test_a_member_that_rejects_its_peers_may_have_another_ca():
    peer = PeerProbe(error=UnreachableError("alert", where="c", cause=Cause.CLIENT_CERTIFICATE))
    alone = answering("c", quorum_read=bad("no leader"), peer=peer)
    hint = get_finding(build_report(answering("a"), answering("b"), alone), "cut-off").hint
    assert "ETCD_PEER_TRUSTED_CA_FILE with pki/made/peer-ca.pem" in hint


def test_new_addresses_in_the_spec_explain_why_nobody_answers():
    moved = build_cluster(spec=SPEC.replace("2.12", "2.22").replace("2.13", "2.23"))
    report = build_report(*map(silent, "abc"), cluster=moved)
    finding = get_finding(report, "not-listed")
    assert finding.where == "b, c"
    assert [item.hint for item in report.findings if "quorum" in item.kind] == [finding.hint]


@pytest.mark.parametrize(("name", "is_in_spec"), [("b", True), ("d", False)])
def test_a_single_member_waits_for_the_voter_that_was_added(name, is_in_spec):
    listed = (build_entry("a"), build_entry(name, name="", client_urls=()))
    alone = answering("a", *listed, status=build_status("a", leader=0), quorum_read=bad("alone"))
    hint = get_finding(build_report(alone), "no-quorum").hint
    assert f"until the new member at {listed[1].peer_urls[0]} starts" in hint
    assert ("add it to the spec" in hint) is not is_in_spec
