"""The hint for a member that connects to its peers from an address that its certificate lacks."""

from collections.abc import Collection, Mapping, Sequence

from imagegen.cluster.cluster import Member
from imagegen.documents.network_config import compose_network_config
from imagegen.specification.model import Spec
from imagegen.specification.nics import find_addresses
from imagegen.specification.setting_types import Address

_RENEW = "run `imagegen certs renew SPEC --ssh`"


def suggest_source_repair(
    spec: Spec, member: Member, sources: Mapping[Address, Address], dhcp_files: Sequence[str]
) -> str:
    """Return the steps for a member with these wrong sources, which are listed by peer.

    Routes come first. A member that waits for its peers keeps presenting its old certificate, so a
    renewal could not finish.
    """
    wrong = sorted(set(sources.values()), key=str)
    lasting = _RENEW
    if missing := [address for address in wrong if address not in member.peer_addresses]:
        listed = ", ".join(f'"{address}"' for address in (*member.plan.extra_addresses, *missing))
        lasting = f"set `extra_addresses: [{listed}]` for this member, and {_RENEW}"
    hint = (
        "First add routes to the peers. Run this on the member:\n"
        f"  {_format_route_command(member, sources.keys())}\n"
        "These routes last until a reboot, so add them to the machine's network settings. Or wait"
        f" until all members are healthy, and then {lasting}."
    )
    if dhcp_files and _may_be_stray_lease(spec, member, wrong):
        hint += (
            f" If that address is a second one on the NIC of {member.own_addresses[0]}, it may be"
            f" an unwanted lease: instead remove the DHCP setting for this NIC from"
            f" {', '.join(dhcp_files)}, and reboot the member. To correct the image, see"
            " `imagegen docs packer`."
        )
    return hint


def _format_route_command(member: Member, peers: Collection[Address]) -> str:
    """Return a command that copies the routes which apply to the member's own address."""
    own = member.own_addresses[0]
    # A gateway outside the member's network needs `onlink`.
    next_hop = (
        f"ip route get $peer from {own} | grep -oE '(via|dev) [^ ]+' | sed '/^via/s/$/ onlink/'"
    )
    command = f"sudo ip route replace $peer src {own} $({next_hop})"
    return f"for peer in {' '.join(map(str, peers))}; do {command}; done"


def _may_be_stray_lease(spec: Spec, member: Member, wrong: Collection[Address]) -> bool:
    """Tell whether the spec asks neither for these addresses nor for DHCP."""
    config = compose_network_config(spec, member.plan)
    assigned = find_addresses(config) if config else frozenset()
    if assigned is None:
        return False
    named = {*assigned, *member.server_addresses}
    return named.isdisjoint(wrong) and member.plan.ssh_address not in {*map(str, wrong)}
