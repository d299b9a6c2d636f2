"""Fit the site's cloud-config, `extra_user_data`, together with imagegen's."""

import posixpath
import re
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.cluster.cluster import Member
from imagegen.documents import guest
from imagegen.etcd.variables import list_named_files
from imagegen.media.encodings import decode_file_text
from imagegen.specification.cloud_config.disks import holds_directory
from imagegen.specification.cloud_config.placeholders import fill_placeholders
from imagegen.specification.model import APPENDED, MemberSpec, Spec

#: Keys with which cloud-init may reboot before it runs any command.
EARLY_REBOOTS = frozenset({"package_reboot_if_required", "apt_reboot_if_required"})
#: Keys whose steps follow the start of first boot.
_LATE_STEPS = frozenset({"runcmd", "power_state"})
_USES_ETCD = re.compile(
    r"\betcdctl\b|bin/etcd|/var/lib/imagegen/|/etcd/member|[:/]2379\b|\bnc .* 2379\b"
    r"|\b(is-active|status|id|getent|pgrep|pidof|which|command) [\w -]*\b(etcd|imagegen)\b"
)
_STARTED_PATH = re.compile(r"(?m)(?:^|[;&|]|sh(?: -\w+)*|sudo|python3) *(/[\w./-]+)")
_WAITS = re.compile(r"\b(until|while|sleep|retry)\b")
#: What ends a loop: its condition, or the test before `break`. Without the limit on its length,
#: each "while" in a text that is not shell code would be followed to the text's end.
_LOOP_TEST = re.compile(
    r"\b(?:until|while)\s(?s:.{0,1000}?)[;\n]\s*do\b"
    r"|(?<![^;\n])[^;\n]*(?:&&|\|\||[;\n]\s*then)\s+break\b"
)
_CREATES_USER = re.compile(r"\b(id|getent) [^;\n]*(\|\||[;\n]\s*then)\s+(useradd|adduser|groupadd)")
_MOUNTS = re.compile(r"mount|fstab|\b(zfs|zpool)\b")
#: Before 24.2, cloud-init's own defaults make a mount require cloud-init.service. At a boot without
#: the seed, that unit then replaces the network's settings (canonical/cloud-init#5226).
_MOUNT_DEFAULTS = (None, None, "auto", "defaults,nofail", "0", "2")


def has_late_steps(spec: Spec) -> bool:
    """Tell whether first boot has to wait for cloud-init. Otherwise its start is the last step."""
    return bool(spec.extra_user_data.keys() & _LATE_STEPS)


def normalize_extra_user_data(spec: Spec, entry: MemberSpec) -> dict[str, Any]:
    """Return the site's cloud-config for a member, in a form that every cloud-init accepts."""
    values = entry.get_placeholder_values(spec.cluster, spec.domain)
    config: dict[str, Any] = fill_placeholders(spec.extra_user_data, values)
    if files := config.get("write_files"):
        config["write_files"] = [_normalize_file(file) for file in files]
    return config


def _normalize_file(file: Mapping[str, Any]) -> dict[str, Any]:
    # cloud-init 22.4 stops writing files if a file's content is null.
    entry = {key: value for key, value in file.items() if value is not None}
    # YAML reads 0600 as 384, which looks like a mistake to readers and tools.
    mode = entry.get("permissions")
    return entry | {"permissions": f"{mode:04o}"} if isinstance(mode, int) else entry


def list_private_files(spec: Spec, member: Member) -> Iterator[str]:
    """Yield the operator's private files that etcd has to read.

    They belong to root at first, because user etcd is created later.
    """
    named = {path for _, path in list_named_files(spec.etcd.settings)}
    for file in normalize_extra_user_data(spec, member.plan).get("write_files", ()):
        if file["path"] in named and str(file.get("permissions")).endswith("0"):
            yield file["path"]


def is_hosts_addition(file: Mapping[str, Any]) -> bool:
    """Tell whether an entry of `write_files` only adds text to /etc/hosts."""
    is_text = not file.keys() & {"encoding", "source"}
    return file["path"] == guest.HOSTS and file.get("append") is True and is_text


def divide_settings(
    required: Mapping[str, Any], spec: Spec, member: Member
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return imagegen's cloud-config and the site's, so that only `APPENDED` keys are in both."""
    config, extra = dict(required), normalize_extra_user_data(spec, member.plan)
    for key in sorted(config.keys() & extra.keys() - {*APPENDED}):
        config[key] = _merge_values(config[key], extra.pop(key))
    config.update(hostname=member.name, manage_etc_hosts=False)
    if spec.domain or "fqdn" in extra:
        extra["fqdn"] = member.full_name
    if spec.domain and spec.family.prefers_fqdn and "fqdn" not in spec.extra_user_data:
        extra.setdefault("prefer_fqdn_over_hostname", False)
    if extra.get("mounts"):
        extra.setdefault("mount_default_fields", list(_MOUNT_DEFAULTS))
    if files := extra.get("write_files"):
        extra["write_files"] = [file for file in files if not is_hosts_addition(file)]
    if (index := find_wait_for_etcd(spec)) is not None:
        extra["runcmd"].insert(index, f"touch {guest.SITE_READY}")
    return config, extra


def _merge_values(required: Any, extra: Any) -> Any:
    """Merge the two values of one setting. The spec's checks have refused conflicts."""
    if isinstance(required, dict):
        return required | {key: _merge_values(required.get(key), extra[key]) for key in extra}
    if isinstance(required, list):
        return [*required, *extra]
    return extra


def merge_extra_user_data(required: Mapping[str, Any], extra: Mapping[str, Any]) -> dict[str, Any]:
    """Join the results of :func:`divide_settings`."""
    config = dict(required)
    for key, value in extra.items():
        if key not in APPENDED:
            config[key] = value
        elif value:
            config[key] = [*required.get(key, ()), *value]
    return config


def list_commands(spec: Spec, key: str = "runcmd") -> list[str]:
    """Return the text of each command, followed by that of the written scripts that it starts."""
    files = {file["path"]: file for file in spec.extra_user_data.get("write_files", ())}
    texts = []
    for command in spec.extra_user_data.get(key, ()):
        text = " ".join(map(str, command)) if isinstance(command, list) else command or ""
        started = (files[path] for path in _STARTED_PATH.findall(text) if path in files)
        texts.append(drop_comments("\n".join((text, *map(decode_file_text, started)))))
    return texts


def list_texts(spec: Spec) -> Iterator[tuple[str, str]]:
    """Yield the setting and the text of each command and each file."""
    for key in ("bootcmd", "runcmd"):
        for index, command in enumerate(list_commands(spec, key)):
            yield f"{key}[{index}]", command
    for index, file in enumerate(spec.extra_user_data.get("write_files", ())):
        yield f"write_files[{index}]", drop_comments(decode_file_text(file))


def search_texts(spec: Spec, pattern: str | re.Pattern[str]) -> Iterator[str]:
    """Yield the setting of each command and each file that has a match."""
    return (setting for setting, text in list_texts(spec) if re.search(pattern, text))


def list_file_paths(spec: Spec) -> list[str]:
    """Return the paths of the files that the site's cloud-config writes."""
    return [file["path"] for file in spec.extra_user_data.get("write_files", ())]


def drop_comments(text: str) -> str:
    """Remove the lines of a script or a configuration that begin with #."""
    return re.sub(r"(?m)^[ \t]*#.*", "", text)


def find_wait_for_etcd(spec: Spec) -> int | None:
    """Return the index of the first command with a loop that asks etcd, so that etcd must start.

    Return None if that or a later command may mount something, which could hide etcd's data.
    """
    commands = [] if spec.is_plain else list_commands(spec)
    for index, command in enumerate(commands):
        if _USES_ETCD.search(command) and any(map(_USES_ETCD.search, _LOOP_TEST.findall(command))):
            return None if any(map(_MOUNTS.search, commands[index:])) else index
    return None


def guess_wait_for_etcd(spec: Spec) -> int | None:
    """Return the index of the first command whose words suggest a wait for etcd."""
    commands = [] if spec.is_plain else list_commands(spec)
    for index, command in enumerate(commands):
        follows_pause = index > 0 and commands[index - 1].startswith("sleep ")
        uses_etcd = _USES_ETCD.search(_CREATES_USER.sub("", command))
        if uses_etcd and (follows_pause or _WAITS.search(command)):
            return index
    return None


def list_etcd_directories(spec: Spec) -> list[str]:
    """Return the data directory, and that of the WAL if it has its own."""
    directories = (spec.etcd.get_data_directory(spec.data_disk), spec.etcd.wal_directory)
    return list(filter(None, directories))


def list_data_mounts(spec: Spec) -> list[str]:
    """Return the site's mount points that hold etcd's data or its WAL, outer ones first."""
    points = {posixpath.normpath(point) for point in _list_mount_points(spec.extra_user_data)}
    directories = list_etcd_directories(spec)
    return sorted(
        point
        for point in points
        if re.fullmatch(r"/[\w./+@-]+", point) and holds_directory(point, directories)
    )


def _list_mount_points(config: Mapping[str, Any]) -> Iterator[str]:
    mounts = config.get("mounts")
    for entry in mounts if isinstance(mounts, list) else ():
        if isinstance(entry, list) and len(entry) > 1:
            yield str(entry[1])
    for file in config.get("write_files", ()):
        if file["path"] == "/etc/fstab":
            yield from re.findall(r"(?m)^[^#\s]+[ \t]+(\S+)", decode_file_text(file))
        elif file["path"].endswith(".mount"):
            yield from re.findall(r"(?m)^Where=(\S+)", decode_file_text(file))
