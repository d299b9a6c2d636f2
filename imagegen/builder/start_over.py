"""Decide whether a new cluster may replace the one in the store, and what remains of that."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, count
from os.path import lexists

from imagegen.base.ownership import explain_access_errors
from imagegen.base.problems import ImagegenError, Problem, create_note, create_warning
from imagegen.cluster.cluster import Cluster
from imagegen.pki.issue import IssuedPki, issue_pki
from imagegen.pki.model import CertificateAuthority, ImportedPki, Pki
from imagegen.pki.passphrase import Passphrase, get_known
from imagegen.pki.pem import choose_passphrase, is_encrypted, parse_private_key
from imagegen.pki.trust import is_same_ca
from imagegen.session.artifacts import NEEDS_FORCE
from imagegen.session.session import Session
from imagegen.session.store_guard import find_renamed_cluster, has_build
from imagegen.store.record import ClusterRecord
from imagegen.store.store import parse_stored_certificate


def find_abandoned(session: Session) -> ClusterRecord | None:
    """Return the cluster that an empty one would replace, if it is known to have data."""
    if not starts_over(session):
        return None
    if not session.existing:
        return find_renamed_cluster(session.loaded, session.store, session.options.now)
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


def starts_over(session: Session) -> bool:
    """Tell whether an empty cluster replaces the store's. It must not share any key with that."""
    options = session.options
    return options.new_cluster and not options.start


def issue_new_pki(session: Session, cluster: Cluster, old: Pki) -> IssuedPki:
    """Return new CAs, keys and passwords. Imported CAs stay, with their revocations."""
    imported = session.loaded.imported or ImportedPki()
    peer_ca = imported.ca if cluster.one_credential else imported.peer_ca
    keeps_ca, keeps_peer_ca = _is_same(imported.ca, old.ca), _is_same(peer_ca, old.peer_ca)
    kept = Pki(ca=old.ca, peer_ca=old.peer_ca, members={})
    if keeps_ca:
        kept = replace(kept, crl_pem=old.crl_pem, probe=old.probe)
    if keeps_peer_ca:
        kept = replace(kept, peer_crl_pem=old.peer_crl_pem, peer_probe=old.peer_probe)
    has_same_layout = old.has_one_ca == cluster.one_credential
    is_needed = kept.revoked or (has_same_layout and (keeps_ca or keeps_peer_ca))
    passphrase = session.options.passphrase
    if not (imported.ca and peer_ca):
        passphrase = _keep_passphrase(session, old)
    return issue_pki(
        cluster,
        stored=kept if is_needed else None,
        imported=imported,
        now=session.options.now,
        reissue=True,
        passphrase=passphrase,
        replaces_cas=True,
    )


def _is_same(imported: CertificateAuthority | None, stored: CertificateAuthority) -> bool:
    return imported is not None and any(
        is_same_ca(new, old)
        for new in parse_stored_certificate(imported.certificate_pem)
        for old in parse_stored_certificate(stored.certificate_pem)
    )


def _keep_passphrase(session: Session, old: Pki) -> Passphrase:
    """Return the passphrase for new CAs. If the old CAs have one, require it."""
    passphrase = session.options.passphrase
    keys = [ca.key_pem for ca in old.authorities if ca.key_pem and is_encrypted(ca.key_pem)]
    if not keys:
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
    stored = session.existing
    if stored and starts_over(session) and _is_same(pki.ca, stored.pki.ca):
        yield create_note(
            session.spec.cluster,
            "the new cluster keeps your imported CA, so the old clients' files still give access",
            "Revoke each of them: imagegen certs revoke SPEC --certificate FILE",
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
