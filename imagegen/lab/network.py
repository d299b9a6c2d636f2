"""The lab's LAN: a bridge with the addresses of the spec's routers and name servers.

It is in separate namespaces, so its addresses cannot conflict with those of this machine, and
members cannot be reached from outside. With outbound access, the machines can connect to package
mirrors.
"""

import errno
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import ip_interface, ip_network
from pathlib import Path
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError
from imagegen.cluster.cluster import Cluster
from imagegen.lab.programs import run_program
from imagegen.specification.model import Apt, Install, Nic, Spec
from imagegen.specification.nics import list_nics
from imagegen.specification.setting_types import Address, Interface

BRIDGE = "lan"
#: Creates the interfaces of the machines, and the one for outbound access.
TUN_DEVICE = Path("/dev/net/tun")
#: Prefix length of networks with DHCP, for which the spec has none.
DHCP_PREFIX = 24
#: Interface for outbound access.
OUT = "out"
#: Link-local addresses (RFC 3927) for outbound access, which neither a spec nor this machine's
#: network uses. pasta(1) forwards DNS queries to the last one to this machine's name server.
_LAB_ADDRESS, _GATEWAY, _NAME_SERVER = "169.254.77.2", "169.254.77.1", "169.254.77.3"
#: Command that forwards connections from the lab. The ID of a process in the lab is appended.
FORWARDER = (
    *("pasta", "--quiet", "--foreground", "--config-net", "--ipv4-only", "--ns-ifname", OUT),
    *("--address", _LAB_ADDRESS, "--netmask", "24", "--gateway", _GATEWAY),
    *("--dns-forward", _NAME_SERVER),
    *("--tcp-ports", "none", "--udp-ports", "none", "--tcp-ns", "none", "--udp-ns", "none"),
    "--no-map-gw",  # do not give the lab access to services on this machine's loopback address
    # By default, pasta changes from root to nobody, and then cannot enter root's namespaces.
    *(() if os.geteuid() else ("--runas", "0:0")),
)
#: DNS queries to any server are answered by this machine's name server. Packets in state invalid
#: are dropped, because Debian 12's pasta updates windows with segments that lack the ACK flag
#: (required by RFC 9293, 3.1). Otherwise the lab's end would reset the connection.
_RULES = """
table ip lab {{
  chain dns {{
    type nat hook prerouting priority -100;
    udp dport 53 dnat to {names}
    tcp dport 53 dnat to {names}
  }}
  chain outbound {{
    type filter hook forward priority 0;
    ct state established accept
    oifname != "{out}" accept
    ip daddr {names} accept
    tcp dport {{ {ports} }} accept
    reject
  }}
  chain masquerade_outbound {{
    type nat hook postrouting priority 100;
    oifname "{out}" masquerade
  }}
  chain drop_invalid {{
    type filter hook input priority 0;
    ct state invalid drop
  }}
}}
"""


@dataclass(frozen=True, slots=True)
class LabNetwork:
    """The network of a lab, identified by a process in its namespaces."""

    process: int

    def enter_command(self, *argv: str) -> tuple[str, ...]:
        """Return the command line that runs ``argv`` in the lab's namespaces."""
        namespaces = ("--user", "--net", "--pid", "--preserve-credentials")
        return ("nsenter", f"--target={self.process}", *namespaces, "--", *argv)

    def run_ip_commands(self, lines: Iterable[str]) -> None:
        """Run commands for ``ip -batch``, to set up the LAN."""
        run_program(self.enter_command("ip", "-batch", "-"), text="\n".join(lines))

    def serve_dhcp(self, addresses: Mapping[str, Address]) -> None:
        """Start a DHCP server that assigns these addresses by MAC address."""
        network = ip_interface(f"{next(iter(addresses.values()))}/{DHCP_PREFIX}").network
        options = (
            *("--conf-file=/dev/null", "--port=0", f"--interface={BRIDGE}", "--bind-interfaces"),
            *("--leasefile-ro", f"--dhcp-range={network.network_address},static"),
            "--dhcp-option=option:dns-server,0.0.0.0",
            *(f"--dhcp-host={mac},{address}" for mac, address in addresses.items()),
        )
        # Do not start dnsmasq as a daemon: it would change its groups, which fails in a namespace
        # with one user.
        command = ("sh", "-c", 'dnsmasq --no-daemon "$@" >/dev/null 2>&1 &', "sh", *options)
        run_program(self.enter_command(*command))

    def serve_files(self, directory: Path, port: int) -> None:
        """Start a web server for the files of a directory, on all addresses of the LAN's bridge."""
        server = f'"$0" -m http.server --directory "$1" {port} >/dev/null 2>&1 &'
        run_program(self.enter_command("sh", "-c", server, sys.executable, str(directory)))

    def allow_outbound(self, install: Install) -> None:
        """Allow the machines to download packages, when :data:`FORWARDER` is running.

        This opens ports 80 and 443, and those of the spec's mirrors and proxies. All others are
        closed, because the lab boots production seeds but must not connect to production.
        """
        ports = ", ".join(map(str, sorted({80, 443, *_list_ports(install)})))
        run_program(self.enter_command("sysctl", "--quiet", "--write", "net.ipv4.ip_forward=1"))
        run_program(
            self.enter_command("nft", "--file", "-"),
            text=_RULES.format(names=_NAME_SERVER, out=OUT, ports=ports),
        )


def require_tun_device() -> None:
    """Check that this user can create the network interfaces of a lab."""
    try:
        TUN_DEVICE.open("r+b", buffering=0).close()
    except OSError as error:
        fix = f"chmod 0666 {TUN_DEVICE}" if error.errno == errno.EACCES else "modprobe tun"
        raise ImagegenError(
            f"cannot create the lab's network interfaces: {error.strerror}",
            where=str(TUN_DEVICE),
            hint=f"run `{fix}` as root; if this is a container, start it with "
            f"--device {TUN_DEVICE}",
        ) from error


def _list_ports(install: Install) -> Iterator[int]:
    apt, release = install.apt or Apt(), install.release
    urls = [apt.mirror, apt.security_mirror, apt.proxy, *(source.uri for source in apt.sources)]
    urls += [release.url, release.proxy] if release else []
    yield from filter(None, (urlsplit(url).port for url in urls if url))


def list_ip_commands(cluster: Cluster) -> Iterator[str]:
    """Yield the ``ip -batch`` commands for the bridge with its routers and name servers."""
    yield "link set lo up"
    yield f"link add {BRIDGE} type bridge"
    yield f"link set {BRIDGE} up"
    nics = [
        nic for member in cluster.spec.members for nic in list_nics(cluster.spec.network, member)
    ]
    for tag in sorted({nic.vlan for nic in nics if nic.vlan}):
        yield f"link add link {BRIDGE} name {_name_interface(tag)} type vlan id {tag}"
        yield f"link set {_name_interface(tag)} up"
    routers = {
        (_name_interface(nic.vlan), router): None for nic in nics for router in _list_routers(nic)
    }
    first = cluster.members[0].plan.address
    if not any(first in ip.network or ip.network.num_addresses == 1 for _, ip in routers):
        routers[BRIDGE, choose_lab_address(cluster.spec)] = None
    for interface, router in routers:
        yield f"address add {router} dev {interface} nodad"
    # Members connect directly to name servers in their own networks, without the router.
    used = {router.ip for _, router in routers}
    used |= {member.plan.address for member in cluster.members}
    networks = [address.network for nic in nics for address in nic.addresses]
    for server in cluster.spec.network.dns if cluster.spec.network else ():
        if server not in used and any(server in network for network in networks):
            yield f"address add {server} dev {BRIDGE} nodad"
    # Networks with one address (/32 or /128) need a route to the member.
    for nic in nics:
        for address in nic.addresses:
            if address.network.num_addresses == 1:
                yield f"route replace {address.ip} dev {_name_interface(nic.vlan)}"


def _name_interface(tag: int | None) -> str:
    return f"{BRIDGE}.{tag}" if tag else BRIDGE


def _list_routers(nic: Nic) -> Iterator[Interface]:
    """Yield the routers of a NIC's networks, with their prefix lengths."""
    for router in filter(None, (nic.gateway, *(route.via for route in nic.routes))):
        lengths = [a.network.prefixlen for a in nic.addresses if router in a.network]
        yield ip_interface(f"{router}/{lengths[0] if lengths else router.max_prefixlen}")


def choose_lab_address(spec: Spec) -> Interface:
    """Return a free address in the members' network, for this machine's end of the LAN."""
    first, section = spec.members[0].address, spec.network
    length = (section and section.prefix) or (DHCP_PREFIX if first.version == 4 else 64)
    used: set[Address] = {member.address for member in spec.members}
    network = ip_network(f"{first}/{length}", strict=False)
    free = next(address for address in network.hosts() if address not in used)
    return ip_interface(f"{free}/{length}")
