"""Find conflicts between the paths on a member, such as two files with one path.

The paths are those in `member_files`, those that first boot creates, and the operator's own.
"""

import posixpath
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, IntEnum, auto
from typing import Any

from imagegen.base.problems import Problem, create_warning
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.member_files import list_member_files
from imagegen.documents.site_config import is_hosts_addition


class GuestPathKind(Enum):
    """The type of a path; a mount point is also a directory."""

    FILE = auto()
    DIRECTORY = auto()
    MOUNT_POINT = auto()


class GuestPathStage(IntEnum):
    """The time at which a path is created, in order: a mount hides earlier files below it.

    The first three are cloud-init's write_files, mounts, and write_files with ``defer``, in the
    order of /etc/cloud/cloud.cfg in Debian 12 and 13. The others are steps of first boot (``run``
    in imagegen/on_member/firstboot/steps.py).
    """

    WRITTEN = auto()
    MOUNTED = auto()
    DEFERRED = auto()
    INSTALLED = auto()
    DATA_DISK = auto()
    DATA = auto()


@frozen
class GuestPath:
    """A path on a member, with what is created there.

    ``description`` appears in messages. ``setting`` is the setting that determines the path, and
    ``folder_setting`` determines its directory; either may be empty.
    """

    path: str
    description: str
    setting: str = ""
    folder_setting: str = ""
    kind: GuestPathKind = GuestPathKind.FILE
    stage: GuestPathStage = GuestPathStage.WRITTEN

    @property
    def full_description(self) -> str:
        """Return the description with the setting that determines the path, for a message."""
        return f"{self.description} ({self.setting})" if self.setting else self.description


def _describe_paths(descriptions: Mapping[str, str], **details: Any) -> tuple[GuestPath, ...]:
    """Return an entry for each path, from its description and the shared attributes."""
    return tuple(
        GuestPath(path=path, description=text, **details) for path, text in descriptions.items()
    )


def list_guest_paths(cluster: Cluster) -> tuple[GuestPath, ...]:
    """Return all paths that may be created on a member, however its private keys arrive."""
    spec = cluster.spec
    disk = spec.data_disk
    return (
        *list_user_data_paths(cluster),
        *list_firstboot_paths(
            data_directory=cluster.data_directory,
            wal_directory=spec.etcd.wal_directory,
            mount_point=disk.mount_point if disk else None,
            release=bool(spec.install.release_version),
        ),
        *list_system_paths(user.name for user in spec.users),
        *list_written_paths(spec.extra_user_data, prefix="extra_user_data."),
        *list_mount_points(spec.extra_user_data, prefix="extra_user_data."),
    )


def list_user_data_paths(cluster: Cluster) -> Iterator[GuestPath]:
    """Yield the files that user-data may write, except the operator's own."""
    for file in list_member_files(cluster):
        if file.is_used(cluster):
            is_deferred = cluster.spec.is_plain and file.follows_package
            yield GuestPath(
                path=file.path,
                description=file.description,
                setting=file.setting,
                folder_setting=file.folder_setting,
                stage=GuestPathStage.DEFERRED if is_deferred else GuestPathStage.WRITTEN,
            )


def list_firstboot_paths(
    *, data_directory: str, wal_directory: str | None, mount_point: str | None, release: bool
) -> Iterator[GuestPath]:
    """Yield the paths that first boot creates."""
    directories = {guest.STATE_DIRECTORY: "first boot's state directory"}
    files = {
        guest.RESULT: "first boot's result",
        guest.GATE: "the file that allows etcd to start",
        guest.DATASOURCES: "cloud-init's list of datasources",
    }
    for unit in (guest.FIRSTBOOT_UNIT, guest.ETCD_UNIT):
        name = unit.rpartition("/")[2]
        files[guest.get_wants_path(name)] = f"the link that starts {name}"
    if release:
        directories[guest.RELEASES] = "etcd's releases"
        files |= dict.fromkeys(guest.PROGRAMS, "a program of the etcd release")
    later = GuestPathStage.INSTALLED
    yield from _describe_paths(directories, kind=GuestPathKind.DIRECTORY, stage=later)
    yield from _describe_paths(files, stage=later)
    if mount_point:
        yield GuestPath(
            path=mount_point,
            description="the data disk",
            setting="data_disk.mount_point",
            kind=GuestPathKind.MOUNT_POINT,
            stage=GuestPathStage.DATA_DISK,
        )
    for path, name in ((data_directory, "data"), (wal_directory, "WAL")):
        if path:
            yield GuestPath(
                path=path,
                description=f"etcd's {name} directory",
                setting=f"etcd.{name.lower()}_directory",
                kind=GuestPathKind.DIRECTORY,
                stage=GuestPathStage.DATA,
            )


#: Directories that other programs need. A mount above one of them would also hide it.
_SHARED = (
    "/bin", "/boot", "/dev", "/etc/default", "/etc/ssh", "/etc/systemd", "/lib", "/proc", "/run",
    "/sbin", "/sys", "/usr/bin", "/usr/lib", "/usr/local/bin", "/usr/local/lib", "/usr/sbin",
    "/usr/share", "/var/cache", "/var/lib/cloud", "/var/lib/dpkg", "/var/log", "/var/spool",
    "/tmp", "/var/tmp",  # noqa: S108 - named, and no file is made there
)  # fmt: skip


def list_system_paths(users: Iterable[str] = ()) -> Iterator[GuestPath]:
    """Yield the directories of the system and of its users, if their names are known."""
    homes = ("/root", *(f"/home/{name}" for name in ("debian", "ubuntu", *users)))
    logins = dict.fromkeys((f"{home}/.ssh" for home in homes), "SSH keys")
    # First boot runs after the operator's own `mounts`, which may provide these directories.
    yield from _describe_paths(
        dict.fromkeys(_SHARED, "a system directory") | logins,
        kind=GuestPathKind.DIRECTORY,
        stage=GuestPathStage.INSTALLED,
    )
    # Images leave this directory empty, so a mount does not hide any files in it.
    other = {"/opt": "other programs"}
    yield from _describe_paths(other, kind=GuestPathKind.DIRECTORY, stage=GuestPathStage.DATA)


def list_written_paths(config: Mapping[Any, Any], *, prefix: str = "") -> Iterator[GuestPath]:
    """Yield the files in a cloud-config's ``write_files``, even if other parts are invalid.

    ``prefix`` is added to the names of settings if the cloud-config is in a spec. An entry that
    appends to an earlier entry is the same file (cc_write_files opens it with mode "ab").
    """
    earlier: set[str] = set()
    for index, entry in enumerate(_get_list(config.get("write_files"))):
        if not isinstance(entry, dict) or not isinstance(entry.get("path"), str):
            continue
        path, setting = _make_absolute(entry["path"]), f"{prefix}write_files[{index}]"
        if path in earlier and _is_true(entry.get("append")):
            continue
        if prefix and is_hosts_addition(entry):  # it becomes a part of imagegen's file
            continue
        earlier.add(path)
        stage = GuestPathStage.DEFERRED if _is_true(entry.get("defer")) else GuestPathStage.WRITTEN
        yield GuestPath(
            path=path,
            description="your own file" if prefix else setting,
            setting=setting if prefix else "",
            stage=stage,
        )


def list_mount_points(config: Mapping[Any, Any], *, prefix: str = "") -> Iterator[GuestPath]:
    """Yield the mount points in a cloud-config's ``mounts``, the second word of each entry."""
    for index, entry in enumerate(_get_list(config.get("mounts"))):
        where = entry[1] if isinstance(entry, list) and len(entry) > 1 else None
        if isinstance(where, str) and where.startswith("/"):
            yield GuestPath(
                path=_make_absolute(where),
                description="your own mount",
                setting=f"{prefix}mounts[{index}]",
                kind=GuestPathKind.MOUNT_POINT,
                stage=GuestPathStage.MOUNTED,
            )


def _get_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def _make_absolute(path: str) -> str:
    """Return an absolute path, as cloud-init resolves it from the root directory."""
    return "/" + posixpath.normpath(f"/{path}").strip("/")


def _is_true(value: object) -> bool:
    """Tell whether a value is true for cloud-init, which also accepts text."""
    return str(value).lower().strip() in ("true", "1", "on", "yes")


def find_path_conflicts(guest_paths: Iterable[GuestPath]) -> Iterator[Problem]:
    """Yield conflicts: two files with one path, a file used as a directory, a hidden file.

    A directory that first boot gives to etcd must not contain files of other programs either. Each
    problem names the setting to change, and covers all paths that this change fixes.
    """
    entries = list(guest_paths)
    files: dict[str, GuestPath] = {}
    for entry in entries:
        if entry.kind is GuestPathKind.FILE:
            earlier = files.setdefault(entry.path, entry)
            if earlier is not entry:
                yield _describe_duplicate(earlier, entry)
    mounts = {entry.path: entry for entry in entries if entry.kind is GuestPathKind.MOUNT_POINT}
    data_directories = {
        entry.path: entry
        for entry in entries
        if entry.stage is GuestPathStage.DATA and entry.setting
    }
    # The setting to change and a directory, with its path and all conflicting paths below it.
    overlaps: dict[tuple[str, str], list[GuestPath]] = {}
    for entry in entries:
        setting = entry.folder_setting or entry.setting
        for directory in _list_directories(entry):
            if file := files.get(directory):
                key = (setting or file.folder_setting or file.setting, directory)
                overlaps.setdefault(key, [file]).append(entry)
            mount = mounts.get(directory)
            if mount and mount is not entry and entry.stage < mount.stage:
                overlaps.setdefault((setting or mount.setting, directory), [mount]).append(entry)
            # Other files that user-data writes there may be for etcd, such as certificates.
            is_other = entry.stage >= GuestPathStage.INSTALLED and not entry.setting
            if is_other and (owner := data_directories.get(directory)):
                overlaps.setdefault((owner.setting, directory), [owner]).append(entry)
    for (setting, _), (upper, *lower) in overlaps.items():
        yield _describe_overlap(setting, upper, lower)


def _list_directories(guest_path: GuestPath) -> Iterator[str]:
    path = guest_path.path
    if guest_path.kind is not GuestPathKind.FILE:
        yield path
    while path := path.rpartition("/")[0]:
        yield path


def _describe_duplicate(first: GuestPath, second: GuestPath) -> Problem:
    is_own = second.setting.startswith("extra_user_data.")
    if is_own and first.setting.startswith("extra_user_data."):
        return create_warning(
            second.setting,
            f"{second.path} overwrites the file written by {first.setting}",
            "write it only once, or append to it with `append: true`",
        )
    hint = "use a different path for each"
    if is_own:
        hint = (
            "remove this entry. To change the file, use etcd.settings, hosts or pki in the spec,"
            " or edit a template"
        )
    files = f"{first.full_description}, and {second.full_description}"
    message = f"{second.path} is used for two files: {files}"
    return Problem(where=second.setting or first.setting, what=message, hint=hint)


def _describe_overlap(setting: str, upper: GuestPath, lower: list[GuestPath]) -> Problem:
    paths = [entry.path for entry in lower]
    examples = ", ".join(paths[:3]) + (f" and {len(paths) - 3} more" if len(paths) > 3 else "")
    if upper.kind is GuestPathKind.FILE:
        both = f"both a file ({upper.full_description}) and a directory containing {examples}"
        message = f"{upper.path} cannot be {both}"
        hint = "give each its own path"
    elif upper.kind is GuestPathKind.DIRECTORY:
        message = (
            f"{upper.path} also contains {lower[0].description}, and first boot would make the"
            " etcd user the owner of everything in it"
        )
        hint = "use a directory dedicated to etcd, such as /var/lib/etcd"
    else:
        message = f"{upper.full_description}, mounted at {upper.path}, would hide {examples}"
        hint = f"use a path outside {upper.path}, or another mount point"
    return Problem(where=setting, what=message, hint=hint)
