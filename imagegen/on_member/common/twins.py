"""Find another machine with the address of this member."""

from __future__ import annotations

import os
import re
import socket
import time
from contextlib import suppress

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.processes import run_program

#: The Ethernet type of ARP, and the header of a request for an IPv4 address.
ARP_REQUEST = bytes.fromhex("0806 0001 0800 0604 0001")


def find_twin(config: FirstBootConfig) -> str:
    """Find another machine that uses an address of this machine, as with a copied seed or disk."""
    return next(filter(None, map(find_twin_at, config["addresses"])), "")


def find_twin_at(address: str) -> str:
    """Search one second for another machine with this IPv4 address, as in RFC 5227.

    For IPv6 the kernel does so: a duplicate address cannot be bound.
    """
    twins, routers = set(), set()
    with suppress(OSError):  # this machine may not support packet sockets
        _, output = run_program("ip", "-o", "-4", "address", "show", "to", address)
        nic = output.split()[1] if ":" in output else "lo"
        if nic == "lo":
            return ""
        # Any interface of this machine may answer for any of its addresses.
        _, interfaces = run_program("ip", "link")
        # So may a default gateway. A probe for its own address shows its MAC address.
        _, output = run_program("ip", "route", "show", "default")
        gateways = re.findall(r"via ([\d.]+)", output)
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((nic, 0x0806))
            wire.setblocking(False)
            mac = wire.getsockname()[4]
            # A random number in an unused field distinguishes these requests from those of another
            # machine with the same MAC address. A switch would not deliver the answers of that
            # machine.
            request = b"\xff" * 6 + mac + ARP_REQUEST + mac + bytes(4) + os.urandom(6)
            for _ in range(5):
                for target in (*gateways, address):
                    wire.send(request + socket.inet_aton(target))
                time.sleep(0.2)
                with suppress(BlockingIOError):
                    while frame := wire.recv(38):
                        sender, claimed = frame[22:28].hex(":"), socket.inet_ntoa(frame[28:32])
                        if claimed in gateways:
                            routers.add(sender)
                        if (claimed == address and sender not in interfaces) or (
                            frame[:32] == request[:32] and frame != request
                        ):
                            twins.add(sender)
    for sender in twins - routers:
        return f"{address} (MAC address {sender})"
    return ""
