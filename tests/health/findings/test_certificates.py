"""imagegen.health.findings.certificates: which hint is given for which certificate."""

import re
from dataclasses import replace
from datetime import datetime, timedelta

import pytest

from imagegen.client.errors import Cause
from imagegen.health.findings.certificates import COMPARE_CLOCKS, IDENTIFY_MACHINE
from imagegen.health.findings.trust import CHECK_STORE
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe, PeerProbe
from imagegen.health.report import StatusReport
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki, RenewedLeaves, Role
from imagegen.pki.pem import parse_certificates
from imagegen.pki.sign import sign_crl
from imagegen.session.expected import ExpectedCluster
from tests.conftest import NOW, make_cluster
from tests.health.builders import (
    SPEC,
    answering,
    build_cluster,
    build_report,
    build_state,
    get_finding,
    get_ids,
    get_kinds,
    not_joined,
    silent,
)


@pytest.fixture(scope="module")
def other_pki() -> Pki:
    """Certificates for the same spec, signed by other CAs."""
    return issue_pki(make_cluster(SPEC), stored=None, now=NOW).pki


def reject(probe: MemberProbe, pki: Pki) -> MemberProbe:
    """Return a probe that failed because the member's certificates are from this PKI."""
    credentials = pki.members[probe.name]
    return replace(
        silent(probe.name, Cause.SERVER_CERTIFICATE, "its certificate was rejected"),
        certificates=parse_certificates(credentials.server.certificate_pem),
        peer=PeerProbe(certificates=parse_certificates(credentials.peer.certificate_pem)),
    )


def test_do_not_replace_certificates_if_the_store_is_the_wrong_one(other_pki: Pki) -> None:
    """Members would lose contact if they got certificates from this store's CAs."""
    report = build_report(*(reject(answering(name), other_pki) for name in "abc"))
    assert "server-certificate" in get_kinds(report.findings)
    hints = "\n".join(finding.hint for finding in report.findings)
    assert CHECK_STORE in hints
    assert "and its key" not in hints
    assert "certs renew (" not in hints


@pytest.mark.parametrize(
    ("connected", "has_valid_peer_port", "is_member"),
    [(True, False, True), (None, True, True), (False, False, False), (None, False, False)],
)
def test_a_member_with_the_certificate_of_another_cluster(
    other_pki: Pki, connected: bool | None, has_valid_peer_port: bool, is_member: bool
) -> None:
    """Suggest the store's certificate only if the right machine answers at the address."""
    peers = {} if connected is None else {get_ids()["c"]: connected}
    others = [answering(name, metrics=MemberMetrics(peers=peers)) for name in "ab"]
    probe = reject(answering("c"), other_pki)
    if has_valid_peer_port:
        probe = replace(probe, peer=answering("c").peer)
    findings = build_report(*others, probe).findings
    [hint] = {item.hint for item in findings if item.where == "c: server certificate"}
    assert ("imagegen apply SPEC --ssh" in hint) is is_member
    assert (hint == IDENTIFY_MACHINE) is not is_member


def renew(cluster: ExpectedCluster, at: datetime, *, new_keys: bool = False) -> ExpectedCluster:
    """Return the cluster after its members' certificates were renewed in the store."""
    leaves = {(role, name) for role in (Role.SERVER, Role.PEER) for name in "abc"}
    renewal = RenewedLeaves(leaves=frozenset(leaves), new_keys=new_keys)
    pki = issue_pki(cluster.cluster, stored=cluster.stored.pki, now=at, renewal=renewal).pki
    return replace(cluster, stored=replace(cluster.stored, pki=pki))


def get_hint(cluster: ExpectedCluster, at: datetime, presented: ExpectedCluster) -> str:
    """Return the hint for a's client port if members have the certificates of another store."""
    probes = []
    for name in "abc":
        pair = presented.stored.pki.members[name]
        certificates = parse_certificates(pair.server.certificate_pem)
        peer = PeerProbe(certificates=parse_certificates(pair.peer.certificate_pem))
        probes.append(answering(name, certificates=certificates, peer=peer))
    findings = StatusReport(expected=cluster, state=build_state(*probes), at=at).findings
    [hint] = {item.hint for item in findings if item.where == "a: server certificate"}
    return hint


def test_an_expiring_certificate_is_replaced_only_by_a_newer_one() -> None:
    """Install the store's certificate if it is newer, else issue a new one."""
    old = build_cluster()
    soon = answering("a").certificates[0].not_valid_after_utc - timedelta(days=4)
    new, with_new_keys = renew(old, soon), renew(old, soon, new_keys=True)
    assert "imagegen certs renew SPEC (" in get_hint(old, soon, old)
    assert "imagegen certs renew SPEC --before 0`" in get_hint(new, soon, old)
    assert "imagegen certs renew SPEC --before 0`" in get_hint(with_new_keys, soon, old)
    # If the member's certificate is newer than the store's, there are two copies of the store.
    for copy in new, with_new_keys:
        assert "imagegen store catch-up SPEC" in get_hint(old, soon, copy)


def test_a_slow_clock_is_no_reason_to_renew_certificates() -> None:
    """If this machine's clock is behind, all certificates seem to be not valid yet."""
    state = build_state(*map(answering, "abc"))
    report = StatusReport(expected=build_cluster(), state=state, at=NOW - timedelta(days=2))
    early = [finding for finding in report.findings if "not valid before" in finding.what]
    assert get_kinds(early) >= {"client-certificate", "server-certificate"}
    assert {finding.hint for finding in early} == {COMPARE_CLOCKS}


def test_a_revoked_client_certificate_explains_why_members_reject_it() -> None:
    cluster = build_cluster()
    pki = cluster.stored.pki
    assert pki.client
    [certificate, *_] = parse_certificates(pki.client.certificate_pem)
    crl = sign_crl(pki.ca, {certificate.serial_number: NOW}, name="c:client-crl", now=NOW)
    stored = replace(cluster.stored, pki=replace(pki, crl_pem=crl))
    probes = [silent(name, Cause.DISCONNECTED) for name in "abc"]
    report = build_report(*probes, cluster=replace(cluster, stored=stored))
    assert "revoked on 2026-12-01" in get_finding(report, "client-certificate").what
    [hint] = {finding.hint for finding in report.findings if finding.kind == "refused"}
    assert "client certificate in the store is invalid" in hint


@pytest.mark.parametrize(("days", "expected"), [(60, False), (59, True)])
def test_warn_59_days_before_a_certificate_expires(days: int, expected: bool) -> None:
    expiry = answering("a").certificates[0].not_valid_after_utc
    state = build_state(*map(answering, "abc"))
    report = StatusReport(expected=build_cluster(), state=state, at=expiry - timedelta(days=days))
    assert ("certificate-expiry" in get_kinds(report.findings)) is expected


@pytest.mark.parametrize("days", [59, 0, -400])
def test_renew_all_certificates_if_a_ca_expires(days: int) -> None:
    """A new client certificate would expire with its CA, or could not be signed."""
    cluster, state = build_cluster(), build_state(*map(answering, "abc"))
    expiry = parse_certificates(cluster.stored.pki.ca.certificate_pem)[0].not_valid_after_utc
    findings = StatusReport(
        expected=cluster, state=state, at=expiry - timedelta(days=days)
    ).findings
    hints = {finding.hint for finding in findings if finding.where.startswith("pki/")}
    assert hints
    assert all(hint.endswith("imagegen certs renew SPEC") for hint in hints)


def present(name: str, cluster: ExpectedCluster, owner: str = "") -> MemberProbe:
    """Return the probe of a healthy member with the certificates that ``owner`` has in a store."""
    pair = cluster.stored.pki.members[owner or name]
    peer = PeerProbe(certificates=parse_certificates(pair.peer.certificate_pem))
    return answering(name, certificates=parse_certificates(pair.server.certificate_pem), peer=peer)


def test_certificates_that_expire_on_the_same_day_differ_by_their_serial_numbers() -> None:
    old = build_cluster()
    new = renew(old, NOW)
    findings = build_report(cluster=new).findings
    [message] = (item.what for item in findings if item.where == "a: server certificate")
    serials = [present("a", store).certificates[0].serial_number for store in (old, new)]
    assert message.endswith(f"serial number {serials[0]:x} instead of {serials[1]:x}")
    findings = build_report(cluster=renew(old, NOW + timedelta(seconds=1))).findings
    assert re.search(r"; expiry \S+:00Z instead of \S+:01Z$", findings[0].what)


def test_the_expired_certificate_of_a_forgotten_member_comes_first() -> None:
    """The member has restarted, and the others reject it."""
    expired = answering("c").certificates[0].not_valid_after_utc + timedelta(days=1)
    cluster = renew(build_cluster(), expired)
    state = build_state(present("a", cluster), present("b", cluster), not_joined("c"))
    findings = StatusReport(expected=cluster, state=state, at=expired).findings
    first, *others = (finding for finding in findings if finding.where.startswith("c"))
    assert (first.kind, first.severity) == ("peer-certificate", "error")
    assert "imagegen certs renew SPEC" in first.hint
    assert not any("token" in item.hint or "member replace" in item.hint for item in others)


def test_members_that_have_swapped_their_addresses() -> None:
    """Installing the store's certificates would give each machine the identity of the other."""
    swapped = [
        replace(
            reject(answering(other), build_cluster().stored.pki), name=name, member=probe.member
        )
        for name, other, probe in (("b", "c", answering("b")), ("c", "b", answering("c")))
    ]
    findings = build_report(answering("a"), *swapped).findings
    assert [item.kind for item in findings if item.where[0] in "bc"] == ["wrong-machine"] * 2
    assert "presents the certificate of c: b and c have swapped" in findings[0].what
    findings = build_report(answering("a"), swapped[0], answering("c")).findings
    assert findings[0].what.endswith("presents the certificate of c")


def test_addresses_that_were_swapped_only_in_the_spec_do_not_blame_the_machines() -> None:
    spec = SPEC.replace("b, address: 192.0.2.12", "b, address: 192.0.2.13")
    spec = spec.replace("c, address: 192.0.2.13", "c, address: 192.0.2.12")
    probes = [replace(answering(other), name=name) for name, other in ("aa", "bc", "cb")]
    report = build_report(*probes, cluster=build_cluster(spec=spec))
    assert "wrong-machine" not in get_kinds(report.findings)


@pytest.mark.parametrize("role", [Role.SERVER, Role.PEER])
def test_a_store_from_before_a_ca_rotation(other_pki: Pki, role: Role) -> None:
    probes = []
    for probe in map(answering, "abc"):
        rotated = reject(probe, other_pki)
        is_peer = role is Role.PEER
        probes.append(
            replace(probe, peer=rotated.peer) if is_peer else replace(rotated, peer=probe.peer)
        )
    findings = build_report(*probes).findings
    assert findings[0].kind == "wrong-store"
    assert findings[0].what.startswith("is out of date")
    assert f"the members' {role} certificates" in findings[0].what
    assert "`imagegen docs recovery the-store-is-lost`" in findings[0].hint
    assert not any(
        "Start the members" in item.hint or "certs renew" in item.hint for item in findings
    )


def test_the_members_after_a_wrong_machine_are_still_checked():
    other = answering("b")
    wrong = answering("a", certificates=other.certificates, peer=other.peer)
    report = build_report(wrong, other, answering("c", certificates=other.certificates))
    [finding] = (item for item in report.findings if item.what == "uses the key of b")
    assert (finding.where, "whether b," in finding.hint) == ("c: server certificate", True)


def test_a_certificate_is_also_judged_by_the_members_clock():
    late = answering("c", clock_skew=timedelta(days=-2))
    report = build_report(answering("a"), answering("b"), late)
    hints = {item.hint for item in report.findings if item.where == "c: server certificate"}
    assert hints == {"set the member's clock"}


def test_a_member_may_present_its_ca_after_its_certificate():
    ca = parse_certificates(build_cluster().stored.pki.ca.certificate_pem)
    chained = answering("c", certificates=(*answering("c").certificates, *ca))
    assert build_report(answering("a"), answering("b"), chained).findings == build_report().findings
