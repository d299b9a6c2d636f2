"""Find the evidence that another copy of the store has changed the cluster since this one.

The members' stamps show every change, but only over SSH. Their ports show a restore, a renewal, and
the revocation of a client.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial

from imagegen.base.problems import Problem, create_note
from imagegen.live.client import Caller, create_caller
from imagegen.live.cluster_state import ClusterState
from imagegen.live.errors import UnreachableError
from imagegen.live.expected import ExpectedCluster
from imagegen.live.machine_check import MemberStamp
from imagegen.live.revocation_check import accepts_certificate
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import DEFAULT_CLIENT, Role
from imagegen.store.former_members import list_cluster_ids
from imagegen.store.stamps import StampHistory
from imagegen.store.store import Store, parse_stored_certificate

KIND = "old-store"
USE_NEWEST_COPY = (
    "Use the newest copy of the store, such as after `git pull`. If that copy is lost, run"
    " `imagegen store catch-up SPEC --ssh`"
)
#: With these settings, etcd also rejects clients that are not in imagegen's CRL.
_OWN_RULES = ("ETCD_CLIENT_CRL_FILE", "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME")


def _report(expected: ExpectedCluster, evidence: str) -> Problem:
    where, message = str(expected.store_path), f"is out of date: {evidence}"
    return Problem(where=where, what=message, hint=USE_NEWEST_COPY, kind=KIND)


def find_unknown_stamps(
    expected: ExpectedCluster, history: StampHistory, stamps: Mapping[str, MemberStamp]
) -> Iterator[Problem]:
    """Yield a problem for each change on the members that the history lacks."""
    names = defaultdict(list)
    for name, stamp in stamps.items():
        if history.lacks(name, stamp.id):
            names[stamp.id, stamp.command].append(name)
    for members in names.values():
        change = stamps[members[0]].describe()
        evidence = f"it lacks the last change of {', '.join(members)}, which came from {change}"
        yield _report(expected, evidence)


def find_unknown_cluster(expected: ExpectedCluster, view: ClusterState) -> Iterator[Problem]:
    """Yield a problem if most members serve a cluster that has only the keys of this store."""
    for cluster_id, probes in view.group_by_cluster().items():
        serving = [
            probe.name
            for probe in probes
            if probe.status and expected.is_signed_by_store(probe.certificates, Role.SERVER)
        ]
        is_majority = 2 * len(serving) > len(expected.record.current_members)
        if not (is_majority and view.is_foreign(probes[0])):
            continue
        if cluster_id not in list_cluster_ids(expected.history):
            evidence = (
                f"{', '.join(serving)} run cluster {cluster_id} with its certificates, but it does"
                " not know that cluster. The store is probably older than a restore; otherwise the"
                " members' data is from an earlier bootstrap"
            )
            yield replace(_report(expected, evidence), kind="unknown-cluster")


def list_known_serials(store: Store, history: StampHistory) -> set[int]:
    """Return the serial numbers of the certificates that a store has signed or has taken over."""
    issued = {certificate.serial_number for _, _, certificate in store.list_issued_certificates()}
    return issued | {*history.foreign_serials}


def find_newer_certificates(expected: ExpectedCluster, view: ClusterState) -> Iterator[Problem]:
    """Yield a problem if members present certificates that another copy of the store has signed."""
    known = list_known_serials(expected.history, expected.stamps)
    names = [
        probe.name
        for probe in view.probes
        if probe.member
        and any(
            expected.is_signed_by_store(chain, role) and chain[0].serial_number not in known
            for role, chain in (
                (Role.SERVER, probe.certificates),
                (Role.PEER, probe.peer.certificates),
            )
        )
    ]
    if names and not expected.cluster.spec.pki.imports:  # others sign with an imported CA too
        yield _report(expected, f"it lacks the certificates of {', '.join(names)}")


def find_revoked_clients(
    expected: ExpectedCluster, view: ClusterState, caller: Caller, now: datetime
) -> Iterator[Problem]:
    """Yield a problem if a member rejects a client whose certificate is valid in this store."""
    probe = next((probe for probe in view.own_probes if probe.member), None)
    if probe is None or any(map(expected.cluster.spec.etcd.settings.get, _OWN_RULES)):
        return
    names = _list_valid_clients(expected, now)

    def is_rejected(name: str) -> bool:
        own = create_caller(expected.store_path, client=name)
        client = replace(caller, certificate=own.certificate, key=own.key, login=None)
        with suppress(UnreachableError):  # ask twice, because a lost connection looks the same
            return not any(
                accepts_certificate(client, probe.client_url, Role.SERVER) for _ in range(2)
            )
        return False

    tasks = [partial(is_rejected, name) for name in names]
    results = caller.clock.run_concurrently(tasks, within=5 * caller.timeout)
    for name, result in zip(names, results, strict=True):
        if result:
            evidence = f"{probe.name} rejects client {name}, but this store has not revoked it"
            yield _report(expected, evidence)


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
            if is_current and has_same_ca and certificate.serial_number not in pki.revoked:
                names.append(leaf.owner)
    return names


def find_newer_changes(
    expected: ExpectedCluster,
    history: StampHistory,
    stamps: Mapping[str, MemberStamp],
    view: ClusterState,
    caller: Caller,
    now: datetime,
) -> list[Problem]:
    """Return the best evidence of changes that the store lacks."""
    changes = list(find_unknown_stamps(expected, history, stamps))
    changes = changes or list(find_newer_certificates(expected, view))
    renewal = expected.cluster.spec.renewal
    # Members that fetch their CRLs get them without a stamp.
    has_proof = any(stamp.id for stamp in stamps.values()) and not (renewal and renewal.url)
    if changes or has_proof:
        return changes
    return list(find_revoked_clients(expected, view, caller, now))


def note_unchecked_store(expected: ExpectedCluster, caller: Caller) -> Problem:
    """Return the note for a check that has not read any stamp."""
    reason, hint = "that needs SSH", "To check it, add --ssh"
    if caller.run_on_members:
        reason = "no member's stamp could be read over SSH"
        hint = "To see the reason, run `imagegen diff SPEC --ssh`"
    message = f"imagegen could not check that this is the newest copy: {reason}"
    return create_note(str(expected.store_path), message, hint, kind="store-unchecked")
