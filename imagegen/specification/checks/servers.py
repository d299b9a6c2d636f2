"""Check the addresses of members, and of servers for names, packages and time."""

import re
from collections.abc import Iterator
from pathlib import PurePosixPath
from posixpath import normpath
from urllib.parse import unquote, urlsplit

from imagegen.etcd.variable_checks import is_loopback
from imagegen.specification.nics import iterate_values
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_seed_error,
    create_warning,
)

_MEMBERS = tuple(("members", int, key) for key in ("address", "peer_address", "client_address"))
#: Settings with an address, a URL or a document with several of them.
_SERVERS = (
    ("network", "dns", int),
    ("ntp", "servers", int),
    ("install", "apt", "proxy"),
    ("install", "apt", "mirror"),
    ("install", "apt", "security_mirror"),
    ("install", "apt", "sources", int, "uri"),
    ("install", "release", "proxy"),
    ("install", "release", "url"),
    ("backup", "repository"),
    ("renewal", "url"),
    ("members", int, "network_config"),
    ("extra_user_data", "apt"),
    ("extra_user_data", "ntp"),
    ("extra_user_data", "resolv_conf"),
)
#: Keys of a route in network-config, in which 0.0.0.0 is not the address of a server.
_DESTINATIONS = ("to", "network", "destination", "netmask")
#: What ProtectHome, PrivateTmp and PrivateDevices hide from imagegen-renewal.service.
_HIDDEN_FROM_RENEWAL = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")  # noqa: S108


def check_loopback_addresses(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about loopback addresses, which were probably copied from a workstation.

    This is only a warning, because the image may contain such a server.
    """
    shapes = _SERVERS + (_MEMBERS if spec.count("members", int) > 1 else ())
    hosts = (
        # Addresses of the machine itself have a prefix length, and those of servers do not.
        (path, _get_host(str(value)))
        for shape in shapes
        for path, setting in spec.iterate(object, *shape)
        for key, value in iterate_values(setting)
        if key not in _DESTINATIONS
    )
    for path, host in filter(lambda item: _is_local(item[1]), hosts):
        yield create_warning(
            path,
            f"{host} is a loopback address, so each member would connect to itself",
            "use an address that the members can reach"
            + ("; `resolvectl dns` lists the upstream DNS servers" if path[0] == "network" else ""),
        )


def check_renewal_directory(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the members' unit can read a directory in `renewal.url`."""
    url = urlsplit(spec.get(str, "renewal", "url") or "")
    if url.scheme != "file":
        return
    directory = PurePosixPath(normpath("/" + unquote(url.path).lstrip("/")))
    for hidden in filter(directory.is_relative_to, _HIDDEN_FROM_RENEWAL):
        yield create_seed_error(
            ("renewal", "url"),
            "members would never renew their certificates: the sandboxed renewal service cannot"
            f" access {hidden}",
            "mount the directory elsewhere on the members, and use a URL such as file:///mnt/etcd",
        )


def _get_host(text: str) -> str:
    """Return the host of the first URL in a text, or the text if it does not contain a URL."""
    match = re.search(r"://([^/@\s]*@)?\[?((?<=\[)[^]]+|[^/:\s\"']+)", text)
    return match[2] if match else text


def _is_local(host: str) -> bool:
    """Return whether a machine reaches itself by this address or name."""
    name = host.lower().removesuffix(".")
    return (
        name in ("0.0.0.0", "::")  # noqa: S104 - compared, not bound
        or bool(is_loopback(name))
        or name.endswith((".localhost", ".localdomain", "ip6-localhost", "ip6-loopback"))
    )
