"""How a running member gets each of its files. `specification.outcomes` has the spec's settings."""

from imagegen.documents import guest
from imagegen.documents.member_files import FileKind, MemberFile, Requires
from imagegen.specification.outcomes import Outcome

#: The files whose outcome does not follow from their kind.
_BY_PATH = {
    guest.SEED_DROPIN: Outcome.APPLY,
    guest.PURGE_GUARD: Outcome.APPLY,
    guest.ETCD_DROPIN: Outcome.NEW_MACHINES,
    guest.ETCD_UNIT: Outcome.NEW_MACHINES,
}


def find_file_outcome(file: MemberFile) -> Outcome:
    """Return what brings a new version of a file to a running member."""
    if file.path in _BY_PATH:
        return _BY_PATH[file.path]
    if file.requires is Requires.NEW_MACHINE:
        return Outcome.NEW_MACHINES
    return Outcome.RENEW if file.kind in (FileKind.CERTIFICATE, FileKind.KEY) else Outcome.APPLY
