"""Decide what the seeds of a build mean for the record of what members have received."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from imagegen._version import __version__
from imagegen.base.problems import Problem, create_warning
from imagegen.base.values import frozen
from imagegen.builder import unapplied
from imagegen.builder.changes import FIRST_START, Change
from imagegen.builder.first_boot_changes import digest_first_boot_settings
from imagegen.builder.packaging import PackagedMembers
from imagegen.builder.prepare import PreparedCluster
from imagegen.builder.unapplied import list_unapplied
from imagegen.cluster.cluster import Cluster, Member
from imagegen.cluster.identity import read_generation
from imagegen.documents import guest
from imagegen.documents.member_files import (
    MemberFile,
    Requires,
    list_member_files,
)
from imagegen.on_member.common.hazards import OTHER_DIRECTORY
from imagegen.session.seed_summary import get_digest, read_settings
from imagegen.session.session import Session
from imagegen.store.last_build import SeedSummary
from imagegen.store.received import Certainty, Delivery, Item, Received, compute_digest

_SETTING_OF = {"ETCD_DATA_DIR": "the data directory", "ETCD_WAL_DIR": "the WAL's directory"}
#: What an upgrade from the package to a release installs, which the store does not record.
_FILES_OF_UPGRADE = {guest.ETCD_UNIT, guest.ETCD_DROPIN, guest.PURGE_GUARD, guest.PROGRAM}


@frozen
class NewSeed:
    """A member's seed in a build."""

    member_id: int
    #: The member's record with this seed.
    received: Received
    #: Whether the member is running, and does not boot from this seed.
    is_unused: bool = False
    #: The settings of such a seed that the member lacks.
    unapplied: Sequence[Change] = ()
    #: Whether such a seed has these settings, or other changes since the last build.
    may_differ: bool = False
    #: For a seed with a higher `generation`, the settings of its storage that the member lacks.
    other_storage: Sequence[str] = ()


def list_seeds(
    session: Session,
    prepared: PreparedCluster,
    packaged: PackagedMembers,
    *,
    keeps_machines: bool,
    new_machines: Collection[str],
) -> list[NewSeed]:
    """Return the seeds of the members that were packaged."""
    seeds, changeable = [], _list_changeable_files(prepared.cluster)
    has_run = session.has_run and not session.options.new_cluster
    for member in prepared.cluster.members:
        if not (built := packaged.built.get(member.name)) or not built.seed:
            continue
        earlier = _find_record(session, member, keeps_machines=keeps_machines)
        last = session.last_build.get_seed(member.name)
        delivery = _describe_delivery(session, prepared, member, built.seed, changeable)
        boots_again = last is not None and last.instance_id != member.instance_id
        if earlier is None:
            received = Received.from_seed(member.name, _add_disks(delivery, built.seed))
            seed = NewSeed(member_id=member.member_id, received=received)
        elif keeps_machines or (has_run and not boots_again):
            seed = _describe_unused(member, earlier, delivery, last, built.seed)
        else:
            received = earlier.add(_as_change(earlier, delivery), Certainty.WRITTEN)
            seed = NewSeed(member_id=member.member_id, received=received)
            if last and not session.options.new_cluster and _is_raised(last, member):
                other = _list_other_storage(earlier, delivery, last, built.seed)
                seed = replace(seed, other_storage=other)
        if not seed.is_unused or member.name in new_machines:
            settings = digest_first_boot_settings(session.spec, member, session.templates)
            seed = replace(seed, received=seed.received.add_seed(member.instance_id, settings))
        seeds.append(seed)
    return seeds


def _is_raised(last: SeedSummary, member: Member) -> bool:
    return member.plan.generation > (read_generation(last.instance_id) or 1)


def _list_other_storage(
    earlier: Received, delivery: Delivery, last: SeedSummary, new: SeedSummary
) -> list[str]:
    """Return the settings with which a member would look for its data in another place."""
    changes = list_unapplied(earlier, delivery.settings, last)
    settings = [_SETTING_OF[change.what] for change in changes if change.what in _SETTING_OF]
    # A build since the edit has changed the last seed, but not the record. Old records lack units.
    recorded = {path: item.value for path, item in earlier.files.items() if item.value}
    if (_select_mount_units(recorded) or _list_mount_units(last)) != _list_mount_units(new):
        settings.append("`data_disk`")
    return settings


def _select_mount_units(files: Mapping[str, str]) -> dict[str, str]:
    return {path: value for path, value in files.items() if path.endswith(".mount")}


def _list_mount_units(seed: SeedSummary) -> dict[str, str]:
    """Return the digest of each mount unit in a seed. It has the disk's label."""
    return {path: get_digest(text) for path, text in _select_mount_units(seed.files).items()}


def _add_disks(delivery: Delivery, seed: SeedSummary) -> Delivery:
    """Return a new machine's delivery with the unit of its data disk, which never changes."""
    return replace(delivery, files={**delivery.files, **_list_mount_units(seed)})


def _find_record(session: Session, member: Member, *, keeps_machines: bool) -> Received | None:
    """Return what a member's machine has received, if necessary under its ID before a restore."""
    if (own := session.received.find(member.member_id)) or not keeps_machines:
        return own
    return session.received.find(session.stored.record.built_members[member.name].member_id)


def _list_changeable_files(cluster: Cluster) -> list[MemberFile]:
    """Return the files that can change while a member runs. Its settings are recorded apart."""
    return [
        file
        for file in list_member_files(cluster)
        if file.is_used(cluster) and file.requires is not Requires.NEW_MACHINE
        if file.path != guest.ETCD_DEFAULTS
    ]


def _describe_delivery(
    session: Session,
    prepared: PreparedCluster,
    member: Member,
    seed: SeedSummary,
    changeable: Sequence[MemberFile],
) -> Delivery:
    """Return what a seed brings to a new machine, with the secrets that may travel beside it."""
    sources = prepared.get_sources(member, session.templates)
    digests = {}
    for file in changeable:
        if file.path in seed.files:
            digests[file.path] = get_digest(seed.files[file.path])
        elif file.is_secret and (secret := file.render(sources)):
            digests[file.path] = compute_digest(
                secret.encode() if isinstance(secret, str) else secret
            )
    return Delivery(
        settings=read_settings(seed),
        files=digests,
        programs=__version__,
    )


def _as_change(earlier: Received, seed: Delivery) -> Delivery:
    """Return a seed as a change of an earlier one. Only `imagegen apply` updates the programs."""
    removed = dict.fromkeys(earlier.settings, "")
    return Delivery(settings=removed | {**seed.settings}, files=seed.files)


def _describe_unused(
    member: Member,
    earlier: Received,
    delivery: Delivery,
    last: SeedSummary | None,
    new: SeedSummary,
) -> NewSeed:
    unapplied = list_unapplied(earlier, delivery.settings, last)
    is_changed = last != new and not (last and _has_changes(earlier, delivery, last, new))
    return NewSeed(
        member_id=member.member_id,
        received=earlier.add(_as_change(earlier, delivery), Certainty.POSSIBLE),
        is_unused=True,
        unapplied=unapplied,
        may_differ=is_changed or any(c.what not in FIRST_START for c in unapplied),
    )


def _has_changes(member: Received, seed: Delivery, last: SeedSummary, new: SeedSummary) -> bool:
    """Tell whether a member is known to have the files that have changed since the last build."""
    changed = {path for path in seed.files if _is_changed(path, last, new)}
    if guest.ETCD_UNIT in new.files.keys() - last.files.keys():
        changed -= _FILES_OF_UPGRADE
    items = [
        (member.files.get(path, Item()), seed.files.get(path, ""))
        for path in (*changed, *last.files.keys() - new.files.keys())
    ]
    return member.knows_settings and all(
        item.possible_values == {value}
        for item, value in (*items, (member.programs, seed.programs))
    )


def _is_changed(path: str, last: SeedSummary, new: SeedSummary) -> bool:
    """Compare a file of two seeds. Step 2 of a rotation only changes the order of the CAs."""
    before, after = (seed.files.get(path, "") for seed in (last, new))
    if "BEGIN CERTIFICATE" in before:
        return sorted(before.splitlines()) != sorted(after.splitlines())
    return before != after


def note_running_members(seeds: Sequence[NewSeed]) -> Iterator[Problem]:
    """Yield notes on the settings of new seeds that reach only new machines."""
    for seed in seeds:
        if seed.other_storage:
            yield create_warning(
                seed.received.name,
                f"its new seed changes {' and '.join(seed.other_storage)}, so etcd will not start"
                " unless its data is already there",
                "If it is not, do not boot this seed. Undo that edit and the higher `generation`,"
                " and build with --force. Other storage needs a new machine: see `imagegen docs"
                " maintenance members`",
                kind=OTHER_DIRECTORY,
            )
    if unused := [seed for seed in seeds if seed.is_unused]:
        changes = [change for seed in unused for change in seed.unapplied]
        yield from unapplied.note_unapplied(changes)
        yield from unapplied.note_unchangeable(changes)
        yield from unapplied.note_unknown_settings(seed.received for seed in unused)
