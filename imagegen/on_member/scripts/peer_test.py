"""Print whether this machine reaches its peers, and whether its etcd crashes or waits for a disk.

It runs over SSH as the user of the login, with `python3 -c`: it needs neither root nor a file. Its
argument is a JSON object, which has an address of the machine behind each peer URL.
"""

from __future__ import annotations

import fcntl
import json
import select
import socket
import subprocess
import sys
import termios
import time
from contextlib import suppress
from pathlib import Path
from threading import Thread
from urllib.parse import urlsplit

#: Seconds for each step of a test, in which TCP sends a lost packet at least two more times.
LINK_TIMEOUT = 4
#: Further seconds for a large packet. With tcp_mtu_probing, Linux sends smaller ones after five.
PROBING_TIMEOUT = 3
#: Seconds without a crash after which etcd counts as steady again.
STEADY_AFTER = 600
#: Seconds for one request after which a disk counts as stalled, and no longer as slow.
STALLED_AFTER = 5


def try_links(peers: dict[str, str]) -> dict[str, str]:
    """Test all other members at once. Behind NAT, a machine may not reach its own URL."""
    results = {}

    def test(url: str) -> None:
        results[url] = try_link(url)

    threads = [Thread(target=test, args=(url,)) for url in peers if not is_local(peers[url])]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return results


def is_local(address: str) -> bool:
    """Tell whether the route to an address begins at that address. This does not send a packet."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as route:
        route.connect((address, 1))
        return bool(route.getsockname()[0] == address)
    return False


def try_link(url: str) -> str:
    """Return "open", "refused", "lost", or "narrow" if only a packet of full size is lost.

    etcd hangs up on these bytes. If it is paused, its kernel still acknowledges them.
    """
    address = urlsplit(url)
    try:
        with socket.create_connection((address.hostname, address.port or 0), LINK_TIMEOUT) as peer:
            peer.sendall(bytes(peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)))
            if select.select([peer], [], [], LINK_TIMEOUT)[0] or is_delivered(peer):
                return "open"
            # After five seconds, etcd also hangs up without the bytes, so that is not evidence.
            time.sleep(PROBING_TIMEOUT)
            return "open" if is_delivered(peer) else "narrow"
    except ConnectionError:
        return "refused"
    except OSError:
        return "lost"


def is_delivered(peer: socket.socket) -> bool:
    """Tell whether a peer has acknowledged all bytes, or has answered them with a reset."""
    unacknowledged = fcntl.ioctl(peer, termios.TIOCOUTQ, bytes(4))
    return not any(unacknowledged) or bool(peer.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


def read_unit() -> dict[str, str]:
    """Return the properties of etcd's unit; none if this user may not ask systemd."""
    properties = "ActiveState,MainPID,NRestarts,ActiveExitTimestampMonotonic"
    command = ("systemctl", "show", f"--property={properties}", "etcd")
    with suppress(OSError):
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
    return {}


def count_crashes(unit: dict[str, str]) -> int:
    """Return how often systemd has restarted etcd by itself; 0 unless it has just done so.

    An etcd that only failed to start, as before its address was up, has never left "active".
    """
    ended = int(unit.get("ActiveExitTimestampMonotonic") or 0) / 1e6
    if not ended or time.monotonic() - ended > STEADY_AFTER:
        return 0
    return int(unit.get("NRestarts") or 0)


def is_stalled(process: Path) -> bool:
    """Tell whether a thread hangs in one request to a disk. Return as soon as none does."""
    blocked, end = list_blocked_threads(process), time.monotonic() + STALLED_AFTER
    while blocked and time.monotonic() < end:
        time.sleep(0.05)
        blocked &= list_blocked_threads(process)
    return bool(blocked)


def list_blocked_threads(process: Path) -> set[tuple[str, str]]:
    """Return each thread in uninterruptible sleep, and how often it has slept before."""
    blocked = set()
    with suppress(OSError):  # etcd has ended, or /proc hides the processes of other users
        for thread in (process / "task").iterdir():
            lines = (thread / "status").read_text().splitlines()
            status = dict(line.split(":\t", 1) for line in lines if ":\t" in line)
            if status["State"].startswith("D"):
                blocked.add((thread.name, status["voluntary_ctxt_switches"]))
    return blocked


def examine_member(peers: dict[str, str]) -> dict[str, object]:
    """Return the results of all tests."""
    links, unit = try_links(peers), read_unit()
    return {
        "links": links,
        "is_active": unit.get("ActiveState") == "active",
        "crashes": count_crashes(unit),
        "is_stalled": is_stalled(Path("/proc", unit.get("MainPID", "0"))),
    }


if __name__ == "__main__":
    print(json.dumps(examine_member(json.loads(sys.argv[1]))))
