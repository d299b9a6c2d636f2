"""Compare who may use etcd with the spec: its users, and its former clients and members."""

from collections.abc import Container, Iterator

from imagegen.base.problems import ImagegenError, Problem
from imagegen.base.values import frozen
from imagegen.client.client import CallerFactory
from imagegen.health.cluster_state import ClusterState
from imagegen.health.probe import probe_members
from imagegen.operations.authentication import plan_authentication
from imagegen.operations.certs.revoke import can_revoke
from imagegen.operations.drift.difference import Difference, DifferenceKind
from imagegen.pki.model import DEFAULT_CLIENT
from imagegen.pki.pem import get_common_name
from imagegen.session.session import Session
from imagegen.specification.outcomes import Outcome
from imagegen.store.former_certificates import list_former_certificates
from imagegen.store.program_clients import PROMETHEUS_CLIENT, has_monitoring


@frozen
class AccessComparison:
    """The differences of the whole cluster. Their repairs follow those of the members."""

    differences: tuple[Difference, ...] = ()
    #: Why etcd's users are unknown.
    failure: Problem | None = None


def compare_access(session: Session, who: CallerFactory, *, may_wait: bool) -> AccessComparison:
    """Find former clients and members. With `authentication`, also compare etcd's users."""
    spec = session.cluster.spec
    if not spec.authentication:
        return AccessComparison(differences=tuple(_find_former_access(session, None)))
    try:
        if not may_wait:
            _check_settled(session, who)
        plan = plan_authentication(session, who)
    except ImagegenError as error:
        cause = error.problems[0]
        what = f"etcd's users were not compared: {cause.what}"
        failure = Problem(where=cause.where, what=what, hint=cause.hint, kind="users-not-compared")
        return AccessComparison(failure=failure)
    users = (
        Difference(
            member=spec.cluster,
            kind=DifferenceKind.USER,
            subject="authentication",
            what=f"lacks a change: {change.description}",
            remedy=Outcome.AUTH.remedy,
        )
        for change in plan.changes
    )
    clients = _find_former_access(session, plan.present_users if plan.is_enabled else None)
    return AccessComparison(differences=(*users, *clients))


def _check_settled(session: Session, who: CallerFactory) -> None:
    probes = probe_members(session.expected, who=who)
    if not ClusterState(cluster_id=session.stored.record.cluster_id, probes=probes).is_settled:
        hint = "Once the cluster is healthy, run: imagegen diff SPEC --ssh"
        message = "the members do not agree on a leader yet"
        raise ImagegenError(message, where=session.spec.cluster, hint=hint)


def _find_former_access(session: Session, users: Container[str] | None) -> Iterator[Difference]:
    """Yield the former clients and members that etcd still accepts."""
    yield from _find_former_clients(session, users)
    former = list_former_certificates(session.store, session.stored, session.options.now)
    # The build's note names the others, which no command of this store can lock out.
    names = {
        item.owner
        for item in former
        if not item.is_shared and (users is None or get_common_name(item.certificate) in users)
    }
    for name in sorted(names) if can_revoke(session) else ():
        yield Difference(
            member=session.spec.cluster,
            kind=DifferenceKind.CLIENT,
            subject=f"member {name}",
            what="has left the cluster, but its certificate still gives access",
            remedy=f"imagegen certs revoke SPEC --member {name} --ssh",
        )


def _find_former_clients(session: Session, users: Container[str] | None) -> Iterator[Difference]:
    """Yield the clients that etcd still accepts. Without ``users``, a certificate is enough."""
    spec = session.cluster.spec
    listed = {DEFAULT_CLIENT, *(client.name for client in spec.clients)}
    valid = session.store.list_valid_clients(session.stored.pki, session.options.now)
    # A certificate without a common name belongs to a user with a password.
    former = {
        name
        for name, certificate in valid
        if name not in listed and (users is None or (get_common_name(certificate) or name) in users)
    }
    for name in sorted(former):
        what, keep = "has left the spec", "put it back into `clients`"
        if name == PROMETHEUS_CLIENT and not has_monitoring(spec):  # the spec may never have had it
            what = "is not built without `renewal`, `backup` or `first_boot: plain`"
            keep = f"add `{{name: {name}}}` to `clients` if Prometheus uses it"
        yield Difference(
            member=spec.cluster,
            kind=DifferenceKind.CLIENT,
            subject=f"client {name}",
            what=f"{what}, but still has access",
            remedy=f"{keep}, or revoke it: imagegen certs revoke SPEC --client {name} --ssh",
        )
