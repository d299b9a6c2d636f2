"""Find another machine with the address of this member."""

from __future__ import annotations

import os
import socket
import time
from contextlib import suppress
from struct import pack

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.system import run_program


def find_twin(config: FirstBootConfig) -> str:
    """Find another machine that uses an address of this machine, as with a copied seed or disk."""
    return next(filter(None, map(find_twin_at, config["addresses"])), "")


def find_twin_at(address: str) -> str:
    """Search one second for another machine with this IPv4 address, as in RFC 5227.

    For IPv6 the kernel does so: a duplicate address cannot be bound.
    """
    twin = ""
    with suppress(OSError):  # this machine may not support packet sockets
        _, output = run_program("ip", "-o", "-4", "address", "show", "to", address)
        nic = output.split()[1] if ":" in output else "lo"
        if nic == "lo":
            return ""
        # Any interface of this machine may answer for any of its addresses.
        _, interfaces = run_program("ip", "link")
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((nic, 0x0806))
            wire.setblocking(False)
            mac, target = wire.getsockname()[4], socket.inet_aton(address)
            # A random number in an unused field distinguishes these requests from those of another
            # machine with the same MAC address. A switch would not deliver the answers of that
            # machine.
            arp = pack("!HHBBH6s4x6s4s", 1, 0x0800, 6, 4, 1, mac, os.urandom(6), target)
            request = b"\xff" * 6 + mac + b"\x08\x06" + arp
            for _ in range(5):
                wire.send(request)
                time.sleep(0.2)
                with suppress(BlockingIOError):
                    while frame := wire.recv(42):
                        sender = frame[22:28].hex(":")
                        if (frame[28:32] == target and sender not in interfaces) or (
                            frame[:32] == request[:32] and frame != request
                        ):
                            twin = f"{address} (MAC address {sender})"
    return twin
