"""Run cloud-init's own network renderers, and read their results into one format."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import yaml

from imagegen.specification.network_renderers import Renderer
from tests.helpers.cloud_init import run_in

_RENDER = """
import json, sys, tempfile
from pathlib import Path
from unittest import mock
from cloudinit import net, util
from cloudinit.net import eni, netplan, network_manager, network_state, networkd

result = []
for config in json.load(sys.stdin):
    rendered = {}
    for name, module in (
        ("netplan", netplan), ("networkd", networkd), ("ifupdown", eni),
        ("network-manager", network_manager),
    ):
        with tempfile.TemporaryDirectory() as folder:
            # Relative, or newer ones write to the machine that runs the test.
            own = {"netplan_path": "etc/netplan/50-cloud-init.yaml"} if name == "netplan" else {}
            state = network_state.parse_net_config_data(config)
            with mock.patch.object(util, "chownbyname"), \\
                 mock.patch.object(net, "get_interfaces_by_mac", lambda *_, **__: {}):
                module.Renderer(own).render_network_state(state, target=folder)
            rendered[name] = {
                str(path.relative_to(folder)): path.read_text()
                for path in sorted(Path(folder).rglob("*")) if path.is_file()
            }
    result.append(rendered)
"""


@dataclass
class Card:
    """An interface as it will be configured; a route has a destination, a router and a metric."""

    addresses: set[str] = field(default_factory=set)
    dhcp: bool = False
    routes: set[tuple[str, str, int | None]] = field(default_factory=set)
    far: set[str] = field(default_factory=set)
    """Routers that are said to be on the link although no network of the card has them."""
    servers: set[str] = field(default_factory=set)
    search: set[str] = field(default_factory=set)
    mtu: int | None = None
    vlan: tuple[int, str] | None = None
    made: str = ""
    """As what networkd makes it, such as a bond; nothing for a card, and for the others."""
    accept_ra: bool | None = None


Cards = dict[str, Card]


def rendered(cloud_init: str, configs: Sequence[dict[str, Any]]) -> list[dict[Renderer, Cards]]:
    """Return the interfaces for each network-config, by renderer."""
    results = run_in(cloud_init, _RENDER, json.dumps(configs).encode())
    return [
        {Renderer(name): _READERS[Renderer(name)](files) for name, files in result.items()}
        for result in results
    ]


def everywhere(router: str) -> str:
    """Return the destination of a default route."""
    return "::/0" if ":" in router else "0.0.0.0/0"


def _netplan(files: dict[str, str]) -> Cards:
    [text] = files.values()
    network = yaml.safe_load(text)["network"]
    cards: Cards = {}
    for section in ("ethernets", "vlans"):
        for name, settings in network.get(section, {}).items():
            card = cards[name] = Card(
                addresses=set(settings.get("addresses", ())),
                dhcp=settings.get("dhcp4", False) or settings.get("dhcp6", False),
                servers=set(settings.get("nameservers", {}).get("addresses", ())),
                search=set(settings.get("nameservers", {}).get("search", ())),
                mtu=settings.get("mtu"),
                accept_ra=settings.get("accept-ra"),
            )
            if "id" in settings:
                card.vlan = settings["id"], settings["link"]
            for router in (settings.get("gateway4"), settings.get("gateway6")):
                if router:
                    card.routes.add((everywhere(router), router, None))
            for route in settings.get("routes", ()):
                to = everywhere(route["via"]) if route["to"] == "default" else route["to"]
                card.routes.add((to, route["via"], route.get("metric")))
                if route.get("on-link"):
                    card.far.add(route["via"])
    return cards


def _sections(text: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Parse an INI file that may contain several sections with the same name."""
    for part in re.split(r"^\[", text, flags=re.MULTILINE)[1:]:
        name, _, body = part.partition("]\n")
        lines = [line.partition("=") for line in body.splitlines() if "=" in line]
        yield name, {key: value for key, _, value in lines}


def _networkd(files: dict[str, str]) -> Cards:
    cards: Cards = {}
    devices: dict[str, dict[str, dict[str, str]]] = {}
    links: dict[str, str] = {}
    for path, text in files.items():
        name = path.rpartition("10-cloud-init-")[2].rpartition(".")[0]
        if path.endswith(".netdev"):
            devices[name] = dict(_sections(text))
            continue
        card = cards[name] = Card()
        for kind, settings in _sections(text):
            if kind == "Address":
                card.addresses.add(settings["Address"])
            elif kind == "Link" and "MTUBytes" in settings:
                card.mtu = int(settings["MTUBytes"])
            elif kind == "Network":
                card.dhcp = settings.get("DHCP", "no") != "no"
                card.servers = set(settings.get("DNS", "").split())
                card.search = set(settings.get("Domains", "").split())
                if "IPv6AcceptRA" in settings:
                    card.accept_ra = settings["IPv6AcceptRA"].lower() in ("yes", "true")
                links |= {settings["VLAN"]: name} if "VLAN" in settings else {}
            elif kind == "Route":
                router = settings["Gateway"]
                metric = int(settings["Metric"]) if "Metric" in settings else None
                card.routes.add((settings.get("Destination", everywhere(router)), router, metric))
                if settings.get("GatewayOnLink") == "yes":
                    card.far.add(router)
    for name, device in devices.items():
        cards[name].made = device["NetDev"]["Kind"]
        if "VLAN" in device:
            cards[name].vlan = int(device["VLAN"]["Id"]), links[name]
    return cards


_ROUTE = re.compile(r"post-up ip .*?route add (\S+) via (\S+)(?: metric (\d+))?")


def _ifupdown(files: dict[str, str]) -> Cards:
    cards: Cards = defaultdict(Card)
    card, name, is_valid = Card(), "", True
    for line in files["etc/network/interfaces"].splitlines():
        word, _, rest = line.strip().partition(" ")
        if word == "iface":
            name, _, method = rest.split()
            card = cards[name]
            card.dhcp |= method == "dhcp"
            is_valid = method != "static"
        elif word == "address":
            card.addresses.add(rest)
            is_valid = True
        elif word == "gateway":
            # ifupdown always treats this route as on-link (inet.defn, inet6.defn).
            card.routes.add((everywhere(rest), rest, None))
            card.far.add(rest)
        elif word == "mtu":
            card.mtu = int(rest)
        elif word == "dns-nameservers":
            card.servers |= set(rest.split())
        elif word == "dns-search":
            card.search |= set(rest.split())
        elif word in ("accept_ra", "accept-ra"):
            card.accept_ra = rest != "0"
        elif word == "vlan-raw-device":
            # ifupdown creates the VLAN from its name, eth0.12, and ignores other settings.
            link, _, tag = name.rpartition(".")
            card.vlan = (int(tag), link) if link == rest else None
        # `route add` does not count: images do not have `route`, and ignore this line. ifupdown
        # rejects a static interface without an address.
        elif is_valid and (match := _ROUTE.match(line.strip())):
            to, router, metric = match.groups()
            to = everywhere(router) if to == "default" else to
            card.routes.add((to, router, int(metric) if metric else None))
    return dict(cards)


def _read_protocol(card: Card, family: str, protocol: dict[str, str]) -> None:
    """Add a connection's IPv4 or IPv6 settings."""
    method, static = protocol.get("method"), "address1" in protocol
    # Only an interface with DHCP accepts router advertisements by default.
    if family == "ipv6" and static:
        card.accept_ra = False if method == "manual" else None
    card.dhcp |= method in ("auto", "dhcp") and not static
    card.servers |= set(filter(None, protocol.get("dns", "").split(";")))
    card.search |= set(filter(None, protocol.get("dns-search", "").split(";")))
    for key, value in protocol.items():
        if key.startswith("address"):
            card.addresses.add(value)
        elif key == "gateway":
            # NetworkManager adds a route to a router outside its networks.
            card.routes.add((everywhere(value), value, None))
            card.far.add(value)
        elif key.startswith("route"):
            to, router, *metric = value.split(",")
            if (":" in router) != (family == "ipv6"):
                continue  # not a route of this protocol
            card.routes.add((to, router, int(metric[0]) if metric else None))
            card.far.add(router)


def _network_manager(files: dict[str, str]) -> Cards:
    cards: Cards = {}
    names: dict[str, str] = {}
    links: dict[str, tuple[int, str]] = {}
    for path, text in files.items():
        if not path.endswith(".nmconnection"):
            continue
        sections = dict(_sections(text))
        name = sections["connection"]["id"].removeprefix("cloud-init ")
        names[sections["connection"]["uuid"]] = name
        card = cards[name] = Card()
        if "vlan" in sections:
            links[name] = int(sections["vlan"]["id"]), sections["vlan"]["parent"]
        if mtu := sections.get("ethernet", {}).get("mtu"):
            card.mtu = int(mtu)
        for family in ("ipv4", "ipv6"):
            _read_protocol(card, family, sections.get(family, {}))
    for name, (tag, parent) in links.items():
        cards[name].vlan = tag, names[parent]
    return cards


_READERS = {
    Renderer.NETPLAN: _netplan,
    Renderer.NETWORKD: _networkd,
    Renderer.IFUPDOWN: _ifupdown,
    Renderer.NETWORK_MANAGER: _network_manager,
}
