"""Decide which programs get a client in a build: see :mod:`imagegen.store.program_clients`."""

from imagegen.builder.start_over import starts_over
from imagegen.documents import guest
from imagegen.session.session import Session
from imagegen.specification.model import Client, Spec
from imagegen.store.last_build import LastBuild, SeedSummary
from imagegen.store.program_clients import (
    CLIENT_NAMES,
    PROMETHEUS_CLIENT,
    add_clients,
    is_in_use,
    list_unlisted_clients,
)


def complete_spec(session: Session) -> Spec:
    """Return the spec with the programs' clients that the store has, or that this build signs."""
    unlisted = list_unlisted_clients(session.spec, session.served)
    return add_clients(session.spec, (item for item in unlisted if _gets_own_key(session, item)))


def _gets_own_key(session: Session, client: Client) -> bool:
    stored, imported = session.existing, session.loaded.imported
    imported_ca = imported.ca if imported else None
    if not stored or starts_over(session):
        return not imported_ca or imported_ca.can_sign
    if is_in_use(client, stored.pki, session.last_build):
        return True
    can_sign = stored.pki.ca.can_sign or bool(imported_ca and imported_ca.can_sign)
    is_build = not session.options.for_running_cluster
    return can_sign and is_build and not _may_have_files(client, session.last_build)


def _may_have_files(client: Client, last: LastBuild) -> bool:
    """Tell whether an earlier build may have given a program imagegen's own key."""
    if not last.members:
        return True
    if client.name == PROMETHEUS_CLIENT:
        return any(_may_be_monitored(member.seed) for member in last.members.values())
    return any(CLIENT_NAMES[software] == client.name for software in last.served)


def _may_be_monitored(seed: SeedSummary | None) -> bool:
    if seed is None or guest.CONFIG not in seed.files:  # unknown or plain
        return True
    return guest.BACKUP_CONFIG in seed.files or guest.RENEWAL_CONFIG in seed.files
