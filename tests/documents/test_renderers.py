"""Compare the network of each spec with the result of cloud-init's renderers."""

import json
import random
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
import yaml

from imagegen.documents.network_config import compose_network_config
from imagegen.specification.distributions import get_cloud_init_version
from imagegen.specification.model import Nic, Spec
from imagegen.specification.network_renderers import LOSSES, NetworkFeature, Renderer, find_losses
from imagegen.specification.nics import (
    accepts_ra,
    find_needs,
    list_needs,
    list_nics,
    list_renderers,
    name_nics,
    name_vlans,
)
from tests.conftest import EXAMPLES, make_cluster
from tests.documents.renderers import Card, Cards, everywhere, rendered

#: One distribution for each installed cloud-init.
VERSIONS = {"22.4": "debian-12", "25.1": "debian-13", "26.2": "debian-14"}


def meant(spec: Spec, index: int) -> Cards:
    """Return a member's interfaces according to its spec."""
    member, plan = spec.members[index], spec.network
    nics = list_nics(plan, member)
    cards: Cards = {}
    for nic, name, vlan in zip(nics, name_nics(nics), name_vlans(nics), strict=True):
        card = cards[name] = Card(mtu=nic.mtu)
        if vlan:
            card = cards[vlan] = Card(mtu=nic.mtu, vlan=(nic.vlan or 0, name))
        card.addresses = set(map(str, nic.addresses))
        card.dhcp, card.accept_ra = nic.dhcp, accepts_ra(nic)
        card.routes = {(str(route.to), str(route.via), route.metric) for route in nic.routes}
        if nic.gateway:
            router = str(nic.gateway)
            card.routes.add((everywhere(router), router, None))
            if is_far(router, nic):
                card.far.add(router)
        if plan and nic is nics[0]:
            card.servers, card.search = set(map(str, plan.dns)), set(plan.search)
    return cards


def is_far(router: str, nic: Nic) -> bool:
    address = ip_address(router)
    near = any(address in interface.network for interface in nic.addresses)
    return not near and not address.is_link_local and not nic.dhcp


def missing(meant: Cards, found: Cards) -> set[NetworkFeature]:
    """Return the missing settings; raise AssertionError for any other difference."""
    lost: set[NetworkFeature] = set()
    everywhere_known = found.get("lo", Card())  # ifupdown configures global settings on loopback
    for name, expected in meant.items():
        card = found.get(name, Card())
        assert card.addresses == expected.addresses, name
        assert card.dhcp == expected.dhcp, name
        if card.vlan != expected.vlan:
            lost.add(NetworkFeature.VLAN if "." in name else NetworkFeature.LONG_VLAN)
        if expected.mtu and not expected.vlan:
            assert card.mtu == expected.mtu
        if expected.accept_ra is not None and card.accept_ra != expected.accept_ra:
            lost.add(NetworkFeature.ACCEPT_RA)
        servers = card.servers | everywhere_known.servers
        search = card.search | everywhere_known.search
        if not (servers >= expected.servers and search >= expected.search):
            assert expected.dhcp, name
            lost.add(
                NetworkFeature.DNS_WITH_DHCP
                if expected.servers
                else NetworkFeature.SEARCH_WITH_DHCP
            )
        lost |= lost_routes(expected, card)
    return lost


def lost_routes(wanted: Card, card: Card) -> set[NetworkFeature]:
    lost: set[NetworkFeature] = set()
    metrics = {(to, router): metric for to, router, metric in card.routes}
    families = {":" in address for address in wanted.addresses}
    for to, router, metric in wanted.routes:
        far = router in wanted.far
        if (to, router) in metrics:
            if far and router not in card.far:
                lost.add(NetworkFeature.FAR_GATEWAY)
            if metrics[to, router] != metric:
                lost.add(NetworkFeature.METRICS)
        elif ("::/64", router) in metrics:
            lost.add(NetworkFeature.GATEWAY_6)
        elif (":" in router) not in families:
            lost.add(
                NetworkFeature.ROUTES_WITH_DHCP if wanted.dhcp else NetworkFeature.OTHER_FAMILY
            )
        elif to == everywhere(router):
            lost.add(NetworkFeature.FAR_GATEWAY if far else NetworkFeature.GATEWAY)
        else:
            lost.add(NetworkFeature.ROUTES)
    return lost


def some_spec(chance: random.Random, distribution: str) -> str:
    """Generate a spec with a network and additional interfaces."""

    def perhaps(**settings: Any) -> dict[str, Any]:
        return settings if chance.random() < 0.4 else {}

    six = chance.random() < 0.4
    lan, far = ("2001:db8::", "2001:db8:ff::1") if six else ("10.0.0.", "10.255.0.1")
    length = 128 if six else 32
    routes = [{"to": "2001:db8:9::/48" if six else "10.9.0.0/16", "via": f"{lan}254"}]
    network: dict[str, Any] = chance.choice(
        [
            {"dhcp": True},
            {"prefix": 64 if six else 24} | perhaps(gateway=f"{lan}1"),
            {"prefix": length, "gateway": far},
        ]
    )
    if network.get("prefix") != length:
        network |= perhaps(routes=[routes[0] | perhaps(metric=9)])
    network |= perhaps(dns=[f"{lan}53"]) | perhaps(search=["example.org"]) | perhaps(mtu=1400)
    network |= perhaps(vlan=chance.choice([12, 4000]))
    network |= perhaps(accept_ra=chance.random() < 0.5) if six and "prefix" in network else {}
    if "prefix" in network:
        network |= perhaps(routes=[{"to": "2001:db8:a::/48", "via": "fe80::1"}])
    network |= perhaps(renderer=str(chance.choice(list(Renderer))))
    network |= perhaps(version=chance.choice([1, 2]))
    additional = {"mac": "52:54:00:aa:01:0{}"} | perhaps(mtu=9000) | perhaps(vlan=13)
    both = ["10.1.0.1{}/24", "2001:db8:1::1{}/64"]
    additional |= chance.choice(
        [{"addresses": both}, {"addresses": both[:1]}, {"addresses": both[1:]}]
    )
    if chance.random() < 0.4:
        additional |= {
            "dhcp": True,
            "addresses": chance.choice([[], both[:1] if six else both[1:]]),
        }
    # The DHCP server assigns addresses of the members' family.
    router = ("2001:db8:1::1" if six else "10.1.0.1") if "dhcp" in additional else "fe80::1"
    additional |= perhaps(gateway=router)
    to = "2001:db8:b::/48" if ":" in router else "10.11.0.0/16"
    additional |= perhaps(routes=[{"to": to, "via": router}])
    members = []
    for number in (1, 2, 3):
        card = {"mac": f"52:54:00:aa:00:0{number}"} | perhaps(interface="enp130s0f1np1")
        nics = [yaml.safe_load(yaml.safe_dump(additional).replace("{}", str(number)))]
        member = {"name": f"m{number}", "address": f"{lan}1{number}"}
        members.append(member | card | perhaps(nics=nics))
    spec = {"cluster": "c", "distribution": distribution, "members": members, "network": network}
    return yaml.safe_dump(spec)


@pytest.mark.full
@pytest.mark.programs
@pytest.mark.parametrize("cloud_init", VERSIONS)
def test_networks_work_except_for_reported_losses(cloud_init):
    """Generate specs, and check that every loss is reported and every report is true."""
    distribution = VERSIONS[cloud_init]
    release = get_cloud_init_version(distribution)
    assert ".".join(map(str, release)) == cloud_init
    chance = random.Random(cloud_init)
    specs = [make_cluster(some_spec(chance, distribution)).spec for _ in range(200)]
    configs = [compose_network_config(spec, spec.members[0]) for spec in specs]
    losses, met = set(), set()
    for spec, config, results in zip(specs, configs, rendered(cloud_init, configs), strict=True):
        nics = list_nics(spec.network, spec.members[0])
        form, needs = config["version"], list_needs(spec.network, nics)
        said = json.dumps(config)
        for nic in nics:
            routes = [text for route in nic.routes for text in (route.to, route.via)]
            assert all(f'"{text}"' in said for text in (*routes, nic.gateway) if text), config
        for renderer in list_renderers(distribution, spec.network):
            lost = missing(meant(spec, 0), results[renderer])
            assert lost <= find_losses(renderer, distribution, form, needs), (spec.network, config)
            losses |= {(renderer, form, need) for need in lost}
            met |= {(renderer, form, need) for need in needs}
    for loss in LOSSES:
        lines = {
            (loss.renderer, form, loss.need) for form in (1, 2) if loss.config_version in (0, form)
        }
        # Some of these losses depend on more details than the check knows.
        if (
            loss.since <= release < loss.until
            and lines & met
            and loss.need is not NetworkFeature.ACCEPT_RA
        ):
            assert lines & losses, loss


@pytest.mark.programs
@pytest.mark.parametrize("cloud_init", VERSIONS)
@pytest.mark.parametrize("path", sorted(EXAMPLES.glob("*.yaml")), ids=lambda path: path.stem)
def test_networks_of_the_examples_work(path: Path, cloud_init):
    """Compare each example completely with the result for its distribution."""
    spec = make_cluster(path.read_text()).spec
    # The operator's own network-config is used unchanged.
    ours = [index for index, member in enumerate(spec.members) if not member.network_config]
    configs = [compose_network_config(spec, spec.members[index]) for index in ours]
    present = [config for config in configs if config]
    renderer = Renderer((spec.network and spec.network.renderer) or "netplan")
    for index, results in zip(ours, rendered(cloud_init, present) if present else (), strict=False):
        assert missing(meant(spec, index), results[renderer]) == set()


#: An operator's network-config with a composite device and its default route.
OWN = {
    (1, "vlan"): "{type: vlan, name: made, vlan_link: eth0, vlan_id: 5, %s}",
    (1, "bond"): "{type: bond, name: made, bond_interfaces: [eth0], params: {}, %s}",
    (1, "bridge"): "{type: bridge, name: made, bridge_interfaces: [eth0], %s}",
    (2, "vlan"): "vlans: {made: {id: 5, link: eth0, %s}}",
    (2, "bond"): "bonds: {made: {interfaces: [eth0], %s}}",
    (2, "bridge"): "bridges: {made: {interfaces: [eth0], %s}}",
}
FORMS = {
    1: (
        "{version: 1, config: [{type: physical, name: eth0}, %s]}",
        "subnets: [{type: static, address: 10.0.0.2/24, gateway: 10.0.0.1}]",
    ),
    2: (
        "{version: 2, ethernets: {eth0: {}}, %s}",
        "addresses: [10.0.0.2/24], routes: [{to: 0.0.0.0/0, via: 10.0.0.1}]",
    ),
}


@pytest.mark.programs
@pytest.mark.parametrize("cloud_init", VERSIONS)
def test_losses_of_an_own_network_config_are_reported(cloud_init):
    """Report the same losses as for generated documents."""
    configs = [
        yaml.safe_load(FORMS[form][0] % OWN[form, kind] % FORMS[form][1]) for form, kind in OWN
    ]
    for (form, kind), config, results in zip(
        OWN, configs, rendered(cloud_init, configs), strict=True
    ):
        needs = find_needs(config)
        assert NetworkFeature[kind.upper()] in needs
        lost = {
            renderer: find_losses(renderer, VERSIONS[cloud_init], form, needs)
            for renderer in results
        }
        device = results[Renderer.NETWORKD]["made"].made
        assert device == ("" if NetworkFeature[kind.upper()] in lost[Renderer.NETWORKD] else kind)
        arrived = ("0.0.0.0/0", "10.0.0.1", None) in results[Renderer.IFUPDOWN]["made"].routes
        assert arrived is (NetworkFeature.GATEWAY not in lost[Renderer.IFUPDOWN])
