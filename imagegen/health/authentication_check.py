"""Check that etcd enforces the spec's `authentication`. Only `status` asks, so no repair stops."""

from collections.abc import Container, Iterator
from contextlib import suppress

from imagegen.base.problems import ImagegenError, Problem
from imagegen.client import messages
from imagegen.client.client import Caller
from imagegen.client.errors import DeniedError
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.kinds import Kind
from imagegen.pki.pem import get_common_name
from imagegen.pki.user_names import BYPASS, RENAME_USER
from imagegen.session.expected import ExpectedCluster
from imagegen.store.runs import UserStep, read_runs

APPLY_USERS = "imagegen auth apply SPEC --ssh"
_HINT = "Run `imagegen auth apply SPEC`"


def read_user_step(expected: ExpectedCluster) -> UserStep | None:
    """Return what is left of a restore's step for users. Another finding names a damaged file."""
    if expected.cluster.spec.authentication:
        with suppress(ImagegenError):
            return read_runs(expected.store_path, expected.record).users
    return None


def find_restored_users(expected: ExpectedCluster) -> Iterator[Finding]:
    """Report that etcd may have the users or the passwords of a restored snapshot."""
    if not (step := read_user_step(expected)):
        return
    if not step.is_done:
        message = "etcd may have the snapshot's users, grants and passwords since the restore"
        hint = f"Run `{APPLY_USERS}` once the restored cluster has a quorum"
        yield error(Kind.USERS_NOT_APPLIED, expected.cluster.name, message, hint)
    for name in step.left_passwords:
        yield Finding.from_problem(report_left_password(name), kind=Kind.RESTORED_PASSWORD)


def report_left_password(user: str) -> Problem:
    """Return the error for a user that a restore has not given the store's password."""
    return Problem(
        where=f"user {user}",
        what="does not have this store's password since the restore. Either password may be"
        " stolen: another copy of the store may have replaced it, and a store forgets old ones",
        hint="Give the client a new password with `imagegen auth rotate SPEC NAME`. If this store"
        " has the newest one, run `imagegen auth apply SPEC --reset-passwords` instead",
        kind=Kind.RESTORED_PASSWORD.value,
    )


def find_missing_authentication(context: FindingContext, caller: Caller) -> Iterator[Finding]:
    """Report that authentication is off or can be bypassed, or that clients have no user yet."""
    spec, empty = context.expected.cluster.spec, messages.EmptyMessage()
    if not (spec.authentication and context.state.serving):
        return
    try:
        with caller.connect(context.state.choose_member_url()) as etcd:
            is_enabled = etcd.call(messages.AUTH_STATUS, empty).enabled
            users = etcd.call(messages.USER_LIST, empty).names if is_enabled else ()
    except DeniedError:
        return  # only authentication denies a request
    except ImagegenError as failure:
        message = f"cannot ask whether authentication is on: {failure.problems[0].what}"
        yield warning(Kind.AUTHENTICATION_OFF, spec.cluster, message, "Run this command again")
        return
    if not is_enabled:
        message = "the spec has `authentication`, but etcd gives every certificate full access"
        yield error(Kind.AUTHENTICATION_OFF, spec.cluster, message, _HINT)
    elif missing := [client.name for client in spec.clients if client.user not in users]:
        message = f"etcd has no user for {', '.join(missing)} yet, and denies their requests"
        yield warning(Kind.MISSING_USERS, spec.cluster, message, _HINT)
    yield from _find_members_that_are_users(context, users)


def _find_members_that_are_users(
    context: FindingContext, users: Container[str]
) -> Iterator[Finding]:
    members: dict[str, list[str]] = {}
    for probe in context.state.own_probes:
        if probe.certificates and (name := get_common_name(probe.certificates[0])) in users:
            members.setdefault(name, []).append(probe.name)
    for name, own in members.items():
        message = f"the server certificate has the name of etcd's user {name}, so {BYPASS}"
        hint = f"Give that user another name, and delete this one: {RENAME_USER}"
        yield error(Kind.MEMBER_IS_USER, ", ".join(own), message, hint)
