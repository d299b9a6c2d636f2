"""Findings about imagegen's client certificate, and about the certificates of members."""

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from cryptography import x509

from imagegen.base.problems import ImagegenError
from imagegen.base.timestamps import SOON, format_timestamp
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.client.errors import Cause, describe_error, get_cause
from imagegen.cluster.cluster import Member
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.health.findings.context import Finding, FindingContext, error, note, warning
from imagegen.health.findings.trust import CHECK_STORE
from imagegen.health.kinds import Kind
from imagegen.health.old_store import USE_NEWEST_COPY
from imagegen.health.probe import MemberProbe
from imagegen.health.renewal_advice import (
    IMPORT_CERTIFICATE,
    is_member_imported,
    suggest_importing_ca,
)
from imagegen.pki.chain import Chain
from imagegen.pki.leaves import plan_member_leaves
from imagegen.pki.model import DEFAULT_CLIENT, Leaf, Role
from imagegen.pki.pem import get_sans, name_certificate_file, parse_certificates
from imagegen.store.generation import name_client_pair
from imagegen.store.store import parse_stored_certificate

#: The hint if only this member has a certificate of another CA.
IDENTIFY_MACHINE = "Find out which machine has this address before you change anything on it."
COMPARE_CLOCKS = (
    "Compare this machine's clock with the clock of the machine that signed the certificate."
)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report invalid, expiring and unexpected certificates."""
    yield from _check_client_certificate(context)
    yield from _check_other_clients(context)
    for probe in context.state.probes:
        if not probe.member or context.identify_machine(probe):
            continue  # findings.connectivity reports the machine of another member
        ports = list(_list_ports(context, probe, probe.member))
        # Other members, or one of its ports, confirm that the right machine answers.
        is_confirmed = context.state.is_probe_connected(probe) is True or any(
            context.expected.is_signed_by_store(port.presented, port.role) for port in ports
        )
        for port in ports:
            yield from _check_port(context, port, is_confirmed=is_confirmed)


def _check_client_certificate(context: FindingContext) -> Iterator[Finding]:
    pki, store = context.expected.stored.pki, context.expected.store_path
    client = name_client_pair(DEFAULT_CLIENT)
    where = str(store / name_certificate_file(client))
    files = {client: pki.client_credentials[DEFAULT_CLIENT].certificate_pem}
    files |= {authority.name: authority.certificate_pem for authority in pki.authorities}
    certificates = {}
    for name, pem in files.items():
        with contextlib.suppress(ValueError):
            certificates[str(store / name_certificate_file(name))] = parse_certificates(pem)[0]
    hint = "renew it: imagegen certs renew SPEC --client client"
    authorities = [certificate for file, certificate in certificates.items() if file != where]
    if any(authority.not_valid_after_utc - context.at < SOON for authority in authorities):
        hint = "renew all certificates, because a CA is expiring: imagegen certs renew SPEC"
    elif (imports := context.expected.cluster.spec.pki.imports) and imports.client:
        hint = IMPORT_CERTIFICATE
    for role in (Role.PEER, Role.CLIENT):
        hint = suggest_importing_ca(context.expected, role, context.at) or hint
    for fault in context.expected.find_client_certificate_faults(context.at):
        message = f"imagegen's client certificate {fault}"
        yield error(Kind.CLIENT_CERTIFICATE, where, message, _choose_remedy(fault, hint))
    for file, certificate in certificates.items():
        yield from warn_before_expiry(context.at, file, certificate, hint)


def _check_other_clients(context: FindingContext) -> Iterator[Finding]:
    """Warn about the clients of the spec. Their certificates do not affect the cluster's health."""
    pki = context.expected.stored.pki
    for name in (client.name for client in context.expected.cluster.spec.clients):
        where, text = (
            f"client {name}",
            pki.clients[name].certificate_pem if name in pki.clients else "",
        )
        hint = suggest_importing_ca(context.expected, Role.CLIENT, context.at) or (
            f"Run `imagegen certs renew SPEC --client {name}`, then distribute the new certificate."
        )
        for certificate in parse_stored_certificate(text):
            if certificate.serial_number in pki.get_revoked_for(Role.CLIENT):
                continue
            if certificate.not_valid_after_utc < context.at:
                message = f"its certificate expired on {certificate.not_valid_after_utc:%Y-%m-%d}"
                yield warning(Kind.CERTIFICATE_EXPIRY, where, message, hint)
            yield from warn_before_expiry(context.at, where, certificate, hint)


def _choose_remedy(fault: str, remedy: str) -> str:
    """Return the remedy. If a clock is wrong, a new certificate would not help."""
    return COMPARE_CLOCKS if "not valid before" in fault else remedy


def warn_before_expiry(
    at: datetime, where: str, certificate: x509.Certificate, hint: str
) -> Iterator[Finding]:
    """Warn if a certificate expires soon."""
    remaining = certificate.not_valid_after_utc - at
    if timedelta() <= remaining < SOON:
        days = format_count(remaining.days, "day")
        message = f"expires on {certificate.not_valid_after_utc:%Y-%m-%d}, in {days}"
        yield warning(Kind.CERTIFICATE_EXPIRY, where, message, hint)


@frozen
class _Port:
    """A port of a member, with the certificates presented there and the stored certificates."""

    probe: MemberProbe
    role: Role
    presented: Chain
    error: ImagegenError | None
    leaf: Leaf
    stored: Chain

    @property
    def kind(self) -> Kind:
        return Kind.PEER_CERTIFICATE if self.role is Role.PEER else Kind.SERVER_CERTIFICATE

    @property
    def where(self) -> str:
        return f"{self.probe.name}: {self.role} certificate"

    @property
    def is_newer(self) -> bool:
        """Tell whether the presented certificate was signed after the stored one."""
        if not self.presented or not self.stored:
            return False
        return self.stored[0].not_valid_before_utc < self.presented[0].not_valid_before_utc


def _list_ports(context: FindingContext, probe: MemberProbe, member: Member) -> Iterator[_Port]:
    credentials = context.expected.stored.pki.members.get(probe.name)
    leaves = {leaf.role: leaf for leaf in plan_member_leaves(context.expected.cluster, member)}
    for role, presented, failure, address in (
        (Role.SERVER, probe.certificates, probe.error, member.client_address),
        (Role.PEER, probe.peer.certificates, probe.peer.error, member.peer_address),
    ):
        leaf = leaves.get(role) or leaves[Role.MEMBER]
        pem = credentials.get_credential(role).certificate_pem if credentials else ""
        yield _Port(
            probe=probe,
            role=role,
            presented=presented,
            error=failure,
            leaf=replace(leaf, sans=(), required_sans=frozenset({address})),
            stored=parse_certificates(pem) if pem else (),
        )


def _check_port(context: FindingContext, port: _Port, *, is_confirmed: bool) -> Iterator[Finding]:
    remedy = _suggest_remedy(context, port, is_confirmed=is_confirmed)
    find_faults = context.expected.find_certificate_faults
    # With TLS 1.3 only the first certificate is available. The rest of the chain is in the store.
    chain = (*port.presented[:1], *(port.presented[1:] or port.stored[1:]))
    faults = find_faults(chain, port.leaf, context.at) if port.presented else []
    for fault in faults:
        yield error(port.kind, port.where, fault, _choose_remedy(fault, remedy))
    if not faults and get_cause(port.error) is Cause.SERVER_CERTIFICATE:
        yield error(port.kind, port.where, describe_error(port.error), remedy)
    if not port.presented:
        return
    if not faults and (skew := context.get_clock_skew(port.probe)):
        for fault in find_faults(chain, port.leaf, context.at + skew):
            message = f"{fault}, according to the member's own clock"
            yield error(port.kind, port.where, message, "set the member's clock")
    deadline = context.expected.find_fetch_deadline(port.presented, port.stored, context.at)
    if deadline and not faults:
        message = (
            "has been renewed; the member will fetch the new certificate by"
            f" {deadline:%Y-%m-%d %H:%M} UTC"
        )
        yield note(
            port.kind,
            port.where,
            message,
            "No action is needed if the new certificate is available at `renewal.url`.",
        )
        return
    yield from warn_before_expiry(context.at, port.where, port.presented[0], remedy)
    if port.is_newer and not faults:
        remedy = USE_NEWEST_COPY
    yield from _compare_with_store(context, port, remedy)


def _suggest_remedy(context: FindingContext, port: _Port, *, is_confirmed: bool) -> str:
    """Return the hint for a certificate that has to be replaced.

    Certificates of the store only help if the cluster trusts a CA of the store.
    """
    is_peer = port.role is Role.PEER
    is_store_ca = context.expected.is_signed_by_store(port.presented, port.role)
    evidence = set()
    chains = [(probe.peer if is_peer else probe).certificates for probe in context.state.probes]
    if any(context.expected.is_signed_by_store(chain, port.role) for chain in chains):
        evidence.add(Evidence.SAME_CA)
    is_better = not is_store_ca or (port.presented[:1] != port.stored[:1] and not port.is_newer)
    # A stored certificate that expires soon is not worth installing.
    find_faults = context.expected.find_certificate_faults
    if port.stored and is_better and not find_faults(port.stored, port.leaf, context.at + SOON):
        evidence.add(Evidence.GOOD_PAIR)
    if is_confirmed:
        evidence.add(Evidence.IN_PLACE)
    elif not is_store_ca and Evidence.SAME_CA in evidence:
        return IDENTIFY_MACHINE
    renewal = _suggest_renewal(context, port)
    renew = give_advice(Advice.RENEW, evidence, renewal=renewal, otherwise=CHECK_STORE)
    if is_store_ca and port.stored:
        return give_advice(Advice.BRING, evidence, otherwise=renew)
    return give_advice(Advice.PLACE, evidence, otherwise=renew)


def _suggest_renewal(context: FindingContext, port: _Port) -> str:
    if hint := suggest_importing_ca(context.expected, port.role, context.at):
        return hint
    if is_member_imported(context.expected.cluster.spec, port.probe.name):
        return IMPORT_CERTIFICATE
    return "reissue the certificate: imagegen certs renew SPEC"


def _compare_with_store(context: FindingContext, port: _Port, remedy: str) -> Iterator[Finding]:
    """Report a certificate that differs from the member's certificate in the store."""
    certificate, stored = port.presented[0], port.stored
    if not stored or certificate == stored[0]:
        return
    owners = context.expected.list_key_owners(port.presented)
    if port.probe.name in owners:
        message = f"is not the one in the store: {_describe_differences(certificate, stored[0])}"
        yield warning(port.kind, port.where, message, remedy)
    elif owners:
        hint = f"Check whether {owners[0]}, or a machine built from its seed, has this address"
        yield error(port.kind, port.where, f"uses the key of {owners[0]}", hint)
    else:
        yield warning(port.kind, port.where, "uses a key that is not in the store", remedy)


def _describe_differences(presented: x509.Certificate, stored: x509.Certificate) -> str:
    """Return the fields in which two certificates differ."""
    actual, expected = _describe_fields(presented), _describe_fields(stored)
    differences = (
        f"{name} {actual[name]} instead of {expected[name]}"
        for name in actual
        if actual[name] != expected[name]
    )
    return "; ".join(differences) or "its extensions or signature differ"


def _describe_fields(certificate: x509.Certificate) -> dict[str, str]:
    return {
        "serial number": f"{certificate.serial_number:x}",
        "expiry": format_timestamp(certificate.not_valid_after_utc),
        "issuer": certificate.issuer.rfc4514_string(),
        "names and addresses": ", ".join(sorted(map(str, get_sans(certificate)))),
    }
