"""Check that the machine has the member's addresses."""

from __future__ import annotations

import socket
from contextlib import suppress

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.processes import run_program


def describe_missing_addresses(config: FirstBootConfig) -> str:
    """Describe the expected and the present addresses; empty if this machine has all it needs."""
    if missing := [address for address in config["addresses"] if not can_bind(address)]:
        present = " ".join(run_program("ip", "-brief", "address")[1].split())
        return f"no interface has {', '.join(missing)}; found: {present}"
    return ""


def suggest_address_repair() -> str:
    """Return the hint for a missing address."""
    if len(socket.if_nameindex()) == 1:  # only the loopback interface
        return "the NIC or its driver is missing: use virtio or vmxnet3"
    return "check the MACs in network-config, the DHCP reservation, or the cloud's private IP"


def can_bind(address: str) -> bool:
    """Tell whether the address can be used; an IPv6 address that is still tentative cannot."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family) as probe:
        probe.bind((address, 0))
        return True
    return False
