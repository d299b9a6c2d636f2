"""Ask a running cluster what its spec and its record need."""

from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.base.values import frozen
from imagegen.client import messages
from imagegen.client.client import PATIENCE, Caller, MemberClient
from imagegen.client.errors import Cause, DeniedError, RefusedError, UnreachableError
from imagegen.client.messages import ListedMember, Status
from imagegen.etcd.versions import Version
from imagegen.health.metrics import parse_metrics
from imagegen.operations.adopt.auto_tls import explain_auto_tls, uses_auto_tls

#: The addresses with which a server listens everywhere. No client can connect to them.
UNSPECIFIED = frozenset({"0.0.0.0", "::"})  # noqa: S104  # compared, not bound
#: What to check if the endpoint does not answer, by the cause.
_HINTS: dict[Cause, str] = {
    Cause.SERVER_CERTIFICATE: "Use --ca to pass the CA that signed the member's server"
    " certificate, and connect to an address that is listed in that certificate",
    Cause.CLIENT_CERTIFICATE: "Use --cert and --key to pass a client certificate that etcd accepts",
    Cause.DISCONNECTED: "Use --cert and --key to pass a client certificate that etcd accepts",
    Cause.NO_TLS: 'If the cluster uses plain HTTP, follow "Plain HTTP" in `imagegen docs adopt`',
    Cause.SILENT: "etcd may have started without a quorum, in which case it does not serve"
    " clients. Start the members that are down, then run this command again",
}


@frozen
class Survey:
    """What a cluster with a quorum has reported about itself."""

    cluster_id: int
    #: In the order of their names.
    members: tuple[ListedMember, ...]
    #: The oldest version that a member runs.
    version: Version
    #: The largest quota of a member in bytes: 0 if unknown, -1 if there is none.
    quota: int
    database_size: int


def survey_cluster(caller: Caller, endpoint: str) -> Survey:
    """Read the member list after a read that needs a quorum, then ask each member."""
    try:
        with replace(caller, timeout=PATIENCE).connect(endpoint) as etcd:
            _check_quorum(etcd, endpoint)
            # Changing members needs the role root, and so does this request.
            etcd.call(messages.USER_LIST, messages.EmptyMessage())
            status, members = etcd.fetch_status(), etcd.list_members().members
    except DeniedError as error:
        hint = "Pass a user with the role root: --user NAME --password-file FILE"
        raise ImagegenError(
            error.problems[0].what, where=endpoint, hint=hint, kind="needs-root-role"
        ) from None
    except UnreachableError as error:
        if error.cause is Cause.SERVER_CERTIFICATE and uses_auto_tls(endpoint, caller):
            raise ProblemsError([explain_auto_tls(endpoint)]) from None
        hint = _HINTS.get(error.cause, "Pass the client URL of a running member")
        raise ImagegenError(error.problems[0].what, where=endpoint, hint=hint) from None
    urls = {endpoint, *filter(None, map(choose_client_url, members))}
    tasks = [partial(_ask_member, caller, url) for url in urls]
    results = caller.clock.run_concurrently(tasks, within=3 * caller.timeout)
    answers = [item for item in results if item and item[0].cluster_id == status.cluster_id]
    statuses, quotas = zip((status, 0), *answers, strict=True)
    return Survey(
        cluster_id=status.cluster_id,
        members=tuple(sorted(members, key=lambda member: member.name)),
        version=min(Version.parse(item.version) for item in statuses),
        quota=min(quotas) if min(quotas) < 0 else max(quotas),
        database_size=max(item.db_size for item in statuses),
    )


def choose_client_url(member: ListedMember) -> str:
    """Return the best of a member's client URLs with TLS; an empty text if it has none."""
    urls = [url for url in member.client_urls if url.startswith("https://")]
    peer_hosts = {urlsplit(url).hostname for url in member.peer_urls}
    local_hosts = {"localhost", "127.0.0.1", "::1", *UNSPECIFIED}

    def rank(url: str) -> tuple[bool, bool]:
        host = urlsplit(url).hostname
        return host not in peer_hosts, host in local_hosts

    return min(urls, key=rank, default="")


def _check_quorum(etcd: MemberClient, endpoint: str) -> None:
    """Raise an error unless the member serves a read that needs a quorum."""
    status, reason = etcd.fetch_status(), "it has no leader"
    if status.is_learner:
        hint = "Wait until it has been promoted, or pass the client URL of a voting member"
        raise ImagegenError(
            "is a learner, which does not serve reads", where=endpoint, hint=hint, kind="learner"
        )
    try:
        if status.leader:
            etcd.read_with_quorum()
            return
    except DeniedError:
        raise
    except (RefusedError, UnreachableError) as error:
        reason = error.problems[0].what
    raise ImagegenError(
        f"does not have a quorum: {reason}",
        where=endpoint,
        hint="Start the members that are down, or pass the client URL of another member."
        " Membership changes require a quorum",
        kind="no-quorum",
    )


def _ask_member(caller: Caller, url: str) -> tuple[Status, int] | None:
    """Return a member's status and quota; None if it does not answer."""
    try:
        with caller.connect(url) as etcd:
            status = etcd.fetch_status()
    except ImagegenError:
        return None
    try:
        metrics = caller.fetch(url, "/metrics").body.decode(errors="replace")
    except ImagegenError:
        return status, 0
    return status, parse_metrics(metrics).quota
