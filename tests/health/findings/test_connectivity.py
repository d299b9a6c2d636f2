"""imagegen.health.findings.connectivity: what answers at the members' addresses."""

from dataclasses import replace

import pytest

from imagegen.client.errors import Cause, classify_refusal
from imagegen.etcd.destructive_advice import Evidence
from imagegen.health.findings.connectivity import ACCIDENTAL
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import PeerProbe
from tests.health.builders import (
    FOREIGN_ID,
    answering,
    build_cluster,
    build_entry,
    build_report,
    build_status,
    get_finding,
    get_ids,
    get_kinds,
    silent,
)

FOREIGN_MEMBER = build_entry("x", peer_urls=("https://198.51.100.1:2380",))


@pytest.mark.parametrize(
    ("cause", "kind", "words"),
    [
        (Cause.UNREACHABLE, "unreachable", "does not answer at"),
        (Cause.CLOSED, "unreachable", "does not answer at"),
        (Cause.SILENT, "unreachable", "does not answer at"),
        (Cause.NO_TLS, "no-tls", "TLS"),
        (Cause.CLIENT_CERTIFICATE, "refused", "rejects"),
        (Cause.DISCONNECTED, "refused", "may reject"),
        (Cause.INVALID_RESPONSE, "odd-answer", "the reason"),
        (Cause.SERVER_CERTIFICATE, "server-certificate", "the reason"),
    ],
)
def test_every_cause_has_a_finding(cause: Cause, kind: str, words: str) -> None:
    report = build_report(answering("a"), answering("b"), silent("c", cause, "the reason"))
    finding = get_finding(report, kind)
    assert finding.where.startswith("c")
    assert words in finding.what
    assert "the reason" in finding.what
    assert finding.hint


def test_a_closed_client_port_with_an_open_peer_port() -> None:
    """etcd is running, but probably listens for clients on another port."""
    report = build_report(*(replace(silent(name), peer=answering(name).peer) for name in "abc"))
    assert get_kinds(report.findings) == {"unreachable", "quorum-unknown"}
    hints = [finding.hint for finding in report.findings if finding.kind == "unreachable"]
    assert all("imagegen apply" in hint for hint in hints)


def test_a_member_that_only_this_machine_cannot_reach() -> None:
    """If the other members are connected to it, the network is the problem."""
    metrics = MemberMetrics(peers={get_ids()["c"]: True})
    others = [answering(name, metrics=metrics) for name in "ab"]
    hint = get_finding(build_report(*others, silent("c", Cause.UNREACHABLE)), "unreachable").hint
    assert "route and firewall" in hint
    assert "systemctl" not in hint


def test_a_refused_connection_may_be_caused_by_a_firewall() -> None:
    """It looks like a closed port. Only the other members can tell the difference."""
    probes = answering("a"), answering("b"), silent("c")
    hint = get_finding(build_report(*probes), "unreachable").hint
    assert "systemctl status etcd" in hint
    assert "firewall" in hint
    metrics = MemberMetrics(peers={get_ids()["c"]: False})
    others = [answering(name, metrics=metrics) for name in "ab"]
    assert "firewall" not in get_finding(build_report(*others, silent("c")), "unreachable").hint


def test_a_missing_permission_is_reported_once() -> None:
    """It does not make the cluster unhealthy, unless it prevents the whole check."""
    denied = classify_refusal(
        "permission denied", url="", code=7, user="client", right="read permission"
    )
    probes = [replace(answering(name), authentication_error=denied) for name in "abc"]
    report = build_report(*probes)
    note = get_finding(report, "authentication")
    assert "permission denied for user client" in note.what
    assert "--user" in note.hint
    assert report.healthy
    report = build_report(*(replace(silent(name), error=denied) for name in "abc"))
    assert get_finding(report, "authentication").severity == "error"
    assert "unreachable" not in get_kinds(report.findings)


def test_a_status_that_needs_the_root_role() -> None:
    """Some versions of etcd return it only to root. Then the health is unknown, not bad."""
    denied = classify_refusal("etcdserver: permission denied", url="", code=7, user="u", right="")
    metrics = MemberMetrics(version="3.6.8")
    report = build_report(*(replace(silent(name), error=denied, metrics=metrics) for name in "abc"))
    assert get_kinds(report.findings) == {"authentication"}
    finding = get_finding(report, "authentication")
    assert "reading the status requires the root role on this etcd version (3.6.8)" in finding.what
    assert "--user root" in finding.hint
    assert (report.healthy, report.health) == (False, "unknown")


def test_a_member_that_cannot_join_the_others() -> None:
    """Its data may come from another backup. Replace it only if the others have a quorum."""
    metrics = MemberMetrics(peers={get_ids()["c"]: True})
    stuck = replace(silent("c", Cause.SILENT), peer=answering("c").peer)
    report = build_report(*(answering(name, metrics=metrics) for name in "ab"), stuck)
    hint = get_finding(report, "unreachable").hint
    assert f"imagegen member replace SPEC c --id {get_ids()['c']:x}" in hint
    assert Evidence.STUCK in hint
    report = build_report(answering("a", metrics=metrics), silent("b"), stuck)
    hints = [finding.hint for finding in report.findings if finding.where == "c"]
    assert "member replace" not in "".join(hints)


def test_a_member_in_its_first_boot() -> None:
    peer = PeerProbe(cluster_id=build_cluster().record.cluster_id, waiting=True)
    probe = replace(silent("c"), peer=peer)
    listed = (build_entry("a"), build_entry("b"), build_entry("c", client_urls=()))
    report = build_report(answering("a", *listed), answering("b", *listed), probe)
    assert get_kinds(report.findings) == {"first-boot"}
    finding = get_finding(report, "first-boot")
    assert finding.where == "c"
    assert "power" not in finding.hint  # only the member knows what it waits for
    assert report.state_of(probe) == "first boot"


@pytest.mark.parametrize("serving", [True, False])
def test_a_member_that_is_not_allowed_to_start(serving: bool) -> None:
    """Suggest replacing it only if the others have a quorum."""
    peer = PeerProbe(
        cluster_id=build_cluster().record.cluster_id,
        waiting=True,
        refusal_reason="its data is gone",
    )
    other = answering("b") if serving else silent("b")
    report = build_report(answering("a"), other, replace(silent("c"), peer=peer))
    finding = get_finding(report, "refused-start")
    assert "its data is gone" in finding.what
    assert ("imagegen member replace SPEC c" in finding.hint) == serving


def test_a_member_of_another_cluster() -> None:
    """Suggest replacing our member only if the others have a quorum without it."""
    foreign = answering("c", FOREIGN_MEMBER, status=build_status("c", cluster_id=FOREIGN_ID))
    report = build_report(answering("a"), answering("b"), foreign)
    finding = get_finding(report, "foreign-cluster")
    assert "198.51.100.1" in finding.what
    assert "https://192.0.2.13:2379" in finding.hint
    assert f"imagegen member replace SPEC c ({Evidence.OTHERS_SERVE}; " in finding.hint
    report = build_report(answering("a"), silent("b"), foreign)
    assert "imagegen member replace" not in get_finding(report, "foreign-cluster").hint


def test_the_accidental_cluster_of_a_package() -> None:
    foreign = answering("c", FOREIGN_MEMBER, status=build_status("c", cluster_id=ACCIDENTAL))
    report = build_report(answering("a"), answering("b"), foreign)
    assert "cdf818194e3a8c32" in get_finding(report, "accidental-cluster").what
    assert report.state_of(foreign) == "other cluster"


def test_members_with_swapped_addresses() -> None:
    """Their member IDs show which member is where."""
    swapped = [
        answering("a"),
        answering("b", status=build_status("c")),
        answering("c", status=build_status("b")),
    ]
    findings = [item for item in build_report(*swapped).findings if item.kind == "member-id"]
    assert [item.where for item in findings] == ["b", "c"]
    assert f"{get_ids()['c']:x}, which is c," in findings[0].what
    assert "member-id" not in get_kinds(build_report().findings)


def test_a_member_that_was_added_again_has_a_new_id() -> None:
    """This happens after an older store is restored. The cluster's own list is correct."""
    listed = (build_entry("a"), build_entry("b"), build_entry("c", member_id=7))
    probes = [answering(name, *listed) for name in "ab"]
    readded = answering("c", *listed, status=build_status("c", member_id=7))
    finding = get_finding(build_report(*probes, readded), "member-id")
    assert "new ID (7)" in finding.what
    assert finding.severity == "warning"


def test_a_database_without_its_wal_is_rescued_before_it_is_replaced() -> None:
    reason = "/var/lib/etcd contains a database without its WAL"
    refused = replace(silent("c"), peer=PeerProbe(waiting=True, refusal_reason=reason))
    hint = get_finding(build_report(answering("a"), answering("b"), refused), "refused-start").hint
    assert hint.startswith(
        "The member's database may be the only copy of the data, so save it first: "
        "`imagegen snapshot rescue "
    )


def test_the_log_of_etcd_is_named_for_a_member_that_is_down() -> None:
    report = build_report(answering("a"), answering("b"), silent("c"))
    assert "journalctl --unit=etcd" in get_finding(report, "unreachable").hint


def test_a_member_that_drops_or_rejects_packets_may_have_a_firewall() -> None:
    report = build_report(*(silent(name, Cause.UNREACHABLE) for name in "abc"))
    hints = [finding.hint for finding in report.findings if finding.kind == "unreachable"]
    assert ["firewall" in hint and "ports 2379 and 2380" in hint for hint in hints] == [True] * 3
