"""Plan and save what an old copy of the store takes over from its members. No member changes."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import timedelta

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.documents.contents import Sources
from imagegen.documents.member_files import list_member_files
from imagegen.health.findings.trust import CHECK_STORE
from imagegen.health.old_store import list_known_serials
from imagegen.health.probe import MemberProbe
from imagegen.operations.catch_up import keys, trust
from imagegen.operations.catch_up.ids import take_over_ids
from imagegen.operations.certs.renew import RenewalRequest, renew_authorities
from imagegen.operations.drift.comparison import compare_member, create_pair
from imagegen.operations.drift.difference import Difference, DifferenceKind
from imagegen.operations.drift.reports import MemberReports, MemberState
from imagegen.pki.issue import create_token_key, issue_pki
from imagegen.pki.model import Pki, RenewedLeaves, Role
from imagegen.rollout.plan import check_basis
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session
from imagegen.store.earlier import list_all_authorities
from imagegen.store.identity import determine_identity
from imagegen.store.migration import describe_unknown
from imagegen.store.received import Certainty, Delivery, Received
from imagegen.store.record import ClusterRecord
from imagegen.store.stamps import StampHistory
from imagegen.store.store import StoreContents

States = Mapping[str, MemberState]
#: The differences that come from the spec, which may be as old as the store.
_FROM_SPEC = (
    *(DifferenceKind.SETTING, DifferenceKind.UNKNOWN_SETTING, DifferenceKind.VERSION),
    *(DifferenceKind.FILE, DifferenceKind.UNWANTED_FILE),
)


@frozen
class CatchUpPlan(ResultWithProblems):
    """The new state of the store. Its problems say what cannot be recovered."""

    basis: StoreContents = field(repr=False)
    record: ClusterRecord
    pki: Pki = field(repr=False)
    stamps: StampHistory
    received: Mapping[int, Received]
    #: A line for each thing that the store takes over, and for each that it signs or creates.
    taken: tuple[str, ...]
    signed: tuple[str, ...]
    #: What the members have that the spec does not ask for.
    differences: tuple[Difference, ...]

    def commit(self, session: Session) -> None:
        """Save the plan. Forget unfinished runs, which the other copy may have replaced."""
        check_basis(session, self.basis, self.stamps)
        restore = session.runs.restore
        session.commit(
            record=self.record,
            pki=self.pki,
            stamps=self.stamps,
            received=self.received,
            runs=replace(session.runs, runs=(restore,) if restore else ()),
        )


def plan_catch_up(
    session: Session, reports: MemberReports, probes: Sequence[MemberProbe]
) -> CatchUpPlan:
    """Return what the store would take over from the members that its CAs verify."""
    stored, store = session.stored, session.store
    options = replace(session.options, now=session.options.now.replace(microsecond=0))
    expected = session.expected
    states = _select_verified(expected, reports)
    record, taken = take_over_ids(expected, states, probes, options.now)
    identity = determine_identity(session.spec, record, now=options.now)
    cluster = Cluster(
        spec=session.spec, identity=identity, backup_secrets=session.loaded.backup_secrets
    )

    imported, authorities = session.loaded.imported, list_all_authorities(store, stored.pki)
    pki = imported.add_keys(stored.pki) if imported else stored.pki
    known_serials = list_known_serials(store, session.stamps)
    leaves = list(dict.fromkeys(keys.find_foreign_leaves(cluster, states, known_serials)))
    found = {name: state.stamp.id for name, state in states.items()}
    foreign = [(leaf.role, leaf.owner, leaf.chain[0]) for leaf in leaves]
    stamps = session.stamps.take_over(found, foreign)
    certificates = store.list_issued_certificates() + stamps.list_certificates()

    # An expired CA cannot sign CRLs. Revocations come before a rotation, which signs for old keys.
    pki, renewed = trust.take_over_renewed_authorities(cluster, pki, states, options)
    pki, signed = renew_authorities(session.loaded, pki, RenewalRequest(), options, timedelta())
    pki, revoked = trust.take_over_revocations(cluster, pki, states, options, authorities)
    pki, siblings = trust.revoke_siblings(cluster, pki, states, options, certificates)
    pki, steps = trust.take_over_rotation(cluster, pki, states, options)
    taken += (*renewed, *revoked, *siblings, *steps)
    taken += (
        f"the stamp of {name}, from {state.stamp.describe()}"
        for name, state in states.items()
        if session.stamps.lacks(name, state.stamp.id)
    )
    taken += (
        f"the certificate of {leaf.owner} with serial {leaf.chain[0].serial_number:x}"
        for leaf in leaves
    )
    if taken:
        pki, replaced = _replace_keys(session, cluster, pki, states, leaves)
        signed += replaced
    received = {
        member.member_id: _describe_received(session, cluster, member.name, states.get(member.name))
        for member in cluster.members
    }
    return CatchUpPlan(
        basis=stored,
        record=record,
        pki=pki,
        stamps=stamps,
        received=received,
        taken=tuple(taken),
        signed=tuple(signed),
        differences=tuple(_compare(session, cluster, pki, states, received) if taken else ()),
        problems=(
            *session.problems,
            *_warn_of_unused_members(reports, states),
            *trust.find_lost_authorities(cluster, pki, states, authorities),
            *(_list_losses(session, leaves) if taken else ()),
        ),
    )


def _select_verified(expected: ExpectedCluster, reports: MemberReports) -> dict[str, MemberState]:
    """Return the members whose certificates for both ports were signed by the store's CAs."""
    paths = expected.cluster.credential_paths
    verified = {
        name: state
        for name, state in reports.states.items()
        if expected.is_signed_by_store(state.read_certificates(paths.server), Role.SERVER)
        and expected.is_signed_by_store(state.read_certificates(paths.peer), Role.PEER)
    }
    if verified:
        return verified
    if not reports.states:
        raise_errors(dict.fromkeys(reports.failures.values()))
    raise ImagegenError(
        "no member has certificates that this store's CAs have signed, so nothing was taken over",
        where=str(expected.store_path),
        hint=CHECK_STORE,
        kind="wrong-store",
    )


def _replace_keys(
    session: Session, cluster: Cluster, pki: Pki, states: States, leaves: Sequence[keys.ForeignLeaf]
) -> tuple[Pki, list[str]]:
    """Return the PKI without any key that was revoked or replaced, or that may have been."""
    replaced = {
        (role, m.name) for m in cluster.members if m.name not in states for role in pki.roles
    }
    for leaf in leaves:
        credential = keys.find_credential(pki, leaf)
        if credential and leaf.has_key_of(credential):
            pki = keys.take_over_leaf(pki, leaf, credential)
        else:
            replaced.add((leaf.role, leaf.owner))
    issued = issue_pki(
        cluster,
        stored=pki,
        imported=session.loaded.imported,
        now=session.options.now,
        renewal=RenewedLeaves(leaves=frozenset(replaced), new_keys=True),
        passphrase=session.options.passphrase,
    )
    if not keys.is_token_key_replaced(cluster, session.store, states):
        return issued.pki, list(issued.notes)
    return replace(issued.pki, token_key=create_token_key()), [
        *issued.notes,
        "a new key for tokens",
    ]


def _describe_received(
    session: Session, cluster: Cluster, name: str, state: MemberState | None
) -> Received:
    """Return a member's entry with the secrets that it has now, so that a renewal sends others."""
    before = session.stored.record.built_members.get(name)
    entry = session.received.find(before.member_id) if before else None
    entry = entry or describe_unknown(session.store, session.spec, session.stored, name)
    if state is None:
        return entry
    secrets = (file.path for file in list_member_files(cluster) if file.is_secret)
    delivery = Delivery(
        settings={setting: state.settings.get(setting, "") for setting in entry.settings},
        files={path: state.get_digest(path) for path in secrets},
    )
    return entry.add(delivery, Certainty.CONFIRMED)


def _compare(
    session: Session, cluster: Cluster, pki: Pki, states: States, received: Mapping[int, Received]
) -> Iterator[Difference]:
    for member in (member for member in cluster.members if member.name in states):
        sources = Sources(cluster=cluster, member=member, pki=pki, templates=session.templates)
        pair = create_pair(sources, states[member.name], received[member.member_id], session.store)
        yield from (item for item in compare_member(pair) if item.kind in _FROM_SPEC)


def _warn_of_unused_members(reports: MemberReports, verified: States) -> Iterator[Problem]:
    for name, failure in reports.failures.items():
        hint = "If this member returns, run this command again"
        yield create_warning(name, f"could not be asked: {failure.what}", hint, kind="unchecked")
    for name in sorted(reports.states.keys() - verified.keys()):
        message = "was left out, because this store's CAs have not signed its certificates"
        hint = "Find out which machine has this address. Power it off before you replace the member"
        yield create_warning(name, message, hint, kind="unverified")


def _list_losses(session: Session, leaves: Sequence[keys.ForeignLeaf]) -> Iterator[Problem]:
    lost = "the certificates that it issued to clients, and revocations that it did not deliver"
    if session.spec.authentication:
        lost = f"the passwords that it changed, {lost}"
    yield create_warning(
        "the newer copy",
        f"these parts cannot be recovered, because the members do not have them: {lost}",
        "Those clients continue to work. To revoke one, pass its certificate to `imagegen certs"
        " revoke SPEC --certificate FILE`",
        kind="lost-clients",
    )
    imported = session.loaded.imported.members if session.loaded.imported else {}
    for name in sorted({leaf.owner for leaf in leaves} & imported.keys()):
        message = "has other certificates than those in pki.imports, so imagegen cannot renew them"
        hint = "Put its present certificates and keys into pki.imports before you build a seed"
        yield create_warning(name, message, hint, kind="lost-keys")
