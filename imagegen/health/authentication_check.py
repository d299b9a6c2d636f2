"""Check that etcd enforces the spec's `authentication`. Only `status` asks, so no repair stops."""

from collections.abc import Iterator

from imagegen.base.problems import ImagegenError
from imagegen.client import messages
from imagegen.client.client import Caller
from imagegen.client.errors import DeniedError
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import check_machines

#: Seconds from the start of etcd until first boot has enabled authentication, on a slow machine.
FIRST_BOOT_SECONDS = 60
_HINT = "Run `imagegen auth apply SPEC`"


def find_missing_authentication(context: FindingContext, caller: Caller) -> Iterator[Finding]:
    """Report that authentication is off, or that clients have no user yet."""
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


def will_be_enabled(context: FindingContext, caller: Caller, *, may_guess: bool) -> bool:
    """Tell whether a first boot that enables authentication is unfinished.

    Only SSH shows that. Without it, ``may_guess`` counts the first seconds of a new cluster.
    """
    cluster, record = context.expected.cluster, context.expected.record
    if cluster.spec.is_plain or record.restored_snapshot or record.is_adopted:
        return False
    if results := check_machines(cluster, context.state, caller).first_boots:
        founders = results.keys() - record.joined_members.keys()
        return any(results[name].state in ("waiting", "starting") for name in founders)
    uptimes = (probe.metrics.uptime for probe in context.state.own_probes)
    is_young = any(uptime is not None and uptime < FIRST_BOOT_SECONDS for uptime in uptimes)
    return may_guess and is_young and not record.has_run
