"""Compare etcd's unit on a member with the one that it got, and with that of a new machine."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from imagegen._version import __version__
from imagegen.base.problems import Problem, create_warning
from imagegen.documents import guest
from imagegen.documents.contents import Sources, render_release_dropin
from imagegen.documents.member_files import RenderedFile, render_member_files
from imagegen.documents.readback import parse_unit
from imagegen.documents.templates import Templates
from imagegen.operations.drift.difference import APPLY, Difference, DifferenceKind, MemberPair
from imagegen.operations.drift.storage import KEEP_STORAGE, has_other_storage
from imagegen.store.migration import list_unit_forms
from imagegen.store.received import Item, compute_digest
from imagegen.store.record import ClusterRecord

OUTDATED_UNIT = "outdated-unit"
UNITS = (guest.ETCD_DROPIN, guest.ETCD_UNIT)
_COPY_UNIT = (
    "copy the file from the member's user-data, which `imagegen render SPEC --member NAME` prints."
    " Then run: imagegen apply SPEC --ssh --restart --member NAME"
)


def compare_unit(pair: MemberPair, item: RenderedFile) -> Iterator[Difference]:
    """Compare a part of etcd's unit with the one that the member got. No script replaces it."""
    given = pair.received.files.get(item.path, Item())
    digest = pair.state.get_digest(item.path)
    if not given.value or digest == given.value:
        return
    kind, wanted = pair.state.first_boot, parse_unit(item.encoded)
    for form in list_unit_forms(pair.state.read(item.path)):
        present = parse_unit(form.decode(errors="replace"))
        if compute_digest(form) == given.value or present == wanted:
            return
        if _is_from_upgrade(pair, present):
            return
    # Another unit than the member's own may need programs that the member lacks.
    is_known = compute_digest(item.data) == given.value
    remedy = KEEP_STORAGE if has_other_storage(pair) else _COPY_UNIT
    if is_known:
        remedy = APPLY
    if not is_known and kind != pair.sources.cluster.spec.first_boot:
        remedy = f"set `first_boot: {kind}` in the spec, because this member has booted that way"
    what = "was changed on the member" if digest else "is missing"
    yield pair.differ(DifferenceKind.FILE, item.path, what, remedy)


def warn_of_outdated_units(
    pair: MemberPair, record: ClusterRecord, differences: Sequence[Difference]
) -> Iterator[Problem]:
    """Warn if the spec or its templates give a new machine another unit than this member has.

    A difference that `apply` cannot repair comes first, because it may be the cause.
    """
    name, spec = pair.sources.member.name, pair.sources.cluster.spec
    if pair.state.first_boot != spec.first_boot:
        return
    if any(item.remedy != APPLY or item.subject in UNITS for item in differences):
        return
    # A restore begins a new record, but may keep the machines.
    may_be_older = record.imagegen_version != __version__ or record.restored_snapshot
    for path, wanted in _parse_units(pair.sources).items():
        present = _read_unit(pair, path)
        keys = _list_different_keys(wanted, present)
        if keys and may_be_older:  # imagegen's own lines differ between its versions
            shipped = _parse_units(replace(pair.sources, templates=Templates()))
            keys &= _list_different_keys(wanted, shipped[path])
        if keys and present and not _is_from_upgrade(pair, present):
            settings = ", ".join(sorted(key.partition("/")[2] for key in keys))
            message = f"{path} differs from that of a new machine in {settings}"
            hint = f"`apply` does not install units, so {_COPY_UNIT.replace('NAME', name)}"
            if has_other_storage(pair):
                hint = f"etcd could not start with the other file, so {KEEP_STORAGE}"
            yield create_warning(name, message, hint, kind=OUTDATED_UNIT)


def _read_unit(pair: MemberPair, path: str) -> dict[str, str]:
    return parse_unit(pair.state.read(path).decode(errors="replace"))


def _is_from_upgrade(pair: MemberPair, unit: dict[str, str]) -> bool:
    """Tell whether a unit has the form that an upgrade from a package to a release writes."""
    forms = [parse_unit(render_release_dropin(pair.sources, pair.state.first_boot))]
    if disk := pair.sources.cluster.spec.data_disk:
        # An upgrade that forgot the disk took its mount point for the data directory. That does no
        # harm, so the repair in `find_forgotten_mounts` leaves it.
        forms.append(forms[0] | {"Service/ReadWritePaths": f"-{disk.mount_point}"})
    return unit in forms


def _parse_units(sources: Sources) -> dict[str, dict[str, str]]:
    files = render_member_files(sources, lambda file: file.path in UNITS)
    return {item.path: parse_unit(item.encoded) for item in files}


def _list_different_keys(first: dict[str, str], second: dict[str, str]) -> set[str]:
    return {key for key, _ in first.items() ^ second.items()}
