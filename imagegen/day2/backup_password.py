"""Warn before a member gets another password for the backups than the members have had."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from imagegen.base.problems import Problem, create_warning
from imagegen.day2.drift.difference import Difference
from imagegen.documents import guest
from imagegen.output.session import Session
from imagegen.store.received import Received


def warn_of_new_password(
    session: Session, received: Iterable[Received], repairs: Iterable[Difference]
) -> Iterator[Problem]:
    """Warn if `imagegen apply` replaces the password on running members."""
    names = _list_members_with_other_password(session, received)
    names |= {
        item.member
        for item in repairs
        if item.subject == guest.BACKUP_PASSWORD and item.what.startswith("differs")
    }
    if names:
        yield _warn(f"replaces another password on {', '.join(sorted(names))}. Their backups")


def warn_of_password_in_seed(session: Session) -> Iterator[Problem]:
    """Warn if a new member's seed gets another password than the present members have."""
    members = session.stored.record.current_members.values()
    received = filter(None, (session.received.find(member.member_id) for member in members))
    if names := _list_members_with_other_password(session, received):
        owners = ", ".join(sorted(names))
        yield _warn(f"may differ from the password on {owners}. The new member's backups")


def _list_members_with_other_password(session: Session, received: Iterable[Received]) -> set[str]:
    if not (password := session.loaded.backup_secrets.get("password_file")):
        return set()
    path = guest.BACKUP_PASSWORD
    return {member.name for member in received if member.may_have_other(path, password.encode())}


def _warn(finding: str) -> Problem:
    return create_warning(
        "backup.password_file",
        f"{finding} fail unless the repository accepts the new one",
        "Keep the old password, which opens the existing backups: members have it in"
        f" {guest.BACKUP_PASSWORD}. If you did not mean to change it, get the old file back first",
        kind="backup-password",
    )
