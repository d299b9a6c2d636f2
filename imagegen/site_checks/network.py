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

from imagegen.base.problems import ImagegenError, Problem, create_uncertain_warning, create_warning
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.documents.site_config import drop_comments, list_commands
from imagegen.media.encodings import decode_file_text
from imagegen.specification.cloud_config.placeholders import fill_placeholders
from imagegen.specification.model import MemberSpec, Nic, Spec
from imagegen.specification.network_renderers import Renderer
from imagegen.specification.nics import (
    is_network_config_disabled,
    list_nics,
    list_renderers,
    name_nics,
    uses_dhcp,
)
from imagegen.specification.setting_types import Address
from imagegen.targets.target import Addressing, load_target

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
_RENDERERS = {Renderer.NETPLAN: "10-netplan", Renderer.NETWORKD: "10-cloud-init"}
_MOVE_IT = (
    "remove it, also from running members, and put its settings into `network`, `nics` or"
    " `network_config`. Or give other interfaces a file of their own, which matches only them"
)
_NAME_THE_NIC = "if it is for another interface, set each member's `mac` or `interface`. Otherwise"


class _SiteText(NamedTuple):
    """A file of the site, or a command, which has no path."""

    setting: str
    path: str
    #: None for a file that the member downloads.
    text: str | None


class _Loss(NamedTuple):
    """An address of etcd that a member loses. Not certain if that depends on the machine."""

    member: str
    address: Address
    is_certain: bool


def check_site_network(spec: Spec) -> Iterator[Problem]:
    """Report each file or command after which a member would boot without the seed's network."""
    texts = list(_list_network_texts(spec))
    losses: dict[_SiteText, _Loss] = {}
    for member in spec.members if texts and _delivers_network(spec) else ():
        for text, loss in _find_losses(spec, member, texts):
            losses.setdefault(text, loss)
    for text, loss in losses.items():
        where = f"extra_user_data.{text.setting}"
        takes, loses = ("takes", "would lose") if loss.is_certain else ("may take", "may lose")
        message = (
            f"{text.path or 'this command'} {takes} the place of the seed's network, so at its"
            f" first reboot {loss.member} {loses} its address {loss.address}"
        )
        if not loss.is_certain:
            hint = _MOVE_IT if text.text is None else f"{_NAME_THE_NIC} {_MOVE_IT}"
            yield create_uncertain_warning(where, message, hint, kind="site-network")
        else:
            warning = create_warning(where, message, _MOVE_IT, kind="site-network")
            # Shell code is only searched for words, so it must not stop a build.
            yield replace(warning, blocks_seeds=bool(text.path))


def _delivers_network(spec: Spec) -> bool:
    """Tell whether a target may give the seed's network to a machine. Most clouds do not."""
    with suppress(ImagegenError):  # another check reports an unknown target
        kinds = {load_target(name).addressing for name in spec.targets}
        return kinds != {Addressing.BY_PLATFORM}
    return True


def _list_network_texts(spec: Spec) -> Iterator[_SiteText]:
    for index, file in enumerate(spec.extra_user_data.get("write_files", ())):
        path = posixpath.normpath(posixpath.join("/", file["path"]))
        if _NETWORK_FILE.match(path) and not file.get("append"):
            text = None if file.get("source") else drop_comments(decode_file_text(file))
            yield _SiteText(f"write_files[{index}]", path, text)
    for key in ("bootcmd", "runcmd"):
        for index, command in enumerate(list_commands(spec, key)):
            if _NETWORK_FILE.search(command):
                yield _SiteText(f"{key}[{index}]", "", command)


def _list_needed_nics(spec: Spec, member: MemberSpec) -> Iterator[tuple[Address, Nic, str]]:
    """Yield each address of etcd that the seed configures, with its NIC and that NIC's name."""
    if member.network_config:
        if not is_network_config_disabled(member.network_config):
            yield member.address, Nic(dhcp=uses_dhcp(spec.network, member)), "eth0"
    elif spec.network or member.nics:
        nics = list_nics(spec.network, member)
        named = list(zip(nics, name_nics(nics), strict=True))
        yield member.address, *named[0]
        for nic, name in named[1:]:
            for address in (interface.ip for interface in nic.addresses):
                if address in (member.peer_address, member.client_address):
                    yield address, nic, name


def _find_losses(
    spec: Spec, member: MemberSpec, texts: Sequence[_SiteText]
) -> Iterator[tuple[_SiteText, _Loss]]:
    """Yield what replaces the member's network, unless the site gives it the same addresses."""
    values = member.get_placeholder_values(spec.cluster, spec.domain)
    own = {text: fill_placeholders(text.text or "", values) for text in texts}
    renderer = list_renderers(spec.distribution, spec.network)[0]
    for address, nic, name in _list_needed_nics(spec, member):
        if _gives_address("\n".join(own.values()), address, nic):
            continue
        rendered = [path.format(nic=name) for path in _RENDERED]
        for text, content in own.items():
            if _overwrites(text.path, content, rendered, renderer):
                yield text, _Loss(member.name, address, is_certain=text.text is not None)
            elif renderer in _RENDERERS and not member.network_config:
                rivals = _list_rivals(text.path, content, f"{_RENDERERS[renderer]}-{name}.network")
                answers = {_matches_nic(nic, name, match) for match in rivals} - {False}
                if answers:
                    yield text, _Loss(member.name, address, is_certain=True in answers)


def _gives_address(text: str, address: Address, nic: Nic) -> bool:
    """Tell whether the site's files give a NIC its address, and do not only name a server."""
    own = re.escape(str(address))
    is_static = re.search(rf"(?i)(?<![\w.:]){own}/|(address\s+|ipaddr=\W?){own}\b", text)
    return bool(is_static or (nic.dhcp and _DHCP.search(text)))


def _overwrites(path: str, content: str, rendered: Sequence[str], renderer: Renderer) -> bool:
    """Tell whether a file, or a command, does away with a file that cloud-init has rendered."""
    if path == _INTERFACES:
        return renderer is Renderer.IFUPDOWN and "interfaces.d" not in content
    if path:
        return path in rendered
    words = " ".join(map("".join, _DESTROYED.findall(content))).split()
    return any(fnmatchcase(file, word.strip("'\"")) for word in words for file in rendered)


def _list_rivals(path: str, content: str, seed_unit: str) -> Iterator[Mapping[str, Any]]:
    """Yield the conditions under which a site's file takes a NIC, in the form of netplan's `match`.

    networkd takes the first of its files by name. netplan merges entries with the same label.
    """
    folder, name = posixpath.split(path)
    if folder == "/etc/systemd/network" and name.endswith(".network") and name <= seed_unit:
        section = re.search(r"(?s)\[Match\](.*?)(?:\n\s*\[|$)", content)
        lines = re.findall(r"(\w+) *= *(.*)", section[1] if section else "")
        yield {key.lower(): value for key, value in lines}
    elif folder == "/etc/netplan" and name.endswith(".yaml"):
        # netplan rejects a file of another form.
        with suppress(yaml.YAMLError, ValueError, KeyError, TypeError, AttributeError):
            network = load_untrusted_mapping(content)["network"]
            for label, device in network.get("ethernets", {}).items():
                if f"10-netplan-{label}.network" < seed_unit:
                    yield dict(device.get("match") or {"name": label})
            for device in (network.get("bonds", {}) | network.get("bridges", {})).values():
                yield from ({"name": port} for port in device.get("interfaces", ()))


def _matches_nic(nic: Nic, name: str, match: Mapping[str, Any]) -> bool | None:
    """Tell whether conditions select a NIC. Return None if only the machine knows that."""
    if mac := match.get("macaddress"):
        return str(mac).lower() == nic.mac if nic.mac else None
    if match.keys() - {"name", "type"} or match.get("type", "ether") != "ether":
        return False
    patterns = str(match.get("name", "*")).split()
    # Without `interface`, udev's name is unknown. A pattern for all NICs still has it.
    names = [name] if nic.interface else ["en", name if nic.mac else "eth"]
    if any(fnmatchcase(known, pattern) for known in names for pattern in patterns):
        return True
    # Without `mac` too, the seed is for the machine's only NIC, whose name begins with "e".
    may_match = not (nic.interface or nic.mac) and any(text.startswith("e") for text in patterns)
    return None if may_match else False
