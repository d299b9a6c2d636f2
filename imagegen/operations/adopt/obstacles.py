"""Find what has to change in a running cluster before imagegen can adopt it."""

import re
import shlex
from collections.abc import Iterator, Sequence
from ipaddress import ip_address
from urllib.parse import urlsplit

from imagegen.base.problems import Problem
from imagegen.client.messages import ListedMember
from imagegen.etcd.ids import format_id
from imagegen.etcd.variable_checks import is_loopback
from imagegen.etcd.versions import Version, is_corrupting
from imagegen.operations.adopt.survey import UNSPECIFIED, Survey, choose_client_url

OLDEST_VERSION = Version(3, 4)

ADD_TLS = (
    "First enable TLS on a second pair of ports, and switch the members to the new peer port with "
    "`etcdctl member update`. Advertise the new client URLs only after every client has a "
    "certificate, because clients such as Patroni switch to them automatically. "
    'See "Plain HTTP" in `imagegen docs adopt`'
)
ADD_CA = (
    "Pass the key with {option}. If it is lost, create a new CA, add it to the trusted CA files of "
    "all members and clients, and restart one member at a time. Then pass the new key and a file "
    'with both CAs. See "The CA key is lost" in `imagegen docs adopt`'
)


def explain_plain_http(where: str, url: str) -> Problem:
    """Describe a URL without TLS."""
    return Problem(
        where=where,
        what=f"{url} is plain HTTP, but new members use TLS",
        hint=ADD_TLS,
        kind="plain-http",
    )


def explain_missing_key(option: str) -> Problem:
    """Describe that the key of a CA was not passed with this option."""
    message = "is missing: imagegen needs the CA's key to sign the certificates of new members"
    return Problem(where=option, what=message, hint=ADD_CA.format(option=option))


def find_obstacles(survey: Survey, etcdctl: Sequence[str]) -> Iterator[Problem]:
    """Yield an error for each obstacle. ``etcdctl`` are options that connect to the cluster."""
    names = [member.name for member in survey.members]
    for member in survey.members:
        if not member.client_urls or member.is_learner:
            yield _explain_unfinished(member, etcdctl)
            continue
        yield from _check_urls(member, etcdctl)
        yield from _check_client_url(member)
        # ETCD_INITIAL_CLUSTER of a new member lists the others as NAME=URL,NAME=URL.
        is_unfit = re.search("[,=]", member.name) or not member.name.isprintable()
        if is_unfit or not member.name or names.count(member.name) > 1:
            yield Problem(
                where=format_id(member.member_id),
                what=f"its name {member.name!r} cannot be used in the new members'"
                " ETCD_INITIAL_CLUSTER",
                hint="Restart it with an ETCD_NAME that is unique, and has no comma or `=`",
            )
    if survey.version < OLDEST_VERSION or is_corrupting(survey.version):
        yield Problem(
            where=f"etcd {survey.version}",
            what="is not supported for new members: versions before 3.4 are too old, and 3.5.0 to"
            " 3.5.2 can corrupt data under load",
            hint="First upgrade all members to 3.4.x, or to 3.5.3 or newer",
        )


def _format_command(etcdctl: Sequence[str], verb: str, member: ListedMember, *more: str) -> str:
    return shlex.join(("etcdctl", "member", verb, format_id(member.member_id), *more, *etcdctl))


def _explain_unfinished(member: ListedMember, etcdctl: Sequence[str]) -> Problem:
    """Describe a member whose addition has not finished."""
    remove = _format_command(etcdctl, "remove", member)
    if not member.client_urls:
        return Problem(
            where=f"member {format_id(member.member_id)} at {', '.join(member.peer_urls)}",
            what="was added, but has never started",
            hint=f"Start it, or undo its addition: `{remove}`",
            kind="not-started",
        )
    promote = _format_command(etcdctl, "promote", member)
    return Problem(
        where=member.name,
        what="is a learner, so a membership change is still in progress",
        hint=f"Promote it: `{promote}`. Or undo its addition: `{remove}`",
        kind="learner",
    )


def _check_urls(member: ListedMember, etcdctl: Sequence[str]) -> Iterator[Problem]:
    plain_urls = [url for url in member.peer_urls if not url.startswith("https://")]
    plain_urls += [] if choose_client_url(member) else member.client_urls
    [url, *other_urls] = member.peer_urls
    host, new_url = urlsplit(url).hostname or "", f"https://ADDRESS:{urlsplit(url).port}"
    update = _format_command(etcdctl, "update", member, f"--peer-urls={new_url}")
    if plain_urls:
        yield explain_plain_http(member.name, plain_urls[0])
    elif other_urls:
        keep = _format_command(etcdctl, "update", member, f"--peer-urls={url}")
        hint = f"Keep a single URL that new members can reach. For example, run `{keep}`"
        yield Problem(where=member.name, what="has several peer URLs", hint=hint)
    elif _is_local(host, urlsplit(choose_client_url(member)).hostname or ""):
        yield Problem(
            where=member.name,
            what=f"its peer URL {url} is not reachable from other machines",
            hint=f"Restart it with {new_url} in ETCD_LISTEN_PEER_URLS, and with a peer certificate "
            f"for that address. Then run `{update}`",
        )
    elif not is_address(host):
        yield Problem(
            where=member.name,
            what=f"its peer URL {url} has a host name, but new members use only IP addresses",
            hint="Overwrite the member's peer certificate with one that also lists its IP "
            f"address; etcd does not need a restart. Then run `{update}`. "
            'See "Host names in peer URLs" in '
            "`imagegen docs adopt`",
            kind="peer-host-name",
        )


def _check_client_url(member: ListedMember) -> Iterator[Problem]:
    url, peer_url = choose_client_url(member), member.peer_urls[0]
    host, peer_host = urlsplit(url).hostname or "", urlsplit(peer_url).hostname or ""
    if _is_local(host, peer_host):
        yield Problem(
            where=member.name,
            what=f"its client URL {url} is not reachable from other machines",
            hint="Put the member's routable address in ETCD_ADVERTISE_CLIENT_URLS, then restart"
            " the member",
        )


def _is_local(host: str, other_host: str) -> bool:
    """Tell whether a host works only on the member, although its other URL shows a real network."""
    return host in UNSPECIFIED or bool(is_loopback(host) and not is_loopback(other_host))


def is_address(host: str | None) -> bool:
    """Tell whether the host of a URL is an IP address."""
    try:
        ip_address(host or "")
    except ValueError:
        return False
    return True
