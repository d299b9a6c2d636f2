"""Warn before a member gets another secret for the backups than the members have had.

These files are not in the store, so imagegen cannot tell whether the local one is the newer one.
"""

from collections.abc import Iterator, Sequence

from imagegen.base.problems import Problem, create_warning
from imagegen.documents.backup_files import SECRETS
from imagegen.operations.drift.difference import Difference
from imagegen.session.session import Session
from imagegen.store.received import Received


def warn_of_new_secrets(
    session: Session, received: Sequence[Received], repairs: Sequence[Difference]
) -> Iterator[Problem]:
    """Warn about each secret that `imagegen apply` replaces on running members."""
    for setting, path in SECRETS.items():
        names = _list_members_with_other(session, setting, received)
        names |= {
            item.member for item in repairs if item.subject == path and item.has_other_content
        }
        if names:
            finding = f"replaces a different file on {', '.join(sorted(names))}"
            yield _warn(session, setting, finding)


def warn_of_secrets_in_seed(session: Session) -> Iterator[Problem]:
    """Warn about each secret in a new member's seed that the present members may not have."""
    members = session.stored.record.current_members.values()
    received = list(filter(None, (session.received.find(member.member_id) for member in members)))
    for setting in SECRETS:
        if names := _list_members_with_other(session, setting, received):
            owners = ", ".join(sorted(names))
            finding = f"goes into the new seed, but may differ from the file on {owners}"
            yield _warn(session, setting, finding)


def _list_members_with_other(
    session: Session, setting: str, received: Sequence[Received]
) -> set[str]:
    if not (content := session.loaded.backup_secrets.get(setting)):
        return set()
    path = SECRETS[setting]
    return {member.name for member in received if member.may_have_other(path, content.encode())}


def _warn(session: Session, setting: str, finding: str) -> Problem:
    file = getattr(session.spec.backup, setting)
    hint = (
        f"Your {file} may be the outdated one, such as after a change from another machine. Unless"
        f" you have changed it yourself, first get it from a member's {SECRETS[setting]}"
    )
    kind = "backup-secret"
    if setting == "password_file":
        hint += ". Otherwise keep the old password, which opens the existing backups"
        kind = "backup-password"
    message = f"{file} {finding}. Backups fail unless the repository accepts it"
    return create_warning(f"backup.{setting}", message, hint, kind=kind)
