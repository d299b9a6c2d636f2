"""Decide whether a new cluster may replace the one in the store, and what remains of that."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, count
from os.path import lexists

from imagegen.base.ownership import explain_access_errors
from imagegen.base.problems import ImagegenError, Problem, create_note, create_warning
from imagegen.cluster.cluster import Cluster
from imagegen.output.artifacts import NEEDS_FORCE
from imagegen.output.session import Session
from imagegen.output.store_guard import find_renamed_cluster, has_build
from imagegen.pki.model import Pki
from imagegen.pki.passphrase import Passphrase, get_known
from imagegen.pki.pem import choose_passphrase, is_encrypted, parse_private_key
from imagegen.store.record import ClusterRecord
from imagegen.store.store import parse_stored_certificate


def find_abandoned(session: Session) -> ClusterRecord | None:
    """Return the cluster that an empty one would replace, if it is known to have data."""
    options = session.options
    if not options.new_cluster or options.start:
        return None
    if not session.existing:
        return find_renamed_cluster(session.loaded, session.store, options.now)
    return None if session.is_draft else session.existing.record


def check_replacement(session: Session) -> list[Problem]:
    """Refuse to replace a cluster that has run without consent. With consent, return a warning."""
    if not (old := find_abandoned(session)):
        return []
    evidence = "has run" if old.has_run else "was restored from a snapshot"
    name, message = old.cluster, f"{evidence}, and a new cluster starts without its data"
    hint = "If you need that data, keep the old disks, and see `imagegen docs recovery`"
    if not session.options.force:
        hint += ". To replace the cluster anyway, pass --force, or force=True in Python"
        raise ImagegenError(message, where=name, hint=hint, kind=NEEDS_FORCE)
    return [create_warning(name, message, hint)]


def needs_new_authorities(session: Session, cluster: Cluster, pki: Pki) -> bool:
    """Tell whether a draft starts over, and cannot use the CAs in its store."""
    if not (session.options.new_cluster and session.is_draft) or pki.revoked:
        return False
    can_sign = session.loaded.imported or all(ca.can_sign for ca in pki.authorities)
    signers = (
        ca for item in pki.authorities for ca in parse_stored_certificate(item.certificate_pem)
    )
    is_valid = all(ca.not_valid_after_utc > session.options.now for ca in signers)
    return not (can_sign and is_valid and pki.has_one_ca == cluster.one_credential)


def keep_passphrase(session: Session, old: Pki) -> Passphrase:
    """Return the passphrase for new CAs. If the old CAs have one, require it."""
    passphrase = session.options.passphrase
    keys = [ca.key_pem for ca in old.authorities if ca.key_pem and is_encrypted(ca.key_pem)]
    if not keys or session.loaded.imported:  # the store does not get the keys of imported CAs
        return passphrase
    try:
        parse_private_key(keys[0], passphrase)
    except ValueError as error:
        raise ImagegenError(
            f"{error}, and the new CAs need the same passphrase",
            where=str(session.store.path),
            hint="Pass the passphrase with --ca-passphrase-file FILE or IMAGEGEN_CA_PASSPHRASE",
        ) from None
    return choose_passphrase(get_known(passphrase), keys)


def note_kept_authorities(session: Session, pki: Pki) -> Iterator[Problem]:
    """Report that the clients of the old cluster can also use the new one."""
    options, stored = session.options, session.existing
    if not (stored and options.new_cluster) or options.start:
        return
    if stored.pki.ca.certificate_pem == pki.ca.certificate_pem:
        yield create_note(
            session.spec.cluster,
            "the new cluster keeps the CAs and keys, so the old clients' files still give access",
            "For new keys, see `imagegen docs getting-started start-over`",
        )


def move_orphaned_output(session: Session) -> list[Problem]:
    """Move an output aside if its store is gone, because it may have the last copy of the keys."""
    directory = session.directory
    if session.existing or not (session.options.new_cluster and has_build(directory)):
        return []
    endings = chain([".old"], (f".old-{number}" for number in count(2)))
    paths = (directory.with_name(directory.name + ending) for ending in endings)
    aside = next(path for path in paths if not lexists(path))
    verb = "would move"
    if not session.options.dry_run:
        verb = "moved"
        with explain_access_errors(directory, "cannot move", "move it away, then build again"):
            directory.rename(aside)
    message = f"{verb} the old output to {aside}, because its store is missing"
    hint = (
        "It may have the last copy of the old cluster's keys. Delete it when that cluster is gone"
    )
    return [create_warning(str(directory), message, hint)]
