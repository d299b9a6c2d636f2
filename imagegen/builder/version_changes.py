"""Tell the changes that come from a spec from those that a new version of imagegen brings."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen._version import __version__
from imagegen.base.problems import Problem, create_note
from imagegen.builder.changes import (
    BOOTCMD,
    RUNCMD,
    Change,
    ChangeEffect,
    SeedKey,
    SeedPart,
    compare_member,
    get_subject,
)
from imagegen.builder.packaging import PackagedMembers
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.session.session import Session
from imagegen.specification.outcomes import Outcome
from imagegen.store.last_build import LastBuild, SeedSummary

OTHER_VERSION = "other-version"
#: Each setting that changes one of these also changes something else.
_MACHINERY = (
    *(guest.PROGRAM, guest.BACKUP_PROGRAM, guest.RENEWAL_PROGRAM, guest.LOADER),
    *(guest.LOADER_DROPIN, guest.INSTALL_SCRIPT, guest.START_SCRIPT, guest.UNINSTALL_SCRIPT),
    *(guest.SEED_DROPIN, guest.PURGE_GUARD, guest.CRL_DROPIN, guest.CLOSED_DROPIN),
    *(SeedKey(SeedPart.FIRST_BOOT, key) for key in ("site_log", "site_seconds")),
    *(SeedKey(SeedPart.FIRST_BOOT, key) for key in ("adds_ssh_keys", "first_users")),
)


def is_of_other_version(last: LastBuild) -> bool:
    """Tell whether there is a last build, and another version of imagegen has made it."""
    return bool(last.members) and last.imagegen_version != __version__


def list_spec_changes(
    cluster: Cluster, last: LastBuild, packaged: PackagedMembers
) -> Iterator[Change]:
    """Compare the members' seeds with the last ones, apart from what only the version changes."""
    for name, member in packaged.built.items():
        if not (new := member.seed):
            continue
        changes = compare_member(cluster, name, last, new)
        if is_of_other_version(last) and (old := last.get_seed(name)):
            changes = _drop_version_changes(changes, old, new)
        yield from changes


def _drop_version_changes(
    changes: Iterable[Change], old: SeedSummary, new: SeedSummary
) -> Iterator[Change]:
    """Leave out imagegen's own files, and commands to which the spec adds the same as before."""
    for change in changes:
        subject = get_subject(change)
        if subject in (BOOTCMD, RUNCMD) and old.command_inputs == new.command_inputs:
            continue
        if subject in (BOOTCMD, RUNCMD) and not old.command_inputs:
            if subject == RUNCMD:  # the note names `bootcmd`, which every version has changed
                yield replace(change, effect=ChangeEffect.UNKNOWN)
        elif subject not in _MACHINERY:
            yield change


def note_other_version(
    session: Session, cluster: Cluster, *, needs_build: bool
) -> Iterator[Problem]:
    """Report that the seeds differ from the last ones even if the spec has not changed."""
    last = session.last_build
    if not is_of_other_version(last):
        return
    message = (
        f"another version of imagegen ({last.imagegen_version or 'unknown'}) made the last"
        " build, so the seeds differ even with the same spec"
    )
    unknown = "templates of scripts"
    if not all(item.seed and item.seed.command_inputs for item in last.members.values()):
        unknown = f"`bootcmd` or your {unknown}"
    message += f". It is unknown whether your {unknown} have changed, if you have any"
    commands = []
    if any(session.get_received(m).programs.value != __version__ for m in cluster.members):
        commands.append(Outcome.APPLY.remedy)
    if needs_build:
        commands.append("imagegen build SPEC --refresh")
    hint = "Read `imagegen docs upgrade-imagegen`"
    if commands:
        hint = "\n  ".join((f"{hint}. Then, for a running cluster:", *commands))
    yield create_note("", message, hint, kind=OTHER_VERSION)
