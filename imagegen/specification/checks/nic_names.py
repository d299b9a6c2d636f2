"""Check that a seed does not rely on a name that the member's NIC may not get."""

from collections.abc import Iterator

from imagegen.specification.distributions import EARLY_DHCP, KEEPS_ETH0
from imagegen.specification.model import MemberSpec, NetworkSpec, Spec
from imagegen.specification.network_renderers import Renderer
from imagegen.specification.nics import (
    allows_netplan_form,
    list_nics,
    list_renderers,
    matches_any_nic,
)
from imagegen.specification.partial_spec import PartialSpec, SettingProblem, create_warning
from imagegen.specification.yaml_nodes import Path

IDENTIFY_NIC = 'identify the NIC with `interface` or a quoted `mac`, such as "52:54:00:12:34:56"'


def check_first_nic(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the image finds the first NIC of each member without `mac` and `interface`."""
    network, distribution = spec.get(NetworkSpec, "network"), spec.get(str, "distribution")
    is_static = network and network.prefix and not network.dhcp
    for path, member in _iterate_configured_members(spec):
        if member.mac or member.interface:
            continue
        is_for_any_nic = matches_any_nic(network, member)
        if is_static and not is_for_any_nic:
            message = (
                "requires `mac` or `interface`, unless the member has a single NIC and uses netplan"
            )
            yield SettingProblem(path, message, IDENTIFY_NIC)
        elif not is_for_any_nic and distribution not in KEEPS_ETH0:
            message = "has neither `mac` nor `interface`, so its first NIC must be named eth0"
            yield create_warning(path, message, IDENTIFY_NIC)


def lacks_nic_name(spec: Spec, member: MemberSpec) -> bool:
    """Tell whether a member's network-config has a pattern for its NIC that the image ignores."""
    has_netplan = Renderer.NETPLAN in list_renderers(spec.distribution, spec.network)
    if has_netplan or spec.distribution in KEEPS_ETH0 or member.network_config or not spec.network:
        return False
    return not (member.mac or member.interface) and matches_any_nic(spec.network, member)


def check_renamed_nics(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report settings that rename a NIC, if the image gives the NIC an address before that."""
    network, distribution = spec.get(NetworkSpec, "network"), spec.get(str, "distribution")
    if distribution not in EARLY_DHCP:
        return
    message = f"{distribution} cannot rename a NIC if its network has a DHCP server"
    for path, member in _iterate_configured_members(spec):
        with_mac = [nic for nic in list_nics(network, member) if nic.mac]
        if any(nic.interface for nic in with_mac):
            hint = "remove `interface` from each NIC with `mac`, so that it keeps its name"
            yield create_warning(path, message, hint)
        elif with_mac and not allows_netplan_form(network):
            hint = "remove `network.version` and `network.renderer`, so that the NIC keeps its name"
            yield create_warning(path, message, hint)


def _iterate_configured_members(spec: PartialSpec) -> Iterator[tuple[Path, MemberSpec]]:
    """Yield the members whose network-config imagegen composes."""
    network = spec.get(NetworkSpec, "network")
    for path, member in spec.iterate(MemberSpec, "members", int):
        if (network or member.nics) and not member.network_config:
            yield path, member
