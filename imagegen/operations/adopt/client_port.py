"""Ask the client port of an old member which clients it serves."""

from collections.abc import Sequence
from dataclasses import field, replace
from functools import partial
from http import HTTPStatus

from cryptography import x509

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.client.errors import HttpStatusError
from imagegen.client.handshake import decode_certificates
from imagegen.cluster.identity import MemberAdopted
from imagegen.health.revocation_check import accepts_certificate
from imagegen.pki.model import Role


@frozen
class ClientPort:
    """What the client port of an old member has shown. None means that it did not answer."""

    member: MemberAdopted
    certificate: x509.Certificate | None = field(default=None, repr=False)
    accepts_anonymous: bool | None = None
    #: Whether its JSON gateway serves a client whose certificate has a common name.
    serves_gateway: bool | None = None
    serves_v2: bool | None = None
    #: The keys and directories at the root of the v2 API.
    v2_keys: tuple[str, ...] = ()


def ask_client_ports(caller: Caller, members: Sequence[MemberAdopted]) -> list[ClientPort]:
    """Ask all members concurrently. The caller's certificate must have a common name."""
    tasks = [partial(_ask_port, caller, member) for member in members]
    ports = caller.clock.run_concurrently(tasks, within=10 * caller.timeout)
    return [port or ClientPort(member=member) for port, member in zip(ports, members, strict=True)]


def _ask_port(caller: Caller, member: MemberAdopted) -> ClientPort | None:
    url = member.client_url
    try:
        with caller.connect(url) as etcd:
            certificate = next(iter(decode_certificates(etcd.certificate)), None)
    except ImagegenError:
        return None
    serves_v2, v2_keys = _ask_v2_api(caller, url)
    return ClientPort(
        member=member,
        certificate=certificate,
        accepts_anonymous=_accepts_anonymous(caller, url),
        serves_gateway=_serves_gateway(caller, url),
        serves_v2=serves_v2,
        v2_keys=v2_keys,
    )


def _accepts_anonymous(caller: Caller, url: str) -> bool | None:
    try:
        return accepts_certificate(replace(caller, sends_certificate=False), url, Role.SERVER)
    except ImagegenError:
        return None


def _serves_gateway(caller: Caller, url: str) -> bool | None:
    """Send a GET, which the gateway rejects for its method only after it has accepted the client.

    etcd answers 400 to a common name that it does not accept, and 404 without a gateway.
    """
    try:
        caller.fetch(url, "/v3/maintenance/status")
    except HttpStatusError as error:
        return error.status not in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND)
    except ImagegenError:
        return None
    return True


def _ask_v2_api(caller: Caller, url: str) -> tuple[bool | None, tuple[str, ...]]:
    """Return whether the v2 API is served, and its keys if they can be read."""
    try:
        nodes = caller.fetch(url, "/v2/keys").parsed_json["node"].get("nodes", ())
        return True, tuple(sorted(str(node["key"]) for node in nodes))
    except HttpStatusError as error:
        return error.status != HTTPStatus.NOT_FOUND, ()
    except ImagegenError, AttributeError, KeyError, TypeError:
        return None, ()
