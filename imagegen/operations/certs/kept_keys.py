"""Warn about private keys that a renewal leaves in place, although they should be replaced."""

from collections.abc import Collection, Iterator
from contextlib import suppress

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.cluster import Member
from imagegen.documents.member_files import FileKind, render_member_files
from imagegen.pki.issue import KEPT_KEYS
from imagegen.pki.model import DEFAULT_CLIENT, Credential, ImportedPki, Pki
from imagegen.pki.pem import get_key_algorithm, parse_private_key
from imagegen.rollout.member_update import list_outdated_keys
from imagegen.session.session import Session
from imagegen.store.received import Item, compute_digest


def warn_of_imported_keys(session: Session, pki: Pki, names: Collection[str]) -> Iterator[Problem]:
    """Name the keys that --new-keys does not replace for these members and clients."""
    imported, stored = session.loaded.imported or ImportedPki(), session.stored.pki
    kept = [
        member.name
        for member in session.cluster.members
        if member.name in names and member.name in imported.members
        if FileKind.KEY not in list_outdated_keys(session, member, pki)
    ]
    own, new = stored.client, imported.client
    if DEFAULT_CLIENT in names and own and new and own.key_pem == new.key_pem:
        kept.append(DEFAULT_CLIENT)
    if kept:
        yield create_warning(
            ", ".join(kept),
            "--new-keys does not replace these private keys, because they come from `pki.imports`",
            "Create new keys, get certificates for them from your CA, and replace the files that"
            " `pki.imports` names. Then run `imagegen certs renew SPEC --ssh`",
            kind=KEPT_KEYS,
        )


def warn_of_unpublished_keys(session: Session, pki: Pki) -> Iterator[Problem]:
    """Name the members and clients that need another key, which a web server cannot bring."""
    imported, algorithm = session.loaded.imported or ImportedPki(), session.spec.pki.algorithm
    signed = [m for m in session.cluster.members if m.name in pki.members.keys() - imported.members]
    names = [m.name for m in signed if _has_other_algorithm(pki.members[m.name].peer, algorithm)]
    names += [
        client.name
        for client in session.cluster.spec.clients
        if _has_other_algorithm(pki.clients.get(client.name), algorithm)
    ]
    hint = "Run `imagegen certs renew SPEC --ssh`"
    if names:
        message = f"--publish keeps the private keys, although `pki.algorithm` is now {algorithm}"
        yield create_warning(", ".join(names), message, hint, kind=KEPT_KEYS)
    if names := [m.name for m in session.cluster.members if _lacks_key(session, m, pki)]:
        message = "cannot use the published certificates without the new private keys in the store"
        yield create_warning(", ".join(names), message, hint, kind=KEPT_KEYS)


def _has_other_algorithm(credential: Credential | None, algorithm: str) -> bool:
    if credential:
        with suppress(ValueError):  # the renewal reports a damaged key
            key = parse_private_key(credential.key_pem)
            return get_key_algorithm(key.public_key()) != algorithm
    return False


def _lacks_key(session: Session, member: Member, pki: Pki) -> bool:
    """Tell whether no script or seed was written that gives a member its present keys."""
    received, sources = session.get_received(member), session.get_sources(member, pki)
    return any(
        received.files.get(key.path, Item()).value not in ("", compute_digest(key.data))
        for key in render_member_files(sources, lambda file: file.kind is FileKind.KEY)
    )
