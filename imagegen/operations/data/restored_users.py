"""Keep a restore from bringing back the snapshot's users, grants and passwords.

Before the restore, the running cluster shows which users have gone, and whether the store has the
present passwords. The store keeps that evidence until the restored cluster has the spec's users.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from imagegen.base.problems import ImagegenError, Problem
from imagegen.client import messages
from imagegen.client.client import PATIENCE, Caller, MemberClient
from imagegen.health.authentication_check import APPLY_USERS
from imagegen.health.kinds import Kind
from imagegen.operations.authentication import ROOT, EtcdUser, accepts_any, apply_authentication
from imagegen.operations.data.running_clusters import RunningCluster
from imagegen.pki.model import DEFAULT_CLIENT, Role
from imagegen.pki.pem import get_common_name
from imagegen.rollout.runner import Rollout
from imagegen.session.session import Session
from imagegen.store.runs import UserStep


def plan_user_step(
    session: Session,
    caller: Caller,
    replaced: Sequence[RunningCluster],
    snapshot_users: Collection[str],
) -> UserStep:
    """Ask the cluster that a restore replaces. If it does not answer, the store alone decides."""
    step, present = UserStep(), None
    for data in (cluster.data for cluster in replaced):
        if data and data.has_quorum:
            with (
                suppress(ImagegenError),
                replace(caller, timeout=PATIENCE).connect(data.url) as etcd,
            ):
                present = etcd.call(messages.USER_LIST, messages.EmptyMessage()).names
                if data.has_authentication:
                    step = _try_passwords(session, etcd, present)
                break
    deleted = {*_list_ended_users(session, present)}
    # A cluster whose own step is due still has a snapshot's users. The earlier evidence is better.
    earlier = session.runs.users or UserStep()
    rejected = {*step.rejected} - {*earlier.accepted} | {*earlier.rejected}
    if present is None:
        rejected.update(earlier.left_passwords)
    return UserStep(
        deleted_users=tuple(sorted((deleted | {*earlier.deleted_users}) & {*snapshot_users})),
        accepted=tuple(sorted({*step.accepted, *earlier.accepted} - rejected)),
        rejected=tuple(sorted(rejected)),
    )


def _try_passwords(session: Session, etcd: MemberClient, present: Collection[str]) -> UserStep:
    """Return whose passwords etcd accepts. An earlier one only shows an interrupted rotation."""
    accepted, rejected = [], []
    for name, password in session.stored.pki.passwords.items():
        user = EtcdUser(name=name)
        if name not in present:
            continue
        if accepts_any(etcd, user, [password]):
            accepted.append(name)
        elif not accepts_any(etcd, user, session.store.list_passwords(name) - {password}):
            rejected.append(name)
    return UserStep(accepted=tuple(accepted), rejected=tuple(rejected))


def _list_ended_users(session: Session, present: Collection[str] | None) -> Iterator[str]:
    """Yield the users of former clients that are revoked, or that the running cluster lacks."""
    clients, pki = session.cluster.spec.clients, session.stored.pki
    listed = {DEFAULT_CLIENT, *(client.name for client in clients)}
    kept = {ROOT, *(client.user for client in clients)}
    former, revoked = set[str](), set[str]()
    for role, owner, certificate in session.store.list_issued_certificates():
        if role is not Role.CLIENT:
            continue
        # A certificate without a common name belongs to a user with a password.
        user = get_common_name(certificate) or owner
        (kept if owner in listed else former).add(user)
        if certificate.serial_number in pki.get_revoked_for(Role.CLIENT):
            revoked.add(user)
    valid = session.store.list_valid_clients(pki, session.options.now)
    revoked -= {get_common_name(certificate) or owner for owner, certificate in valid}
    for user in former - kept:
        if user in revoked or (present is not None and user not in present):
            yield user


class UserUpdate:
    """Takes the step for users in a restore over SSH."""

    def __init__(
        self,
        rollout: Rollout,
        say: Callable[[str], object],
        warn: Callable[[Iterable[Problem]], object],
    ) -> None:
        self._rollout, self._say, self._warn = rollout, say, warn

    def take(self) -> Iterable[Problem]:
        """Give etcd the spec's users. Return an error for each password that is left."""
        session = self._rollout.session
        session.reload()
        try:
            apply_authentication(
                session,
                who=self._rollout.who,
                announce=lambda plan: self._warn(plan.problems),
                say=self._say,
            )
        except ImagegenError as error:
            if session.runs.due_users:
                raise
            return error.problems
        return ()

    def describe_failure(self, cause: Problem) -> Problem:
        """Return the error for a step that is still due."""
        hint = f"Run `{APPLY_USERS}`"
        if cause.kind == Kind.OLD_STORE:
            cause = replace(cause, what=f"the store {cause.what}")
            hint = f"Run `imagegen store catch-up SPEC --ssh`, and then `{APPLY_USERS}`"
        return Problem(
            where=self._rollout.session.spec.cluster,
            what=f"etcd may still have the snapshot's users and passwords: {cause.what}",
            hint=hint,
            kind=Kind.USERS_NOT_APPLIED.value,
        )
