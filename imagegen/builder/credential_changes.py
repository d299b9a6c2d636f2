"""Warn if new certificates would cut off the members, the clients or imagegen itself."""

from collections.abc import Iterator

from imagegen.base.problems import Problem, create_warning
from imagegen.on_member.common.hazards import ALLOWED_NAME, WOULD_REJECT
from imagegen.pki.model import Credential, Pki
from imagegen.pki.pem import San, get_common_name, get_sans
from imagegen.session.session import Session
from imagegen.store.received import Item
from imagegen.store.store import parse_stored_certificate


def warn_of_credential_changes(session: Session, new: Pki) -> Iterator[Problem]:
    """Compare the PKI that a command is about to save with the one that is in use."""
    old = session.stored.pki
    yield from _warn_of_other_peer_name(session, new)
    yield from _warn_of_lost_names(old, new)
    yield from _warn_of_other_user(session, old, new)


def _warn_of_other_peer_name(session: Session, new: Pki) -> Iterator[Problem]:
    """Compare with the members' setting, because the store may already have the other name."""
    accepted = {
        received.settings.get(ALLOWED_NAME, Item()).value
        for member in session.stored.record.current_members.values()
        if (received := session.received.find(member.member_id))
    }
    if (
        new.peer_common_name
        and len(accepted) == 1
        and accepted.isdisjoint({"", new.peer_common_name})
    ):
        [name] = accepted
        yield create_warning(
            "pki",
            f"the members accept only the common name {name!r} from each other, so they would"
            f" reject certificates with {new.peer_common_name!r}",
            f"Undo the edit of `pki`, or put certificates with the common name {name!r} into"
            " `pki.imports`. See `imagegen docs authorities change-what-members-check`",
            kind=WOULD_REJECT,
        )


def _warn_of_lost_names(old: Pki, new: Pki) -> Iterator[Problem]:
    kept = {san for member in new.members.values() for san in _list_sans(member.server)}
    lost = {
        name: [san for san in _list_sans(old.members[name].server) if san not in kept]
        for name in new.members
        if name in old.members
    }
    if names := dict.fromkeys(str(san) for sans in lost.values() for san in sans):
        yield create_warning(
            ", ".join(name for name in lost if lost[name]),
            f"the new certificates lack {', '.join(names)}, so clients that use such a name or"
            " address will fail at their next connection",
            "Until all clients have their new endpoints, keep the old names in `dns_names`, and the"
            " old addresses in `extra_addresses`. An imported certificate must have them itself",
            kind="lost-names",
        )


def _warn_of_other_user(session: Session, old: Pki, new: Pki) -> Iterator[Problem]:
    """Warn if etcd would not know imagegen's own client, which alone can create users."""
    spec = session.spec
    if not (spec.authentication and old.client and new.client):
        return
    before, after = _read_name(old.client), _read_name(new.client)
    roots = {"root", before, *(client.user for client in spec.clients if client.is_root)}
    if before and after not in roots:
        yield create_warning(
            "pki.imports.client",
            f"imagegen will connect as user {after!r} instead of {before!r}. If authentication is"
            " enabled, etcd denies its requests unless that user has the role root",
            "In that case undo the edit, and run `imagegen certs renew SPEC`. Then follow"
            " `imagegen docs authorities change-imagegens-own-client`",
            kind="other-user",
        )


def _list_sans(credential: Credential) -> list[San]:
    leaves = parse_stored_certificate(credential.certificate_pem)
    return [san for leaf in leaves for san in get_sans(leaf)]


def _read_name(credential: Credential) -> str:
    return "".join(map(get_common_name, parse_stored_certificate(credential.certificate_pem)))
