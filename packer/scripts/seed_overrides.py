#!/usr/bin/env python3
"""Find the settings in an image that make cloud-init ignore a seed or a part of it.

    seed_overrides.py list ROOT      print all of them
    seed_overrides.py manual ROOT    print those that `remove` leaves
    seed_overrides.py remove ROOT    remove the others, and print what was removed

SEED_DATASOURCES names the datasources that members may use, separated by spaces (default: NoCloud).
Values are never printed, because they can contain passwords.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

try:
    import yaml
except ImportError:
    sys.exit("seed_overrides.py: PyYAML is missing; install the package python3-yaml")

CLOUD_CONFIG = "etc/cloud/cloud.cfg"
DS_IDENTIFY_CONFIG = "etc/cloud/ds-identify.cfg"
DISABLED_MARKER = "etc/cloud/cloud-init.disabled"
#: seal.sh writes this file to restrict the image to seeds with one label.
SEED_LABEL_CONFIG = "95-imagegen-seed.cfg"

#: Configuration of bootloaders, and the files from which it is generated.
KERNEL_OPTION_FILES = (
    *("etc/default/grub", "etc/default/grub.d/*.cfg", "etc/grub.d/*custom*"),
    *("boot/grub*/*.cfg", "boot/efi/EFI/*/grub.cfg"),
    *("etc/kernel/cmdline", "boot/**/loader/entries/*.conf", "efi/loader/entries/*.conf"),
    *("etc/default/extlinux", "etc/default/u-boot", "boot/**/extlinux.conf", "boot/**/cmdline.txt"),
)
#: GRUB's environment block has a fixed size. The other files can set KERNEL_CMDLINE, which
#: cloud-init reads in addition to the real command line.
UNEDITABLE_KERNEL_OPTION_FILES = (
    "boot/grub*/grubenv",
    *("etc/systemd/system.conf", "etc/systemd/system.conf.d/*.conf", "usr/libexec/ds-identify-env"),
)
KERNEL_OPTION = re.compile(
    r"""
    (?:[ \t]+|^|(?<=["'=]))
    (?P<name>
        (?:ds|ci\.ds|ci\.datasource|network-config|cloud-config-url)(?==)
        | (?:cloud-init|ci\.di\.policy)(?==\S*disabled)(?!=\S*notfound=disabled)
    )=
    (?:
        (?P<quote>\\?["'])\S+?(?P=quote)
        | (?:\\[^\s"']|;(?=\w)|[^\s"'\\;])*
    )
    """,
    re.VERBOSE,
)
#: cloud-init reads these options too, but the initrd may need them, and cc: can span words.
SHARED_KERNEL_OPTION = re.compile(r"""(?<![^\s"'=])(?P<name>(?:ip|ip6|url)(?==)|cc(?=:))""")

#: A key in a YAML document, after the keys that contain it.
KeyPath = tuple[Any, ...]


@dataclass(frozen=True)
class Review:
    """The overrides in one file."""

    cleaned: str | None
    """The file's text without the removable overrides, or None if the file is then not needed."""
    removable: list[str] = field(default_factory=list)
    manual: list[str] = field(default_factory=list)


class OneLineListDumper(yaml.SafeDumper):
    """Writes each list on one line, because ds-identify does not read other lists."""

    def represent_sequence(self, tag: str, sequence: Any, flow_style: Any = None) -> Any:  # noqa: ARG002
        """Return the node for a list, in flow style."""
        return super().represent_sequence(tag, sequence, flow_style=True)


def excludes_seeds(datasources: object) -> bool:
    """Tell whether a list of datasources lacks one that members may use."""
    required = os.environ.get("SEED_DATASOURCES", "").split() or ["NoCloud"]
    return not isinstance(datasources, list) or any(name not in datasources for name in required)


def review_cloud_config(text: str) -> Review:
    """Review cloud.cfg or a file in its directory."""
    config = parse_mapping(text)
    if config is None:
        # The file may be a Jinja template, which cloud-init renders first.
        network = ["network"] if re.search(r"""^["']?network["']?\s*:""", text, re.M) else []
        return Review(text, manual=network + find_datasource_lines(text))
    keys = [*find_overriding_keys(config), *find_datasource_lists(config)]
    for key in keys:
        text = cut_key(text, config, delete_key(config, key))
    return Review(
        text if config else None,
        removable=[".".join(map(str, key)) for key in keys],
        manual=find_datasource_lines(text),
    )


def parse_mapping(text: str) -> dict[Any, Any] | None:
    """Return the mapping in a YAML document, or None if there is no valid one."""
    try:
        document = yaml.safe_load(text)
    except (yaml.YAMLError, ValueError):
        return None
    return document if isinstance(document, dict) else None


def get_section(config: dict[Any, Any], key: str) -> dict[Any, Any]:
    """Return the mapping at a key, or an empty one."""
    section = config.get(key)
    return section if isinstance(section, dict) else {}


def find_overriding_keys(config: dict[Any, Any]) -> Iterator[KeyPath]:
    """Yield the keys that take precedence over a seed's documents, or replace them."""
    yield from ((key,) for key in ("network", "preserve_hostname") if config.get(key))
    if not config.get("allow_userdata", True):
        yield ("allow_userdata",)
    datasources = get_section(config, "datasource")
    # Installers leave their user-data here, and cloud-init applies it when the seed is detached.
    if "None" in datasources:
        yield ("datasource", "None")
    nocloud = get_section(datasources, "NoCloud")
    for key in ("seedfrom", "meta-data", "user-data", "vendor-data", "network-config"):
        if key in nocloud:
            yield ("datasource", "NoCloud", key)
    if str(nocloud.get("fs_label", "cidata")).lower() != "cidata":
        yield ("datasource", "NoCloud", "fs_label")


def find_datasource_lists(section: dict[Any, Any], parents: KeyPath = ()) -> Iterator[KeyPath]:
    """Yield the lists of datasources that exclude seeds. ds-identify reads them at any depth."""
    for key, value in section.items():
        if key == "datasource_list" and excludes_seeds(value):
            yield (*parents, key)
        elif isinstance(value, dict) and key not in (*parents, "datasource", "network"):
            yield from find_datasource_lists(value, (*parents, key))


def find_datasource_lines(text: str) -> list[str]:
    """Return the lines that exclude seeds for ds-identify, which does not parse YAML."""
    lines = re.finditer(r"""^[^#\n]*datasource_list["']?[ \t]*:[ \t]*\[(.*?)\]""", text, re.M)
    return ["datasource_list" for line in lines if excludes_seeds(re.findall(r"\w+", line[1]))]


def delete_key(section: dict[Any, Any], key: KeyPath) -> KeyPath:
    """Delete a key and the mappings that become empty, and return the outermost deleted key."""
    first, rest = key[0], key[1:]
    if rest:
        # A copy, because a YAML alias can share this mapping with another key.
        section[first] = dict(section[first])
        deleted = delete_key(section[first], rest)
        if section[first]:
            return (first, *deleted)
    del section[first]
    return (first,)


def cut_key(text: str, expected: dict[Any, Any], key: KeyPath) -> str:
    """Return a YAML document without the lines of a key, so that its comments remain.

    If the other lines do not have the expected meaning, as in JSON, the document is reformatted.
    """
    lines = text.splitlines(keepends=True)
    node: Any = yaml.compose(text, yaml.SafeLoader)
    start = end = indent = 0
    for name in key:
        entries = [entry for entry in node.value if entry[0].value == name]
        if not entries:
            break
        name_node, node = entries[-1]
        start, end = name_node.start_mark.line, node.end_mark.line
        indent = name_node.start_mark.column
        # A block ends where the next key begins. Any other value ends within its last line.
        if "".join(lines[end : end + 1])[: node.end_mark.column].strip():
            end += 1
    # Comments that are not indented below the key describe the next one.
    while end > start and re.match(rf" {{0,{indent}}}#|\s*$", lines[end - 1]):
        end -= 1
    remaining = "".join(lines[:start] + lines[end:])
    if parse_mapping(remaining) == expected:
        return remaining
    return yaml.dump(expected, Dumper=OneLineListDumper, sort_keys=False, width=sys.maxsize)


def review_ds_identify_config(text: str) -> Review:
    """Review ds-identify.cfg, which is not YAML: ds-identify splits each line at a colon."""
    kept, removable = [], []
    for line in text.splitlines(keepends=True):
        key, _, value = (part.strip(" \t\r\n\"'") for part in line.partition("#")[0].partition(":"))
        if (key == "datasource" and value and excludes_seeds([value])) or (
            key == "policy" and "disabled" in value.split(",")
        ):
            removable.append(key)
        else:
            kept.append(line)
    return Review("".join(kept) or None, removable)


def review_kernel_options(text: str) -> Review:
    """Review a file with kernel command lines."""
    lines, removable, manual = [], [], []
    for line in text.splitlines(keepends=True):
        if not line.lstrip().startswith("#"):
            removable += name_options(KERNEL_OPTION, line)
            line = KERNEL_OPTION.sub("", line)
            manual += name_options(SHARED_KERNEL_OPTION, line)
        lines.append(line)
    return Review("".join(lines), sorted(set(removable)), sorted(set(manual)))


def name_options(pattern: re.Pattern[str], line: str) -> list[str]:
    """Return a description of each kernel option in a line that matches a pattern."""
    return [f"kernel option {option['name']}" for option in pattern.finditer(line)]


def review_uneditable_kernel_options(text: str) -> Review:
    """Review a file with kernel command lines that this program must not change."""
    review = review_kernel_options(text)
    return Review(text, manual=review.removable + review.manual)


def review_disabled_marker(_: str) -> Review:
    """Review the file whose existence turns cloud-init off."""
    return Review(None, ["cloud-init is disabled"])


def list_files(root: Path) -> Iterator[tuple[Path, Callable[[str], Review]]]:
    """Yield each file from which cloud-init can take an override, and the function to review it."""
    main_config = follow_link(root, root / CLOUD_CONFIG)
    config = parse_mapping(read_text(main_config)) if main_config.is_file() else None
    # conf_d replaces the directory for cloud-init, but not for ds-identify.
    directories = {f"{CLOUD_CONFIG}.d", str((config or {}).get("conf_d") or "").strip(" /")} - {""}
    reviewers = {
        review_cloud_config: (CLOUD_CONFIG, *(f"{name}/*.cfg" for name in sorted(directories))),
        review_ds_identify_config: (DS_IDENTIFY_CONFIG,),
        review_disabled_marker: (DISABLED_MARKER,),
        review_kernel_options: KERNEL_OPTION_FILES,
        review_uneditable_kernel_options: UNEDITABLE_KERNEL_OPTION_FILES,
    }
    for reviewer, patterns in reviewers.items():
        for path in (path for pattern in patterns for path in sorted(root.glob(pattern))):
            if path.name != SEED_LABEL_CONFIG and follow_link(root, path).is_file():
                yield path, reviewer


def follow_link(root: Path, path: Path) -> Path:
    """Return the target of a symbolic link. Absolute links start at the image's root."""
    if not path.is_symlink():
        return path
    target = path.readlink()
    return root / target.relative_to("/") if target.is_absolute() else path.parent / target


def read_text(path: Path) -> str:
    """Return a file's text in a form that can be written back unchanged."""
    return path.read_bytes().decode(errors="surrogateescape")


def main() -> None:
    """Run the command in the arguments."""
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("command", choices=("list", "manual", "remove"))
    parser.add_argument("root", type=Path)
    arguments = parser.parse_args()
    for path, reviewer in list_files(arguments.root):
        name, target = (
            Path("/", path.relative_to(arguments.root)),
            follow_link(arguments.root, path),
        )
        review = reviewer(read_text(target))
        if arguments.command != "remove":
            removable = review.removable if arguments.command == "list" else []
            for setting in removable + review.manual:
                print(f"{name}: {setting}")
        elif review.removable:
            if review.cleaned is None:
                path.unlink()
            else:
                target.write_bytes(review.cleaned.encode(errors="surrogateescape"))
            print(f"removed from {name}, to let the seed apply: {', '.join(review.removable)}")


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(f"seed_overrides.py: {error.filename}: {error.strerror}")
