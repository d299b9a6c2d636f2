"""Find a site's files and commands that take the seed's network away from a member.

cloud-init renders the network only at first boot, and before it writes the site's files. So such a
member becomes healthy, and loses its address at its first reboot.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

import yaml

from imagegen.base.problems import Problem, create_warning
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.documents.site_config import drop_comments, list_commands
from imagegen.media.encodings import decode_file_text
from imagegen.specification.cloud_config.placeholders import fill_placeholders
from imagegen.specification.model import MemberSpec, Spec
from imagegen.specification.network_renderers import Renderer
from imagegen.specification.nics import (
    is_network_config_disabled,
    list_nics,
    list_renderers,
    name_nics,
    uses_dhcp,
)

#: The files into which cloud-init renders a seed's network.
_RENDERED = (
    "/etc/netplan/50-cloud-init.yaml",
    "/etc/network/interfaces.d/50-cloud-init",
    "/etc/network/interfaces.d/50-cloud-init.cfg",
    "/etc/systemd/network/10-cloud-init-{nic}.network",
    "/etc/NetworkManager/system-connections/cloud-init-{nic}.nmconnection",
    "/etc/sysconfig/network-scripts/ifcfg-{nic}",
)
_NETWORK_FILE = re.compile(
    r"/etc/(netplan|network|systemd/network|NetworkManager|sysconfig/network-scripts)/"
)
_INTERFACES = "/etc/network/interfaces"
_DHCP = re.compile(
    r"(?i)dhcp[46]?\W+(true|yes|on|ipv[46])\b|(inet6? |bootproto=\W?)dhcp|method=auto"
)
#: What a command deletes, moves away or overwrites.
_DESTROYED = re.compile(
    r"\b(?:rm|mv|tee(?! -a)) ([^;&|<>\n]*)|(?<!>)> *(\S+)|\b(?:cp|install) [^;&|\n]* (\S+)"
)


class _SiteText(NamedTuple):
    """A file of the site, or a command, which has no path."""

    setting: str
    path: str
    text: str


def check_site_network(spec: Spec) -> Iterator[Problem]:
    """Report each file or command after which a member would boot without the seed's network."""
    texts = list(_list_network_texts(spec))
    victims: dict[_SiteText, list[MemberSpec]] = {}
    for member in spec.members if texts else ():
        if _has_seed_network(spec, member):
            for text in _find_replacements(spec, member, texts):
                victims.setdefault(text, []).append(member)
    for text, members in victims.items():
        message = (
            f"{text.path or 'this command'} takes the place of the seed's network, so at its first"
            f" reboot {members[0].name} would lose its address, {members[0].address}"
        )
        hint = (
            "remove it, and put its settings into `network`, `nics` or `network_config`. Or give"
            " other interfaces a file of their own, which matches only them"
        )
        warning = create_warning(f"extra_user_data.{text.setting}", message, hint, kind="network")
        # Shell code is only searched for words, so it must not stop a build.
        yield replace(warning, blocks_seeds=bool(text.path))


def _has_seed_network(spec: Spec, member: MemberSpec) -> bool:
    if member.network_config:
        return not is_network_config_disabled(member.network_config)
    return bool(spec.network or member.nics)


def _list_network_texts(spec: Spec) -> Iterator[_SiteText]:
    for index, file in enumerate(spec.extra_user_data.get("write_files", ())):
        path = posixpath.normpath(posixpath.join("/", file["path"]))
        # What a member downloads is unknown.
        if _NETWORK_FILE.match(path) and not (file.get("append") or file.get("source")):
            yield _SiteText(f"write_files[{index}]", path, drop_comments(decode_file_text(file)))
    for key in ("bootcmd", "runcmd"):
        for index, command in enumerate(list_commands(spec, key)):
            if _NETWORK_FILE.search(command):
                yield _SiteText(f"{key}[{index}]", "", command)


def _find_replacements(
    spec: Spec, member: MemberSpec, texts: Sequence[_SiteText]
) -> Iterator[_SiteText]:
    """Yield what replaces the member's network, unless the site gives it the same address."""
    values = member.get_placeholder_values(spec.cluster, spec.domain)
    own = {text: fill_placeholders(text.text, values) for text in texts}
    # A gateway or a name server has no prefix length, but ifupdown may not have one either.
    address = re.escape(str(member.address))
    gives_address = re.compile(rf"(?i)(?<![\w.:]){address}/|(address\s+|ipaddr=\W?){address}\b")
    keeps_address = _DHCP if uses_dhcp(spec.network, member) else gives_address
    if any(keeps_address.search(text) or gives_address.search(text) for text in own.values()):
        return
    nic = name_nics(list_nics(spec.network, member))[0]
    rendered = [path.format(nic=nic) for path in _RENDERED]
    for text, content in own.items():
        if not text.path:
            replaces = _destroys(content, rendered)
        elif text.path == _INTERFACES:
            is_used = list_renderers(spec.distribution, spec.network)[0] is Renderer.IFUPDOWN
            replaces = is_used and "interfaces.d" not in content
        else:
            replaces = text.path in rendered or _outranks(spec, member, text.path, content)
        if replaces:
            yield text


def _destroys(command: str, paths: Sequence[str]) -> bool:
    words = " ".join(map("".join, _DESTROYED.findall(command))).split()
    return any(fnmatchcase(path, word.strip("'\"")) for word in words for path in paths)


def _outranks(spec: Spec, member: MemberSpec, path: str, content: str) -> bool:
    """Tell whether networkd prefers a file for the member's NIC: it takes the first by name."""
    prefixes = {Renderer.NETPLAN: "10-netplan", Renderer.NETWORKD: "10-cloud-init"}
    prefix = prefixes.get(list_renderers(spec.distribution, spec.network)[0])
    if not prefix or member.network_config:
        return False
    nic = name_nics(list_nics(spec.network, member))[0]
    return any(
        unit < f"{prefix}-{nic}.network" and _matches_nic(member, nic, match)
        for unit, match in _list_units(path, content)
    )


def _list_units(path: str, content: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield networkd's files that follow from a site's file, with the `match` of netplan."""
    folder, name = posixpath.split(path)
    if folder == "/etc/systemd/network" and name.endswith(".network"):
        section = re.search(r"(?s)\[Match\](.*?)(?:\n\s*\[|$)", content)
        lines = re.findall(r"(\w+) *= *(.*)", section[1] if section else "")
        yield name, {key.lower(): value for key, value in lines}
    elif folder == "/etc/netplan" and name.endswith(".yaml"):
        # netplan rejects a file of another form.
        with suppress(yaml.YAMLError, ValueError, KeyError, TypeError, AttributeError):
            for label, device in load_untrusted_mapping(content)["network"]["ethernets"].items():
                yield f"10-netplan-{label}.network", dict(device.get("match") or {"name": label})


def _matches_nic(member: MemberSpec, nic: str, match: Mapping[str, Any]) -> bool:
    """Tell whether conditions evidently select the member's first NIC."""
    if mac := match.get("macaddress"):
        return str(mac).lower() == member.mac
    if match.keys() - {"name", "type"} or match.get("type", "ether") != "ether":
        return False
    # Without `interface`, only the machine knows udev's name. A pattern for all NICs still has it.
    names = [nic] if member.interface else ["en", nic if member.mac else "eth"]
    patterns = str(match.get("name", "*")).split()
    return any(fnmatchcase(name, pattern) for name in names for pattern in patterns)
