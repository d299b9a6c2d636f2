"""Check the machine before first boot changes it: its addresses and its clock."""

from __future__ import annotations

import socket
import time
from contextlib import suppress

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.system import parse_time, run_program


def wait_for_addresses(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until an interface has each advertised address, because etcd binds to them."""
    while reason := describe_missing_addresses(config):
        hint = "check the MACs in network-config, the DHCP reservation, or the cloud's private IP"
        if len(socket.if_nameindex()) == 1:  # only the loopback interface
            hint = "the NIC or its driver is missing: use virtio or vmxnet3"
        progress.report("waiting", reason, hint)
        time.sleep(ASK_EVERY)


def describe_missing_addresses(config: FirstBootConfig) -> str:
    """Describe the expected and the present addresses; empty if this machine has all it needs."""
    if missing := [address for address in config["addresses"] if not can_bind(address)]:
        present = " ".join(run_program("ip", "-brief", "address")[1].split())
        return f"no interface has {', '.join(missing)}; found: {present}"
    return ""


def can_bind(address: str) -> bool:
    """Tell whether the address can be used; an IPv6 address that is still tentative cannot."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family) as probe:
        probe.bind((address, 0))
        return True
    return False


def wait_for_clock(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until the certificates are valid; they are backdated, so this is rarely necessary."""
    not_before = parse_time(config["not_before"])
    while time.time() < not_before:
        now = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
        reason = f"certificates are not valid before {config['not_before']}; the clock shows {now}"
        progress.report("waiting", reason, "set the clock of this machine or its host")
        time.sleep(ASK_EVERY)
