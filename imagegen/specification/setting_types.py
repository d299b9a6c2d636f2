"""Types of settings for addresses, names, paths, times, sizes and digests."""

import re
from dataclasses import replace
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_interface,
    ip_network,
)
from unicodedata import normalize
from urllib.parse import urlsplit

import yaml

from imagegen.base.timestamps import parse_timestamp
from imagegen.etcd.versions import parse_release
from imagegen.specification.copied_text import PEM_TEXT
from imagegen.specification.key_lines import check_key_line
from imagegen.specification.network_renderers import explain_interface_name
from imagegen.specification.schema import Integer, ParsedSetting, SettingError, Text
from imagegen.specification.yaml_nodes import BOOLEAN, INTEGER, format_node, get_unambiguous_text

type Address = IPv4Address | IPv6Address
type Interface = IPv4Interface | IPv6Interface
type Network = IPv4Network | IPv6Network

#: netplan's word for the destination of a default route, and its meaning by IP version.
DEFAULT_ROUTE = "default"
ALL_ADDRESSES: dict[int, Network] = {4: IPv4Network("0.0.0.0/0"), 6: IPv6Network("::/0")}


class VerbatimText(Text):
    """Text for another program. It may look like a number or a boolean."""

    def read(self, node: yaml.Node, *_context: object) -> str:
        """Return the text as typed. For a list, suggest the comma-separated form."""
        if isinstance(node, yaml.SequenceNode):
            items = ",".join(map(format_node, node.value))
            raise SettingError(f"expected {self.description}, got a list", f"write {items}")
        return super().read(node)

    def get_text(self, node: yaml.ScalarNode) -> str | None:
        """Return the text as typed, or None for a number that YAML versions read differently."""
        # Do not convert numbers such as 010, 0x10 and 1_000: the other program decides what they
        # mean.
        typed = node.tag == BOOLEAN or (node.tag == INTEGER and ":" not in node.value)
        return str(node.value) if typed else get_unambiguous_text(node)


LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
DNS_NAME_PATTERN = rf"(?=.{{1,253}}$)(\*\.)?{LABEL}(\.{LABEL})*"


def _reject_zone_index(text: str) -> str:
    if "%" in text:
        raise ValueError("a zone index (such as %eth0) is valid only on the local machine")
    return text


def parse_address(text: str) -> Address:
    """Return an IP address that can belong to a single machine, or raise ValueError."""
    address = ip_address(_reject_zone_index(text))
    if address.is_multicast or address.is_unspecified or text == "255.255.255.255":
        raise ValueError("it is not a unicast address")
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        raise ValueError(f"it is an IPv4 address; write {address.ipv4_mapped}")
    return address


def parse_member_address(text: str) -> Address:
    """Return an address at which other machines can reach a member, or raise ValueError."""
    address = parse_address(text)
    if address.version == 6 and address.is_link_local:
        raise ValueError("it is link-local, and members need a routable address")
    return address


def parse_mac(text: str) -> str:
    """Return a unicast MAC address in lower case, as cloud-init compares it."""
    mac = text.lower()
    if int(mac[:2], 16) & 1:
        raise ValueError("it is a multicast address")
    if mac == "00:00:00:00:00:00":
        raise ValueError("it is the loopback interface's address")
    return mac


def parse_size(text: str) -> int:
    """Return a size in bytes, from a number and an optional unit: B, KiB, MiB or GiB."""
    digits = text.rstrip(" BKMGi")
    unit = text[len(digits) :].strip()
    if len(digits) > 15:
        raise ValueError("it is too large")
    if not unit and 0 < int(digits) < 128:
        raise ValueError("it is less than 128 bytes")
    return int(digits) * int(1024 ** ("B", "KiB", "MiB", "GiB").index(unit or "B"))


def _find_address(text: str) -> str:
    """Return the only address in a text, such as a URL or an interface's address."""
    # A search that also starts within a word would take quadratic time.
    ipv4 = r"(?<![0-9])[0-9]+(?:\.[0-9]+){3}"
    ipv6 = r"(?<![0-9a-fA-F])[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*"
    addresses = re.findall(f"{ipv4}|{ipv6}", text)
    return addresses[0] if len(addresses) == 1 else ""


def _get_unit(unit: re.Match[str]) -> str:
    """Return the binary unit for a decimal unit, such as MiB for MB; GiB if there is none."""
    return f"{unit[1].upper() or 'G'}iB"


def parse_netmask(netmask: str) -> str:
    """Return the prefix length of a netmask, or an empty string if it is not valid."""
    try:
        return str(ip_network(f"0.0.0.0/{netmask}").prefixlen)
    except ValueError:
        return ""


def find_version(text: str) -> str:
    """Return the version in a text such as ``v3.6.14`` or ``3.5.16+ds-1``."""
    match = re.search(r"3\.[0-9]+(\.[0-9]+)?", text)
    return match[0] if match else ""


def check_url(url: str) -> str:
    """Return a URL if its host and port are valid, or raise ValueError."""
    try:
        urlsplit(url).port  # noqa: B018 - raises ValueError
    except ValueError:
        raise ValueError("its host or port is not valid") from None
    return url


def _parse_interface(text: str) -> Interface:
    """Return an address with its prefix length if it can be assigned to a NIC."""
    interface = ip_interface(_reject_zone_index(text))
    parse_address(str(interface.ip))
    if interface.network.prefixlen == 0:
        raise ValueError("a network with prefix length 0 would contain every address")
    return interface


def _parse_destination(text: str) -> Network:
    return ALL_ADDRESSES[4] if text == DEFAULT_ROUTE else ip_network(_reject_zone_index(text))


def _suggest_destination(text: str) -> str:
    """Return the network that an address is in, or `default` for its synonyms in other programs."""
    if re.fullmatch(r"(?i)default\W?(route|gateway|gw|[46])?|any|all|\*|0(\.0)*/0", text):
        return DEFAULT_ROUTE
    try:
        return str(ip_network("/".join(text.split()), strict=False))
    except ValueError:
        return ""


def _check_interface_name(text: str) -> str:
    if reason := explain_interface_name(text):
        raise ValueError(f"it {reason}")
    return text


def _check_endpoint(text: str) -> str:
    url = urlsplit(f"//{text}")
    _check_host(url.hostname or "")
    _ = url.port  # raises ValueError for a number that is too large
    return text


def _check_host(text: str) -> str:
    if ":" in text or re.fullmatch(r"[0-9.]+", text):
        ip_address(text)
    return text


def _suggest_label(text: str) -> str:
    """Return a similar host name, without accents and domain."""
    plain = re.sub("[\u0300-\u036f]", "", normalize("NFKD", text)).lower()
    return re.sub("[^a-z0-9]+", "-", plain.partition(".")[0]).strip("-")


def _normalize_path(text: str) -> str:
    if {".", ".."} & set(text.split("/")):
        raise ValueError("'.' and '..' are not allowed")
    return text.removesuffix("/")


DAYS = Integer(1, 36_500, unit="days")
HEARTBEAT = Integer(1, 10_000, unit="milliseconds")
ELECTION = Integer(5, 50_000, unit="milliseconds")
HOST_LABEL = Text(
    description="a host name",
    pattern=LABEL,
    hint="use up to 63 lower-case letters, digits and hyphens; do not start or end with a hyphen"
    " (RFC 1123)",
    suggest=_suggest_label,
)
CLIENT_NAME = Text(
    description="a client name",
    pattern=rf"(?=.{{1,63}}$){LABEL}(\.{LABEL})*",
    hint="use a name such as app: at most 63 lower-case letters, digits, '-' and '.'",
)
DNS_NAME = Text(
    description="a DNS name",
    pattern=DNS_NAME_PATTERN,
    hint="use dot-separated labels of lower-case letters, digits and '-' (RFC 1123)",
    suggest=lambda text: text.lower().strip("."),
)
DOMAIN = Text(
    description="a DNS domain",
    pattern=rf"(?=.{{1,189}}$){LABEL}(\.{LABEL})*",  # a member's name needs the other 64 characters
    hint="use a name such as example.org",
    suggest=lambda text: text.lower().strip("*."),
)
ENDPOINT = Text(
    description="an endpoint",
    pattern=rf"(?=.{{1,253}}$)({LABEL}(\.{LABEL})*|\[[0-9a-f:]+\])(:[1-9][0-9]*)?",
    parse=_check_endpoint,
    hint='use `names`, or a host such as etcd.example.org, 10.240.0.10:2379 or "[fd00::10]"',
    suggest=lambda text: text.lower().removeprefix("https://").rstrip("/."),
)
ADDRESS = ParsedSetting(
    description="an IP address",
    parse=parse_address,
    hint="use an address such as 10.240.0.11",
    suggest=_find_address,
)
HOST = Text(
    description="a host",
    pattern=r"[A-Za-z0-9.:-]+",
    parse=_check_host,
    hint="use an IP address, or a name such as ntp.example.org",
    suggest=lambda text: next(iter(re.findall(r"[\w-]+(?:\.[\w-]+)+", text, re.ASCII)), ""),
)
MEMBER_ADDRESS = ParsedSetting(
    description="a reachable IP address",
    parse=parse_member_address,
    hint="use an IP address such as 10.240.0.11; each member needs a fixed address that is known"
    " before the build, also with DHCP or dns_names: see `imagegen docs network fixed-addresses`",
    suggest=_find_address,
)
INTERFACE = ParsedSetting(
    description="an address in CIDR notation",
    pattern=r"[^/]+/[0-9]+",
    parse=_parse_interface,
    hint="use an address such as 10.240.0.11/24",
)
DESTINATION = ParsedSetting(
    description="a network",
    parse=_parse_destination,
    hint="use `default`, or a network with its host bits set to zero, such as 10.0.0.0/8",
    suggest=_suggest_destination,
)
MAC = Text(
    description="a MAC address",
    pattern=r"([0-9a-fA-F]{2}:){5}[0-9a-fA-F]{2}",
    parse=parse_mac,
    hint='write six pairs of hexadecimal digits in quotes, such as "52:54:00:12:34:56"',
    suggest=lambda text: ":".join(re.findall("[0-9a-f]{2}", re.sub("[^0-9a-f]", "", text.lower()))),
)
SEED_LABEL = Text(
    description="a volume label",
    pattern="[a-z][a-z0-9-]{0,10}",
    hint="use up to 11 lower-case letters, digits and '-', starting with a letter (FAT labels are"
    " limited to 11 characters)",
)
INTERFACE_NAME = Text(
    description="an interface name",
    pattern=r"[a-zA-Z0-9_.-]+",
    parse=_check_interface_name,
    hint="use a name such as ens3",
)
ABSOLUTE_PATH = Text(
    description="an absolute path",
    pattern=r"(/[A-Za-z0-9._@:+-]+)+/?",
    parse=_normalize_path,
    hint="use a path such as /var/lib/etcd, with only letters, digits and the characters /._@:+-",
)
#: A name with one star, and at least one other character.
_DISK_PATTERN = r"/dev/disk/by-(id|path)/(?=..)[A-Za-z0-9._@:+-]*\*[A-Za-z0-9._@:+-]*"
DEVICE = replace(
    ABSOLUTE_PATH,
    description="an absolute path or a pattern for a disk",
    pattern=f"{ABSOLUTE_PATH.pattern}|{_DISK_PATTERN}",
    hint="use a path such as /dev/disk/by-id/virtio-etcd-data, or a name in /dev/disk/by-id or"
    " /dev/disk/by-path with only one `*` and some other characters",
    suggest=lambda text: f"/dev/{text}" if text.isalnum() else "",
)
FILE_NAME = Text(
    description="a file name",
    pattern=r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}",
    hint="use a name such as kubernetes.pem, with only letters, digits, '.', '_' and '-'",
)
INSTANT = ParsedSetting(
    description="a time",
    parse=parse_timestamp,
    hint='use a quoted RFC 3339 timestamp, such as "2026-12-01T00:00:00Z"',
)
URL = Text(
    description="a URL",
    pattern=r"https?://[^\s/?#\"']+(/[^\s\"']*)?",
    parse=check_url,
    hint="use a URL such as http://mirror.example.org/debian",
)
DIRECTORY_URL = replace(
    URL,
    description="the URL of a directory",
    pattern=r"(https?://[^\s/?#\"'@]+|file://(?=/))(/[^\s?#\"']*)?",
    hint="use a URL such as https://www.example.org/etcd, or file:///mnt/share for a local path",
)
SIZE = ParsedSetting(
    description="a size",
    pattern=r"[0-9]+ ?(B|KiB|MiB|GiB)?",
    parse=parse_size,
    hint="use a size such as 8GiB, or a number of bytes",
    suggest=lambda text: re.sub(r" ?([KMG]?)i?B?$", _get_unit, text.strip(), count=1, flags=re.I),
)
RETENTION = Text(
    description="a duration or a number of revisions",
    pattern=r"([0-9]+(h|m|s))+|[0-9]+ revisions?",
    hint="use a duration such as 8h, or a revision count such as 1000 revisions",
)
LINE = Text(
    description="a line of text",
    pattern=r"[^\x00-\x1f\x7f]+",
    hint="remove line breaks and other control characters",
)
LOCAL_FILE = Text(
    description="a file name",
    pattern=rf"(?!.*(?:{PEM_TEXT}))" + str(LINE.pattern),
    hint="save the text as a file next to the spec, and write the file's name here",
)
SHA256 = Text(
    description="a SHA-256",
    pattern=r"[0-9a-fA-F]{64}",
    parse=str.lower,
    hint="use 64 hexadecimal digits, as printed by `imagegen pin FILE`",
)
ETCD_VERSION = ParsedSetting(
    description="a supported etcd version",
    pattern=r"3\.[0-9]+(\.[0-9]+)?",
    parse=parse_release,
    hint='use a quoted version number, such as "3.5" or "3.5.16"',
    suggest=find_version,
)
PACKAGE = Text(
    description="a package",
    pattern=r"[a-z0-9][a-z0-9+.-]+(=[A-Za-z0-9.+:~-]+)?",
    hint="use a name, or name=version",
)
SSH_PUBLIC_KEY = Text(
    description="an SSH public key",
    pattern=r"[^\x00-\x08\x0a-\x1f\x7f-\x9f]+",  # one line
    parse=check_key_line,
    hint="paste the key itself (one authorized_keys line), not a file path; to convert a PuTTY "
    "key, run: ssh-keygen -i -f FILE",
)
