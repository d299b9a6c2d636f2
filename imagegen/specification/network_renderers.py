"""The programs that configure networks, and the settings that cloud-init drops for each program.

cloud-init converts network-config for the program that the image has. It silently drops some
settings, depending on its own version and on that of network-config.
tests/documents/test_renderers.py compares this table with the results of cloud-init's own code.
"""

import re
from enum import StrEnum
from functools import cache
from typing import NamedTuple

from imagegen.specification.distributions import get_cloud_init_version

#: Maximum length of an interface name in the kernel (IFNAMSIZ without the final null byte).
LONGEST_NAME = 15
#: The kernel removes all IPv6 addresses from an interface with a smaller MTU (RFC 8200).
LEAST_IPV6_MTU = 1280


def explain_interface_name(name: str) -> str:
    """Return why the kernel or systemd-networkd rejects an interface name, or an empty string."""
    if len(name) > LONGEST_NAME:
        return f"is {len(name)} characters long, but the kernel's limit is {LONGEST_NAME}"
    is_reserved = name in (".", "..", "all", "default") or name.isdecimal()
    if is_reserved or not re.fullmatch(r"[^\s/:%]+", name, re.ASCII) or not name.isascii():
        return "is reserved, or has a character that is not valid in interface names"
    return ""


class Renderer(StrEnum):
    """The programs that configure networks, as cloud-init distinguishes them."""

    NETPLAN = "netplan"
    NETWORKD = "networkd"
    IFUPDOWN = "ifupdown"
    NETWORK_MANAGER = "network-manager"


class NetworkFeature(StrEnum):
    """A network feature that cloud-init does not convert for every renderer."""

    VLAN = "the VLAN"
    LONG_VLAN = "the VLAN (its NIC.ID name exceeds 15 characters)"
    BOND = "the bond"
    BRIDGE = "the bridge"
    ROUTES = "static routes"
    METRICS = "route metrics"
    GATEWAY = "the gateway"
    FAR_GATEWAY = "the gateway outside the NIC's subnet"
    GATEWAY_6 = "the IPv6 gateway"
    OTHER_FAMILY = "IPv6 routes on an IPv4-only NIC (or vice versa)"
    DNS_WITH_DHCP = "static DNS servers on a NIC that uses DHCP"
    SEARCH_WITH_DHCP = "static search domains on a NIC that uses DHCP"
    ROUTES_WITH_DHCP = "static routes on a NIC that uses DHCP"
    ACCEPT_RA = "the setting for router advertisements"


class RendererLoss(NamedTuple):
    """A feature that a renderer loses, in network-config of one version or of both (0).

    This happens in versions of cloud-init from ``since`` on and before ``until``.
    """

    renderer: Renderer
    config_version: int
    need: NetworkFeature
    until: tuple[int, int] = (99, 0)
    since: tuple[int, int] = (0, 0)


_NETPLAN, _NETWORKD, _IFUPDOWN, _NM = Renderer
LOSSES = (
    # cloud-init passes version 2 to netplan unchanged. In version 1, it drops most settings besides
    # DHCP.
    RendererLoss(_NETPLAN, 1, NetworkFeature.DNS_WITH_DHCP),
    RendererLoss(_NETPLAN, 1, NetworkFeature.SEARCH_WITH_DHCP),
    RendererLoss(_NETPLAN, 1, NetworkFeature.ROUTES_WITH_DHCP),
    RendererLoss(_NETPLAN, 1, NetworkFeature.FAR_GATEWAY, (25, 1)),
    RendererLoss(_NETWORKD, 0, NetworkFeature.VLAN, (26, 2)),  # see canonical/cloud-init#6534
    RendererLoss(_NETWORKD, 0, NetworkFeature.LONG_VLAN, (26, 2)),
    RendererLoss(_NETWORKD, 0, NetworkFeature.BOND, (26, 2)),
    RendererLoss(_NETWORKD, 0, NetworkFeature.BRIDGE, (26, 2)),
    RendererLoss(_NETWORKD, 1, NetworkFeature.FAR_GATEWAY, (25, 1)),
    RendererLoss(_NETWORKD, 2, NetworkFeature.FAR_GATEWAY),
    # cloud-init writes this route for ::/64 instead of ::/0.
    RendererLoss(_NETWORKD, 2, NetworkFeature.GATEWAY_6, (25, 1)),
    RendererLoss(_NETWORKD, 1, NetworkFeature.ACCEPT_RA, (25, 1)),
    RendererLoss(_NETWORKD, 2, NetworkFeature.ACCEPT_RA),  # lost only on a VLAN
    RendererLoss(_NETWORKD, 2, NetworkFeature.METRICS, (25, 1)),
    RendererLoss(_NETWORKD, 2, NetworkFeature.SEARCH_WITH_DHCP),
    # Without the package vlan, ifupdown recognizes a VLAN only by a name such as eth0.12.
    RendererLoss(_IFUPDOWN, 0, NetworkFeature.LONG_VLAN),
    # Older versions call `route`, which current images do not have, and ignore the error.
    RendererLoss(_IFUPDOWN, 0, NetworkFeature.ROUTES, (26, 2)),
    RendererLoss(_IFUPDOWN, 0, NetworkFeature.ROUTES_WITH_DHCP, (26, 2)),
    RendererLoss(_IFUPDOWN, 2, NetworkFeature.GATEWAY, (26, 2)),
    RendererLoss(_IFUPDOWN, 2, NetworkFeature.FAR_GATEWAY),
    # From 26.2 on, such routes have their own stanza, which ifupdown rejects without an address.
    RendererLoss(_IFUPDOWN, 0, NetworkFeature.OTHER_FAMILY),
    RendererLoss(_IFUPDOWN, 2, NetworkFeature.DNS_WITH_DHCP, since=(25, 1)),
    RendererLoss(_IFUPDOWN, 2, NetworkFeature.SEARCH_WITH_DHCP),
    RendererLoss(_IFUPDOWN, 2, NetworkFeature.ACCEPT_RA),  # lost only on a VLAN
    RendererLoss(_NM, 0, NetworkFeature.METRICS, (25, 1)),
    RendererLoss(_NM, 0, NetworkFeature.OTHER_FAMILY, (25, 1)),
    RendererLoss(_NM, 2, NetworkFeature.GATEWAY_6, (25, 1)),
    RendererLoss(_NM, 0, NetworkFeature.ACCEPT_RA),  # NetworkManager decides this itself
    RendererLoss(_NM, 2, NetworkFeature.DNS_WITH_DHCP, (25, 1)),
    RendererLoss(_NM, 2, NetworkFeature.SEARCH_WITH_DHCP),
)


@cache
def find_losses(
    renderer: Renderer,
    distribution: str | None,
    config_version: int,
    features: frozenset[NetworkFeature],
) -> frozenset[NetworkFeature]:
    """Return the features that a renderer would lose from network-config of this version."""
    release = get_cloud_init_version(distribution)
    return frozenset(
        loss.need
        for loss in LOSSES
        if loss.need in features
        if loss.renderer is renderer and loss.config_version in (0, config_version)
        if loss.since <= release < loss.until
    )
