"""Find the evidence that another copy of the store has changed the cluster since this one.

The members' stamps show every change, but only over SSH. Their ports show a restore, a renewal, and
the revocation of a client. Each command collects the traces that it can see, and
:func:`judge_store` decides for all of them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from datetime import datetime
from functools import partial

from cryptography import x509

from imagegen.base.problems import Problem, create_note, raise_errors
from imagegen.base.values import frozen
from imagegen.client.client import Caller, create_caller
from imagegen.client.errors import UnreachableError
from imagegen.etcd.destructive_advice import RESCUE, REUSE_MACHINE
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts, MemberStamp, check_machines
from imagegen.health.probe import MemberProbe
from imagegen.health.revocation_check import accepts_certificate
from imagegen.pki.chain import Chain
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import DEFAULT_CLIENT, Pki, Role
from imagegen.pki.pem import parse_certificates
from imagegen.pki.revocations import read_signed_revocations
from imagegen.session.expected import ExpectedCluster
from imagegen.store.former_members import (
    find_generation,
    find_replaced_generation,
    list_cluster_ids,
)
from imagegen.store.record import ClusterRecord
from imagegen.store.stamps import StampHistory
from imagegen.store.store import Store, parse_stored_certificate

USE_NEWEST_COPY = (
    "Get the newest copy of the store, for example with `git pull`. If that copy is lost, run"
    " `imagegen store catch-up SPEC --ssh`"
)
#: With these settings, etcd also rejects clients that are not in imagegen's CRL.
_OWN_RULES = ("ETCD_CLIENT_CRL_FILE", "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME")


def _report(expected: ExpectedCluster, evidence: str) -> Problem:
    where, message = str(expected.store_path), f"is out of date: {evidence}"
    return Problem(where=where, what=message, hint=USE_NEWEST_COPY, kind=Kind.OLD_STORE.value)


@frozen
class Traces:
    """What earlier changes have left on one member, as far as a command has seen it."""

    stamp: MemberStamp = field(default_factory=MemberStamp)
    #: The certificates of its client port and its peer port.
    certificates: Mapping[Role, Chain] = field(default_factory=dict)
    crls: Sequence[x509.CertificateRevocationList] = ()
    #: The clients that it rejects, although their certificates are valid in the store.
    rejected_clients: Sequence[str] = ()


def judge_store(
    expected: ExpectedCluster, history: StampHistory, traces: Mapping[str, Traces]
) -> list[Problem]:
    """Return the best evidence that the store lacks a change of these members, if there is any."""
    evidence = (
        list(_find_unknown_stamps(history, traces))
        or list(_find_unknown_certificates(expected, history, traces))
        or list(_find_unknown_revocations(expected, traces))
    )
    return [_report(expected, text) for text in evidence]


def refuse_old_store(
    expected: ExpectedCluster,
    history: StampHistory,
    state: ClusterState,
    caller: Caller,
    now: datetime,
) -> MachineFacts:
    """Raise an error if the store is older than the cluster. Return what SSH has shown."""
    raise_errors(find_unknown_cluster(expected, state))
    machines = check_machines(expected.cluster, state, caller)
    traces = collect_traces(expected, machines, state, caller, now)
    signs = judge_store(expected, history, traces)
    if not machines.stamps:
        manual = "Without SSH, see `imagegen docs store the-newest-copy-is-lost`"
        signs = [replace(sign, hint=f"{sign.hint}. {manual}") for sign in signs]
    raise_errors(signs)
    return machines


def collect_traces(
    expected: ExpectedCluster,
    machines: MachineFacts,
    state: ClusterState,
    caller: Caller,
    now: datetime,
) -> dict[str, Traces]:
    """Return what the members' ports and stamps show.

    Machines of other clusters do not count, and neither do clones of other members.
    """
    traces = {
        probe.name: Traces(
            stamp=machines.stamps.get(probe.name, MemberStamp()),
            certificates={Role.SERVER: probe.certificates, Role.PEER: probe.peer.certificates},
        )
        for probe in state.probes
        if probe.member and not state.is_foreign(probe)
        if probe.status
        or machines.settings.get(probe.name, {}).get("ETCD_NAME") in (None, probe.name)
    }
    spec = expected.cluster.spec
    # Members that fetch their CRLs get them without a stamp.
    fetches_crls = spec.renewal and spec.renewal.url
    has_proof = any(member.stamp.id for member in traces.values()) and not fetches_crls
    probe = next((probe for probe in state.own_probes if probe.member), None)
    if probe and not has_proof and not any(map(spec.etcd.settings.get, _OWN_RULES)):
        rejected = _list_rejected_clients(expected, probe.client_url, caller, now)
        traces[probe.name] = replace(traces[probe.name], rejected_clients=rejected)
    return traces


def _find_unknown_stamps(history: StampHistory, traces: Mapping[str, Traces]) -> Iterator[str]:
    names = defaultdict(list)
    for name, member in traces.items():
        if history.lacks(name, member.stamp.id):
            names[member.stamp.id, member.stamp.command].append(name)
    for members in names.values():
        change = traces[members[0]].stamp.describe()
        yield f"it lacks the last change of {', '.join(members)}, which came from {change}"


def find_unknown_cluster(expected: ExpectedCluster, state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if most members serve a cluster that has only the keys of this store."""
    for cluster_id, probes in state.group_by_cluster().items():
        serving = [
            probe.name
            for probe in probes
            if probe.status and expected.is_signed_by_store(probe.certificates, Role.SERVER)
        ]
        is_majority = 2 * len(serving) > len(expected.record.current_members)
        if not (is_majority and state.is_foreign(probes[0])):
            continue
        if cluster_id not in list_cluster_ids(expected.history):
            evidence = (
                f"{', '.join(serving)} run cluster {cluster_id} with its certificates, but it does"
                " not know that cluster. The store is probably older than a restore; otherwise the"
                " members' data is from an earlier bootstrap"
            )
            yield replace(_report(expected, evidence), kind=Kind.UNKNOWN_CLUSTER.value)


def find_abandoned_cluster(
    expected: ExpectedCluster, probes: Iterable[MemberProbe]
) -> Iterator[Problem]:
    """Yield a problem if the store has started over, but only its earlier cluster is running."""
    record, answering = expected.record, [probe for probe in probes if probe.status]
    ids = {probe.cluster_id for probe in answering}
    if record.had_quorum or len(ids) != 1 or record.cluster_id in ids:
        return
    if earlier := find_generation(expected.history, ids.pop()):
        yield _report_abandoned(record, [probe.name for probe in answering], *earlier)


def find_members_with_replaced_cas(
    expected: ExpectedCluster, probes: Iterable[MemberProbe]
) -> Iterator[Problem]:
    """Yield a problem for machines of an earlier cluster whose CAs a start over has replaced.

    Such a machine rejects imagegen's certificate, so only its own certificate identifies it.
    """
    names, records = defaultdict(list), {}
    for probe in probes:
        chain = probe.certificates
        if probe.status or not chain or expected.is_signed_by_store(chain, Role.SERVER):
            continue
        if earlier := find_replaced_generation(expected.history, expected.record, chain[0]):
            number, old = earlier
            records[number] = old
            names[number].append(probe.name)
    for number, old in records.items():
        yield _report_abandoned(expected.record, names[number], number, old)


def _report_abandoned(
    record: ClusterRecord, names: Sequence[str], generation: int, old: ClusterRecord
) -> Problem:
    return Problem(
        where=", ".join(names),
        what=f"etcd runs as cluster {format_id(old.cluster_id)}, which this store described"
        " before it started over",
        hint=suggest_leaving_old_cluster(record, generation),
        kind=Kind.ABANDONED_CLUSTER.value,
    )


def suggest_leaving_old_cluster(record: ClusterRecord, generation: int, name: str = "NAME") -> str:
    """Return the hint for a machine of the cluster that another generation of the store has."""
    hint = (
        "The new cluster does not get the old one's latest writes. If you need them, stop etcd, and"
        f" run `{RESCUE.format(name=name)}`. Then boot the new seed on a new machine, or"
        f" {REUSE_MACHINE}."
    )
    if not record.had_quorum:
        hint += (
            f" To keep the old cluster instead, run `imagegen store use {generation} SPEC` with its"
            " earlier spec. If you have already moved data aside, see `imagegen docs seeds"
            " return-to-data-that-was-moved-aside`."
        )
    return hint


def list_known_serials(store: Store, history: StampHistory) -> set[int]:
    """Return the serial numbers of the certificates that a store has signed or has taken over."""
    issued = {certificate.serial_number for _, _, certificate in store.list_issued_certificates()}
    return issued | {*history.foreign_serials}


def _find_unknown_certificates(
    expected: ExpectedCluster, history: StampHistory, traces: Mapping[str, Traces]
) -> Iterator[str]:
    if expected.cluster.spec.pki.imports:  # others sign with an imported CA too
        return
    known_serials = list_known_serials(expected.history, history)
    names = [
        name
        for name, member in traces.items()
        if any(
            expected.is_signed_by_store(chain, role) and chain[0].serial_number not in known_serials
            for role, chain in member.certificates.items()
        )
    ]
    if names:
        yield f"it lacks the certificates of {', '.join(names)}"


def _find_unknown_revocations(
    expected: ExpectedCluster, traces: Mapping[str, Traces]
) -> Iterator[str]:
    for name, member in traces.items():
        if list_unknown_serials(expected.stored.pki, member):
            yield f"it lacks revocations that {name} has"
        for client in member.rejected_clients:
            yield f"{name} rejects client {client}, but this store has not revoked it"


def list_unknown_serials(pki: Pki, member: Traces) -> list[int]:
    """Return the serial numbers that another copy of the store has revoked on a member."""
    cas = [ca for item in pki.authorities for ca in parse_certificates(item.certificate_pem)]
    return sorted(read_signed_revocations(member.crls, cas).keys() - pki.revoked.keys())


def _list_rejected_clients(
    expected: ExpectedCluster, url: str, caller: Caller, now: datetime
) -> list[str]:
    """Return the clients that a member rejects, although they are valid in this store."""
    names = _list_valid_clients(expected, now)

    def is_rejected(name: str) -> bool:
        own = create_caller(expected.store_path, client=name)
        client = replace(caller, certificate=own.certificate, key=own.key, login=None)
        with suppress(UnreachableError):  # ask twice, because a lost connection looks the same
            return not any(accepts_certificate(client, url, Role.SERVER) for _ in range(2))
        return False

    tasks = [partial(is_rejected, name) for name in names]
    results = caller.clock.run_concurrently(tasks, within=5 * caller.timeout)
    return [name for name, result in zip(names, results, strict=True) if result]


def _list_valid_clients(expected: ExpectedCluster, now: datetime) -> list[str]:
    """Return the clients that a member must accept, if it accepts imagegen's own certificate."""
    pki, names = expected.stored.pki, []
    own = parse_stored_certificate(pki.client_credentials[DEFAULT_CLIENT].certificate_pem)
    for leaf in plan_client_leaves(expected.cluster)[1:]:
        credential = pki.clients.get(leaf.owner)
        for certificate in parse_stored_certificate(
            credential.certificate_pem if credential else ""
        ):
            is_current = certificate.not_valid_before_utc < now < certificate.not_valid_after_utc
            has_same_ca = any(certificate.issuer == other.issuer for other in own)
            is_revoked = certificate.serial_number in pki.get_revoked_for(Role.CLIENT)
            if is_current and has_same_ca and not is_revoked:
                names.append(leaf.owner)
    return names


def note_unchecked_store(expected: ExpectedCluster, caller: Caller) -> Problem:
    """Return the note for a check that has not read any stamp."""
    reason, hint = "that needs SSH", "To check it, add --ssh"
    if caller.run_on_members:
        reason = "no member's stamp could be read over SSH"
        hint = "To see the reason, run `imagegen diff SPEC --ssh`"
    message = f"imagegen could not check that this is the newest copy: {reason}"
    return create_note(str(expected.store_path), message, hint, kind=Kind.STORE_UNCHECKED.value)
