"""Find the addresses, ports and packages of an existing machine that do not fit the spec."""

from __future__ import annotations

import errno
import re
import shutil
import socket
from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Any

from imagegen.on_member.common.contract import FirstBootConfig, SuitabilityConfig
from imagegen.on_member.common.environment import parse_environment
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import list_matching, locate
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.release import find_pinned_file
from imagegen.on_member.firstboot.addresses import can_bind


def find_missing_addresses(member: FirstBootConfig) -> Iterator[FailedError]:
    """Compare with the interfaces, because `ip_nonlocal_bind` lets a socket bind any address."""
    listing = run_program("ip", "-brief", "address")[1] if shutil.which("ip") else ""
    words = re.findall(r"(?<!peer )(?<= )([\da-f]*[.:][\da-f.:]+)(?=/| peer)", listing)
    for address in member["addresses"]:
        is_listed = not words or address in words or ip_address(address).is_loopback
        if not (is_listed and can_bind(address)):
            message = f"no interface has {address}; found: {', '.join(words) or 'unknown'}"
            yield FailedError(
                message, "correct the member's address in the spec, or use its machine"
            )


def find_used_ports(config: SuitabilityConfig, present: Mapping[str, Any]) -> Iterator[FailedError]:
    """Yield etcd's ports that are in use. An earlier attempt answers on its own peer port."""
    used = {port: host for host, port in config["listeners"] if is_in_use(host, port)}
    for port, host in used.items():
        if port not in present.get("peer_listen", ()):
            hint = "choose other ports under `etcd`; `ss -ltnp` shows the program"
            yield FailedError(f"port {port} of {host} is in use", hint)


def is_in_use(host: str, port: int) -> bool:
    """Tell whether another program listens where etcd has to."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def find_wrong_system(config: SuitabilityConfig) -> Iterator[FailedError]:
    """Check the distribution, and that the spec's etcd is available for this machine."""
    member = config["member"]
    release = parse_environment(locate(member, "etc/os-release").read_text())
    name = release.get("VERSION_CODENAME", "an unknown system")  # Debian testing has no number
    if "VERSION_ID" in release:
        name = f"{release.get('ID')}-{release['VERSION_ID']}"
    if not {name, name.partition(".")[0]} & set(config["systems"]):
        expected = " or ".join(system for system in config["systems"] if "-" in system)
        hint = "set `distribution` in the spec, and build again"
        yield FailedError(f"this machine runs {name}, but the spec is for {expected}", hint)
    if member["install"]["mode"] == "preinstalled" and not shutil.which("etcd"):
        yield FailedError("etcd is not installed", "change install.mode in the spec")
    if member["install"].get("files"):
        find_pinned_file(member)


def find_other_commands(member: FirstBootConfig) -> Iterator[FailedError]:
    """Yield the drop-ins that would start another program than the etcd of the spec."""
    if member["install"]["mode"] == "preinstalled":
        return
    for path in list_matching(locate(member, "etc/systemd/system/etcd.service.d"), "*.conf"):
        if "imagegen" not in path.name and re.search(rb"(?m)^\s*ExecStart\s*=", path.read_bytes()):
            yield FailedError(f"{path} would replace etcd's command", "move that file away")


def find_package_obstacles(
    member: FirstBootConfig, *, is_repeated: bool, has_etcd_data: bool
) -> Iterator[FailedError]:
    """Yield what the machine's owner has left in dpkg's database."""
    if not shutil.which("dpkg-query"):
        return
    _, listing = run_program("dpkg-query", "-W", "-f", "${Package} ${db:Status-Status}\\n")
    states = dict(line.partition(" ")[::2] for line in listing.splitlines())
    if (
        member["install"].get("version")
        and states.get("etcd-server", "not-installed") != "not-installed"
    ):
        hint = "if you need nothing in /var/lib/etcd, run: apt-get purge etcd-server"
        if has_etcd_data:
            hint = "first decide what happens to etcd's data on this machine"
        message = "dpkg still knows the package etcd-server, whose purge deletes /var/lib/etcd"
        yield FailedError(message, hint)
    unfinished = [name for name in states if states[name].startswith(("half-", "unpacked"))]
    # First boot repairs what an earlier attempt has interrupted.
    if unfinished and member["install"]["packages"] and not is_repeated:
        hint = "wait if apt is running. Otherwise `dpkg --audit` names the repair"
        yield FailedError(f"dpkg has not finished installing {', '.join(unfinished)}", hint)
