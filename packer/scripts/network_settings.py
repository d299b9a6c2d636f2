#!/usr/bin/env python3
"""Find an image's own settings for Ethernet NICs, which would compete with those of a seed.

    network_settings.py list ROOT      print them for verify.sh
    network_settings.py remove ROOT    remove those that would stop a member

A member that keeps the build's DHCP setting connects from its lease. That address is not in its
certificate, so the other members reject it.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from findings import Finding, has_program, name_in_image, print_findings
from seed_overrides import follow_link, get_section, parse_mapping, read_text

INTERFACES = "etc/network/interfaces"
#: cloud-init writes a seed's settings to this file if the image has ifupdown.
SEED_INTERFACES = f"{INTERFACES}.d/50-cloud-init"
#: networkd uses the first file that matches. The names of a seed's files sort before this one.
AFTER_SEED_NETWORKS = "10-netplan."
#: The names of Ethernet NICs, with aliases and without VLANs. host0 is a container's NIC.
ETHERNET = re.compile(r"(?:en|eth|em|host|p\d+p|e?[*?\[])[^.]*")
#: What hypervisors usually call a machine's first NIC. A mounted image does not show its own.
FIRST_NICS = (
    *("eth0", "eno1", "enX0", "host0", "enp0s2", "enp0s3", "enp0s18", "enp1s0", "enp6s18"),
    *("ens3", "ens5", "ens18", "ens32", "ens33", "ens160", "ens192"),
)
#: The program of each renderer.
PROGRAMS = {
    "eni": "sbin/ifup",
    "netplan": "sbin/netplan",
    "networkd": "bin/networkctl",
    "network-manager": "bin/nmcli",
}
STANZA = re.compile(r"^(?=[ \t]*(?:iface|auto|allow-\S+|mapping|rename|source\S*)\s)", re.M)
SOURCE = re.compile(r"^[ \t]*source(-directory)?[ \t]+(\S+)", re.M)


@dataclass(frozen=True)
class NicSettings:
    """A file that configures NICs."""

    path: Path
    nics: list[str]
    """Their names, or patterns for them."""
    cleaned: str = ""
    """The rest of the file."""
    is_fallback: bool = False
    """Whether the file applies only to NICs that a seed does not configure."""


def read_files(root: Path, *patterns: str) -> Iterator[tuple[Path, str]]:
    """Yield the matching files with their texts."""
    for path in sorted({path for pattern in patterns for path in root.glob(pattern)}):
        if (target := follow_link(root, path)).is_file():
            yield path, read_text(target)


def list_values(key: str, text: str) -> list[str]:
    """Return the words of all lines `KEY=VALUE`."""
    values = re.findall(rf"^[ \t]*{key}[ \t]*=(.*)", text, re.M)
    return [word.strip("\"'") for value in values for word in value.split()]


def select_ethernet(names: list[str]) -> list[str]:
    """Return the names of Ethernet NICs. A file without names applies to any NIC."""
    return [name for name in names or ["*"] if ETHERNET.fullmatch(name)]


def list_sources(root: Path) -> Iterator[str]:
    """Yield the patterns of the files that /etc/network/interfaces includes."""
    for _, text in read_files(root, INTERFACES):
        for is_directory, pattern in SOURCE.findall(text):
            path = Path("/etc/network", pattern, "*" if is_directory else "")
            yield str(path).lstrip("/")


def find_ifupdown(root: Path) -> Iterator[NicSettings]:
    """Yield the files of ifupdown, which applies all stanzas of a NIC."""
    for path, text in read_files(root, INTERFACES, *list_sources(root)):
        names = re.findall(r"^[ \t]*iface\s+(\S+)\s+inet6?\s+(?!manual)\w", text, re.M)
        if names and (nics := select_ethernet(names)) and path != root / SEED_INTERFACES:
            rest = "".join(remove_nics(stanza, nics) for stanza in STANZA.split(text))
            yield NicSettings(path, nics, cleaned=rest or "\n")


def remove_nics(stanza: str, nics: list[str]) -> str:
    """Return what remains of a stanza of ifupdown without these NICs."""
    first_line, _, rest = stanza.partition("\n")
    keyword, *names = first_line.split() or [""]
    if not set(names) & set(nics) or not keyword.startswith(("iface", "auto", "allow-")):
        return stanza
    others = [name for name in names if name not in nics]
    if keyword == "iface" or not others:
        return ""
    return f"{keyword} {' '.join(others)}\n{rest}"


def find_networkd(root: Path) -> Iterator[NicSettings]:
    """Yield the files of systemd-networkd."""
    for path, text in read_files(root, "etc/systemd/network/*.network"):
        is_ethernet = "ether" in (list_values("Type", text) or ["ether"])
        is_virtual = list_values("Kind", text) not in ([], ["!*"])
        # Such files select a further NIC of a cloud, or are cloud-init's own.
        is_special = list_values("Unmanaged", text) or path.name.startswith("10-cloud-init-")
        nics = select_ethernet(list_values("Name", text))
        if nics and is_ethernet and not is_virtual and not is_special:
            is_fallback = path.name > AFTER_SEED_NETWORKS and not uses_ifupdown(root)
            yield NicSettings(path, nics, is_fallback=is_fallback)


def find_network_manager(root: Path) -> Iterator[NicSettings]:
    """Yield NetworkManager's connections, in both of its formats."""
    for path, text in read_files(root, "etc/NetworkManager/system-connections/*"):
        is_ethernet = {"ethernet", "802-3-ethernet"} & set(list_values("type", text))
        if is_ethernet and list_values("autoconnect", text) != ["false"]:
            yield NicSettings(path, list_values("interface-name", text) or ["*"])
    for path, text in read_files(root, "etc/sysconfig/network-scripts/ifcfg-*"):
        nics = select_ethernet(list_values("DEVICE", text))
        if nics and list_values("ONBOOT", text) != ["no"]:
            yield NicSettings(path, nics)


def find_netplan(root: Path) -> Iterator[NicSettings]:
    """Yield the files that netplan merges with a seed's. seal.sh empties /etc/netplan itself."""
    for path, text in read_files(root, "usr/lib/netplan/*.yaml"):
        if get_section(get_section(parse_mapping(text) or {}, "network"), "ethernets"):
            yield NicSettings(path, ["*"])


def find_settings(root: Path) -> Iterator[NicSettings]:
    """Yield the files of all renderers."""
    for find in (find_ifupdown, find_networkd, find_network_manager, find_netplan):
        yield from find(root)


def would_stop_member(root: Path, settings: NicSettings) -> bool:
    """Tell whether a file competes with a seed, and is not meant for a member's further NIC."""
    if settings.is_fallback:
        return False
    if settings.path == root / INTERFACES:
        return True
    present = [path.name for path in root.glob("sys/class/net/*")] or FIRST_NICS
    return any(fnmatch(name, nic.partition(":")[0]) for name in present for nic in settings.nics)


def read_renderers(root: Path) -> tuple[Path, list[str]] | None:
    """Return the last file that tells cloud-init which renderers to try, and their names."""
    files = (
        *read_files(root, "etc/cloud/cloud.cfg"),
        *read_files(root, "etc/cloud/cloud.cfg.d/*.cfg"),
    )
    for path, text in reversed(files):
        network = get_section(get_section(parse_mapping(text) or {}, "system_info"), "network")
        if renderers := network.get("renderers"):
            return path, renderers
    return None


def select_installed(root: Path, renderers: list[str]) -> list[str]:
    """Return those of the renderers whose programs the image has."""
    return [name for name in renderers if name in PROGRAMS and has_program(root, PROGRAMS[name])]


def uses_ifupdown(root: Path) -> bool:
    """Tell whether cloud-init chooses ifupdown, which it prefers unless its settings differ."""
    _, renderers = read_renderers(root) or (None, ["eni"])
    return select_installed(root, renderers)[:1] == ["eni"] and (root / INTERFACES).exists()


def check_renderers(root: Path) -> Iterator[Finding]:
    """Report an image on which cloud-init cannot configure any network."""
    if (setting := read_renderers(root)) and has_program(root, "bin/cloud-init"):
        path, renderers = setting
        if {*renderers} <= PROGRAMS.keys() and not select_installed(root, renderers):
            description = f"none of its network renderers is installed: {', '.join(renderers)}"
            yield Finding("problem", path, description, "install one, or remove `renderers`")


def check_ifupdown(root: Path) -> Iterator[Finding]:
    """Report what a seed needs on an image with ifupdown."""
    path = root / INTERFACES
    remedy = "in the spec, set `network.renderer: ifupdown`, and each member's `mac` or `interface`"
    yield Finding("warning", path, "this image uses ifupdown instead of netplan", remedy)
    if not any(fnmatch(SEED_INTERFACES, pattern) for pattern in list_sources(root)):
        remedy = "add the line `source /etc/network/interfaces.d/*`"
        yield Finding("problem", path, "ifupdown does not read a seed's settings", remedy)
    unit = root / "usr/lib/systemd/system/networking.service"
    wanted = {link.name for link in root.glob("etc/systemd/system/*.wants/*")}
    if unit.exists() and unit.name not in wanted:
        yield Finding("problem", unit, "this unit is disabled", "run `systemctl enable networking`")
    for file, text in read_files(root, INTERFACES, *list_sources(root)):
        for link in re.findall(r"^[ \t]*iface\s+(\S+)\s+inet6?\s+dhcp", text, re.M):
            if not ETHERNET.fullmatch(link):
                remedy = "remove it if members would reach each other from that address"
                yield Finding("warning", file, f"{link} gets an address from DHCP", remedy)
    if not has_program(root, "sbin/resolvconf"):
        description = "members keep the build's name servers, and ignore network.dns"
        remedy = "add resolvconf to EXTRA_PACKAGES"
        yield Finding("warning", root / "etc/resolv.conf", description, remedy)


def check_image(root: Path) -> Iterator[Finding]:
    """Yield all findings about the network."""
    for settings in find_settings(root):
        description = f"the image has its own settings for {', '.join(sorted(set(settings.nics)))}"
        if would_stop_member(root, settings):
            remedy = "remove them, as `prepare-image.sh seal` does"
            yield Finding("problem", settings.path, description, remedy)
        else:
            remedy = "remove them, unless they are for a NIC that the spec does not configure"
            yield Finding("warning", settings.path, description, remedy)
    yield from check_renderers(root)
    if uses_ifupdown(root):
        yield from check_ifupdown(root)
    dhcpcd = root / "etc/systemd/system/multi-user.target.wants/dhcpcd.service"
    if dhcpcd.is_symlink():
        description = "dhcpcd can add a lease to a member's static address"
        yield Finding("warning", dhcpcd, description, "run `systemctl disable dhcpcd`")


def remove_settings(root: Path) -> None:
    """Remove the settings that would stop a member, and print their files."""
    for settings in find_settings(root):
        if not would_stop_member(root, settings):
            continue
        if settings.cleaned:
            content = settings.cleaned.encode(errors="surrogateescape")
            follow_link(root, settings.path).write_bytes(content)
        else:
            settings.path.unlink()
        name, nics = name_in_image(root, settings.path), ", ".join(sorted(set(settings.nics)))
        print(f"removed from {name}, to let the seed apply: the settings for {nics}")


def main() -> None:
    """Run the command in the arguments."""
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("command", choices=("list", "remove"))
    parser.add_argument("root", type=Path)
    arguments = parser.parse_args()
    if arguments.command == "remove":
        remove_settings(arguments.root)
    else:
        print_findings(arguments.root, check_image(arguments.root))


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(f"network_settings.py: {error.filename}: {error.strerror}")
