"""List every way in which a client could notice that its cluster has moved.

Each check compares what the old members have shown with what the spec gives new members. It names
the step for the clients, because new members never get weaker TLS settings.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field
from urllib.parse import urlsplit

from cryptography import x509

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster, Member
from imagegen.operations.adopt.client_port import ClientPort
from imagegen.operations.adopt.obstacles import is_address
from imagegen.operations.adopt.survey import UNSPECIFIED, Survey
from imagegen.pki.chain import is_issued_by
from imagegen.pki.pem import get_sans

_SEE_V2 = 'See "The v2 API" in `imagegen docs adopt`'
_SEE_PASSWORDS = 'See "Clients with a password" in `imagegen docs adopt`'


@frozen
class OldService:
    """What clients get from the old members."""

    survey: Survey
    ports: Sequence[ClientPort]
    has_authentication: bool
    #: The variables in one member's configuration; empty if none was passed.
    settings: Mapping[str, str]
    #: The certificate of the operator, followed by its intermediates.
    client_chain: Sequence[x509.Certificate] = field(repr=False)

    def name_members(self, has_property: Callable[[ClientPort], object]) -> str:
        """Return the names of the members whose client port has a property."""
        return ", ".join(port.member.name for port in self.ports if has_property(port))


def find_client_changes(
    old: OldService, new: Cluster, cas: Sequence[x509.Certificate]
) -> Iterator[Problem]:
    """Yield what changes for clients. New members trust ``cas``, and the first one signs."""
    yield from _check_v2_api(old)
    yield from _check_client_certificates(old, cas)
    yield from _check_logins(old)
    yield from _check_server_certificates(old, new, cas[0])
    yield from _check_listeners(old, new)
    yield from _list_unknown(old)


def _check_v2_api(old: OldService) -> Iterator[Problem]:
    names = old.name_members(lambda port: port.serves_v2)
    hint = (
        "Switch all clients to the v3 API, and copy their keys from v2 to v3. Then set"
        f" ETCD_ENABLE_V2=false and restart the members one at a time. {_SEE_V2}"
    )
    if keys := sorted({key for port in old.ports for key in port.v2_keys}):
        message = (
            f"the v2 store still holds keys, such as {keys[0]!r}. New members will not serve them,"
            " and "
        )
        yield Problem(
            where=names, what=f"{message}snapshots do not contain them", hint=hint, kind="v2-keys"
        )
    elif names:
        yield create_warning(names, "new members will not serve the v2 API", hint, kind="v2-api")


def _check_client_certificates(
    old: OldService, cas: Sequence[x509.Certificate]
) -> Iterator[Problem]:
    if names := old.name_members(lambda port: port.accepts_anonymous):
        yield create_warning(
            names,
            "clients can connect without a certificate, but new members will require one",
            "Before you migrate, give a certificate to every client, including health checks and "
            f"Prometheus. {_SEE_PASSWORDS}",
            kind="anonymous-clients",
        )
    elif not any(is_issued_by(item, ca) for item in old.client_chain for ca in cas):
        message = "new members will reject this certificate, because its CA is not in the --ca file"
        hint = "Append the CAs of all clients to the --ca file, and adopt the cluster again"
        yield create_warning("--cert", message, hint)


def _check_logins(old: OldService) -> Iterator[Problem]:
    if not old.has_authentication:
        return
    if names := old.name_members(lambda port: port.serves_gateway):
        yield create_warning(
            names,
            "on new members, the JSON gateway will reject certificates that have a common name."
            " The old members accept such certificates",
            "Before you migrate, give Patroni and other gateway clients a certificate without "
            f"a common name. {_SEE_PASSWORDS}",
            kind="json-gateway",
        )
    yield create_note(
        "clients with a password",
        "new members may reject authentication tokens issued by old members",
        "Patroni and etcd's Go client log in again automatically. Restart any client that does not",
    )


def _check_server_certificates(
    old: OldService, new: Cluster, signer: x509.Certificate
) -> Iterator[Problem]:
    if names := old.name_members(
        lambda port: port.certificate and not is_issued_by(port.certificate, signer)
    ):
        message = "a different CA will sign the server certificates of new members"
        hint = "Before you migrate, make sure that every client trusts all CAs in the --ca file"
        yield create_warning(names, message, hint)
    addresses = {urlsplit(port.member.client_url).hostname for port in old.ports}
    addresses |= {urlsplit(port.member.peer_url).hostname for port in old.ports}
    for port in old.ports:
        successor = new.find_successor(port.member)
        if successor is None:
            message = (
                "uses a different peer port from the other members, so the spec does not list it"
            )
            yield create_warning(port.member.name, message, "Move it to a new address")
        elif port.certificate:
            kept = {*successor.server_names, *map(str, successor.server_addresses)}
            names_before = set(map(str, get_sans(port.certificate)))
            if lost := sorted(names_before - kept - addresses - UNSPECIFIED):
                message = (
                    "its server certificate has SANs that cannot be carried over to the spec:"
                    f" {', '.join(map(repr, lost))}"
                )
                yield create_warning(
                    port.member.name,
                    message,
                    "If any clients use these SANs, point them at another host name or address",
                )


def _check_listeners(old: OldService, new: Cluster) -> Iterator[Problem]:
    """Warn of each advertised or configured client URL that a new member will not serve."""
    urls = {member.name: list(member.client_urls) for member in old.survey.members}
    configured = old.settings.get("ETCD_LISTEN_CLIENT_URLS", "").replace(",", " ").split()
    urls[_find_configured_member(old, configured)] += configured
    for port in old.ports:
        successor, name = new.find_successor(port.member), port.member.name
        for url in dict.fromkeys(urls[name]):
            if successor and not _serves(successor, url):
                hint = f"Before you migrate, point its clients at {successor.client_url}"
                yield create_warning(
                    name,
                    f"its replacement will not listen on {url!r}",
                    hint,
                    kind="other-client-url",
                )


def _find_configured_member(old: OldService, listen_urls: Sequence[str]) -> str:
    """Return the name of the member whose configuration was passed, or else the first name."""
    members = [port.member for port in old.ports]
    by_name = (member for member in members if member.name == old.settings.get("ETCD_NAME"))
    by_url = (member for member in members if member.client_url in listen_urls)
    return (next(by_name, None) or next(by_url, members[0])).name


def _serves(member: Member, url: str) -> bool:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        return False
    if (parts.scheme, port) != ("https", member.client_port):
        return False
    own_hosts = {urlsplit(item).hostname for item in member.listen_client_urls}
    return member.listens_everywhere or host in own_hosts or not is_address(host)


def _list_unknown(old: OldService) -> Iterator[Problem]:
    questions: dict[str, Callable[[ClientPort], object]] = {
        "which host names are in this member's server certificate": lambda port: port.certificate,
        "whether clients need a certificate": lambda port: port.accepts_anonymous,
        "which clients the JSON gateway serves": lambda port: port.serves_gateway,
        "whether the v2 API is served": lambda port: port.serves_v2,
    }
    for port in old.ports:
        if unanswered := [text for text, read in questions.items() if read(port) is None]:
            hint = "Compare its configuration with that of the other members"
            message = f"imagegen cannot tell {', or '.join(unanswered)}"
            yield create_warning(port.member.name, message, hint)
    if not old.settings:
        yield create_warning(
            "--config",
            "was not passed, so imagegen cannot detect extra listeners or settings such as"
            " compaction and timeouts. New members will use etcd's defaults, so auto-compaction"
            " will be off",
            "Pass a member's configuration with --config, or add its settings to the spec",
        )
    yield create_note(
        "clients",
        "imagegen cannot check that --ca includes every client's CA. It also cannot tell which"
        " proxies, DNS records and firewall rules the clients depend on",
        "The --ca file must contain every CA in the members' ETCD_TRUSTED_CA_FILE",
    )
