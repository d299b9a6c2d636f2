"""A difference between a member and its spec or store, with the command that removes it."""

from collections.abc import Collection, Mapping
from enum import StrEnum

from imagegen.base.values import frozen
from imagegen.documents.contents import Sources
from imagegen.operations.drift.reports import MemberState
from imagegen.specification.outcomes import Outcome
from imagegen.store.received import Received
from imagegen.store.store import Store

APPLY = Outcome.APPLY.remedy
REMOVE_UNKNOWN = f"{APPLY} --remove-unknown"
CATCH_UP = "use the newest copy of the store. If it is lost: imagegen store catch-up SPEC --ssh"


class DifferenceKind(StrEnum):
    """What differs. `imagegen schema diff-members` describes each kind."""

    OLD_STORE = "old-store"
    CLUSTER = "cluster"
    SETTING = "setting"
    UNKNOWN_SETTING = "unknown-setting"
    ARGUMENTS = "arguments"
    VERSION = "version"
    SERVICE = "service"
    RESTART = "restart"
    CA = "ca"
    UNKNOWN_CA = "unknown-ca"
    CRL = "crl"
    CERTIFICATE = "certificate"
    KEY = "key"
    FILE = "file"
    UNWANTED_FILE = "unwanted-file"
    PERMISSIONS = "permissions"
    REJECTED = "rejected"
    MOUNT = "mount"
    SSH_KEY = "ssh-key"
    USER = "user"
    CLIENT = "client"


@frozen
class Difference:
    """One difference, without secrets."""

    member: str
    kind: DifferenceKind
    #: A setting, a path or a unit.
    subject: str
    what: str
    #: A command, or an instruction if no command of imagegen can do it.
    remedy: str
    #: Whether the member has this file, but with another content.
    has_other_content: bool = False

    def to_json(self) -> dict[str, str]:
        """Return the difference as ``diff --ssh --json`` prints it."""
        names = ("member", "kind", "subject", "what", "remedy")
        return {name: str(getattr(self, name)) for name in names}


@frozen
class MemberPair:
    """What one member should have, and what it has."""

    sources: Sources
    #: The variables that the spec and the templates give it.
    settings: Mapping[str, str]
    state: MemberState
    #: What imagegen has given it over time, and the store with the earlier certificates.
    received: Received
    store: Store
    #: The reports of all members that were asked.
    all_states: Collection[MemberState] = ()

    def differ(self, kind: DifferenceKind, subject: str, what: str, remedy: str) -> Difference:
        """Create a difference of this member."""
        name = self.sources.member.name
        remedy = remedy.replace(" NAME", f" {name}")
        return Difference(member=name, kind=kind, subject=subject, what=what, remedy=remedy)
