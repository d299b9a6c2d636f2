#!/usr/bin/env python3
"""Judge the settings that cloud-init merges from an image's files: cloud_settings.py ROOT."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from findings import Finding, has_program, print_findings
from seed_overrides import CLOUD_CONFIG, follow_link, parse_mapping, read_text

STAGES = INIT, CONFIG, FINAL = ("cloud_init_modules", "cloud_config_modules", "cloud_final_modules")
#: The modules that every seed needs, in the order in which they must run, with their usual stages.
REQUIRED_MODULES = {"bootcmd": INIT, "write_files": INIT, "runcmd": CONFIG, "scripts_user": FINAL}
#: The modules that only some specs need, with their usual stages and what they apply.
OPTIONAL_MODULES = {
    "growpart": (INIT, "the size of the disk"),
    "resizefs": (INIT, "the size of the disk"),
    "disk_setup": (INIT, "disk_setup and fs_setup"),
    "mounts": (INIT, "mounts"),
    "set_hostname": (INIT, "the host name"),
    "users_groups": (INIT, "users"),
    "ssh": (INIT, "SSH keys, and sshd does not get host keys"),
    "apt_configure": (CONFIG, "install.apt"),
    "ntp": (CONFIG, "time servers"),
    "package_update_upgrade_install": (FINAL, "packages"),
    "write_files_deferred": (FINAL, "files with `defer`"),
}
#: cloud-init uses a seed's list instead of the image's.
REPLACED_LISTS = ("bootcmd", "write_files", "runcmd")
#: With these keys, cloud-init gives each member a login. The last three belong to a user.
LOGIN_KEYS = ("password", "ssh_authorized_keys", "passwd", "hashed_passwd", "plain_text_passwd")
UNITS = (
    *("cloud-init-local", "cloud-init-main", "cloud-init-network", "cloud-init"),
    *("cloud-config", "cloud-final"),
)


class Setting(NamedTuple):
    """The value of a top-level key, and the file that decides it."""

    value: Any
    path: Path


def read_files(root: Path) -> dict[Path, dict[Any, Any] | None]:
    """Return cloud-init's files, from the lowest priority to the highest; None if unreadable."""

    def read(path: Path) -> dict[Any, Any] | None:
        target = follow_link(root, path)
        text = read_text(target) if target.is_file() else ""
        lines = (line.strip() for line in text.splitlines())
        is_empty = all(line in ("", "---") or line.startswith("#") for line in lines)
        return {} if is_empty else parse_mapping(text)

    main = root / CLOUD_CONFIG
    directory = str((read(main) or {}).get("conf_d") or f"{CLOUD_CONFIG}.d").strip(" /")
    return {path: read(path) for path in (main, *sorted(root.glob(f"{directory}/*.cfg")))}


def merge(files: dict[Path, dict[Any, Any] | None]) -> dict[str, Setting]:
    """Merge as cloud-init does: the last file wins, unless an earlier one appends its lists."""
    merged: dict[str, Setting] = {}
    for path, config in reversed(files.items()):
        config = config or {}
        appends = "append" in str(config.get("merge_how") or config.get("merge_type"))
        for key, value in config.items():
            if key not in merged:
                merged[key] = Setting(value, path)
            elif appends and isinstance(value, list) and isinstance(merged[key].value, list):
                merged[key] = Setting(merged[key].value + value, merged[key].path)
    return merged


def list_modules(settings: dict[str, Setting]) -> Iterator[str]:
    """Yield the modules in the order in which they run."""
    for stage in STAGES:
        entries = settings[stage].value if stage in settings else None
        for entry in entries if isinstance(entries, list) else ():
            if isinstance(entry, dict):
                entry = entry.get("name")
            elif isinstance(entry, list) and entry:
                entry = entry[0]
            yield str(entry).strip().replace("-", "_").removeprefix("cc_").removesuffix(".py")


def check_modules(root: Path, settings: dict[str, Setting]) -> Iterator[Finding]:
    """Report the modules that would not run, or too late."""

    def find_file(stage: str) -> Path:
        return settings[stage].path if stage in settings else root / CLOUD_CONFIG

    modules = list(list_modules(settings))
    order = f"keep this order: {', '.join(REQUIRED_MODULES)}"
    for name, stage in REQUIRED_MODULES.items():
        if name not in modules:
            description = f"cloud-init does not run the module {name}, which every seed needs"
            remedy = f"add {name} to {stage}, and {order}"
            yield Finding("problem", find_file(stage), description, remedy)
    pairs = (
        ("bootcmd", "write_files"),
        ("write_files", "scripts_user"),
        ("runcmd", "scripts_user"),
    )
    for first, second in pairs:
        if first in modules and second in modules[: modules.index(first)]:
            description = f"the module {second} runs before {first}"
            yield Finding("problem", find_file(REQUIRED_MODULES[first]), description, order)
    for name, (stage, subject) in OPTIONAL_MODULES.items():
        if name not in modules:
            description = f"without the module {name}, members ignore {subject}"
            yield Finding("warning", find_file(stage), description, f"add {name} to {stage}")


def has_login(key: object, value: object) -> bool:
    """Tell whether a setting contains a password or a public key."""
    if key in LOGIN_KEYS:
        return bool(value)
    if isinstance(value, dict):
        has_passwords = key == "chpasswd" and bool(value.get("list"))
        return has_passwords or any(has_login(*entry) for entry in value.items())
    return isinstance(value, list) and any(has_login(None, item) for item in value)


def check_own_settings(settings: dict[str, Setting]) -> Iterator[Finding]:
    """Report what the image would do at first boot, and a seed prevents or does not expect."""
    for key, (value, path) in settings.items():
        remedy = f"move {key} to extra_user_data in the spec"
        if key in REPLACED_LISTS and value:
            description = f"{key} has no effect on members, because the seed's list replaces it"
            yield Finding("warning", path, description, remedy)
        elif key in (*LOGIN_KEYS, "chpasswd", "user", "users", "system_info") and has_login(
            key, value
        ):
            description = f"{key} gives all members a password or an SSH key"
            yield Finding(
                "warning", path, description, "remove it if the build has used this login"
            )


def check_units(root: Path) -> Iterator[Finding]:
    """Report the stages of cloud-init that systemd would not start."""
    for unit in (*(f"{name}.service" for name in UNITS), "cloud-init.target"):
        installed = root / "usr/lib/systemd/system" / unit
        if installed.is_symlink() or not installed.exists():
            continue
        mask = root / "etc/systemd/system" / unit
        wanted = {
            link.name
            for tree in ("etc", "usr/lib")
            for link in root.glob(f"{tree}/systemd/system/*.wants/*")
        }
        if mask.is_symlink() and mask.readlink() == Path("/dev/null"):
            yield Finding("problem", mask, "this unit is masked", f"run `systemctl unmask {unit}`")
        elif unit.endswith(".service") and unit not in wanted:
            remedy = f"run `systemctl enable {unit}`"
            yield Finding("problem", installed, "this unit is disabled", remedy)


def check_image(root: Path) -> Iterator[Finding]:
    """Yield all findings about cloud-init."""
    if not (root / CLOUD_CONFIG).parent.exists():
        remedy = "run `apt-get install cloud-init`"
        yield Finding("problem", root / CLOUD_CONFIG, "cloud-init is not installed", remedy)
        return
    files = read_files(root)
    for path in (path for path, config in files.items() if config is None):
        description = "this file is not checked, because it is not a plain YAML mapping"
        remedy = f"check that cloud-init runs the modules {', '.join(REQUIRED_MODULES)}"
        yield Finding("warning", path, description, remedy)
    settings = merge(files)
    has_modules = has_program(root, "bin/cloud-init") or settings.keys() & set(STAGES)
    if has_modules and files[root / CLOUD_CONFIG] is not None:
        yield from check_modules(root, settings)
    yield from check_own_settings(settings)
    yield from check_units(root)


if __name__ == "__main__":
    image = Path(sys.argv[1])
    print_findings(image, check_image(image))
