"""Outbound access of a lab's machines: only package mirrors and name servers."""

import json
import subprocess
import sys
from contextlib import suppress
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from socket import AF_INET, SOCK_DGRAM, create_connection, socket
from threading import Thread

import pytest

from imagegen.lab.namespaces import open_namespaces
from imagegen.lab.network import _GATEWAY, BRIDGE, FORWARDER, LabNetwork, list_ip_commands
from imagegen.lab.programs import run_program
from imagegen.specification.model import Apt, Install
from tests.conftest import ROOT, make_cluster, require_program
from tests.lab.requirements import require_lab_network
from tests.specification.specs import STATIC

#: A server outside of the lab, and the router in the lab.
SERVER, ROUTER = "198.51.100.1", "192.0.2.254"
PROXY = 3142
PAGE = 10_000
_RATE_LIMIT = ("rate", "500kbit", "burst", "1600", "latency", "1s")


@pytest.mark.programs
def test_outbound_access(tmp_path):
    """Simulate this machine and its network in a namespace, so that no real server is contacted."""
    require_lab_network()
    for program in ("mount", "nft", "pasta", "sysctl", "tc"):
        require_program(program)
    result = subprocess.run(
        ("unshare", "--user", "--map-root-user", "--net", "--mount", "--pid", "--fork",
         "--kill-child", "--mount-proc", sys.executable, "-m", __name__, tmp_path),
        cwd=ROOT, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert not result.returncode, result.stderr
    assert json.loads(result.stdout) == {
        "any name server": True,
        f"{SERVER}:80": PAGE,
        f"{SERVER}:{PROXY}": PAGE,
        # The etcd port in production, and services on this machine's loopback.
        f"{SERVER}:2379": 0,
        f"{_GATEWAY}:80": 0,
    }


@pytest.mark.parametrize(
    ("server", "lines"),
    [
        ("10.0.0.53", 1),
        ("10.0.0.1", 0),  # the router, which already has an interface
        ("10.9.0.53", 0),  # in another network, behind the router
    ],
)
def test_name_servers_in_the_members_network_get_an_address(server, lines):
    """Members contact them directly. Queries to all others go to the router, which answers them."""
    commands = list(list_ip_commands(make_cluster(STATIC.replace("10.0.0.53", server))))
    assert commands.count(f"address add {server} dev {BRIDGE} nodad") == lines
    assert "address add 10.0.0.1/24 dev lan nodad" in commands


def _run_host(folder: Path) -> None:
    """Simulate this machine with servers and a lab. Print what the lab's machine can reach."""
    run_program(
        ("ip", "-batch", "-"),
        text=f"link set lo up\nlink add wan type bridge\naddress add {SERVER}/24 dev wan\n"
        "link set wan up\nroute add default via 198.51.100.254",
    )
    # Delay everything after the first 1,600 bytes by a millisecond, as in a real network. Only then
    # does pasta send segments before the server answers.
    run_program(("tc", "qdisc", "add", "dev", "lo", "root", "tbf", *_RATE_LIMIT))
    names = folder / "resolv.conf"
    names.write_text(f"nameserver {SERVER}\n")
    run_program(("mount", "--bind", str(names), "/etc/resolv.conf"))
    (folder / "page").write_bytes(bytes(PAGE))
    handler = partial(SimpleHTTPRequestHandler, directory=str(folder))
    for address in ((SERVER, 80), (SERVER, PROXY), (SERVER, 2379), ("127.0.0.1", 80)):
        Thread(target=HTTPServer(address, handler).serve_forever, daemon=True).start()
    Thread(target=_run_name_server, daemon=True).start()

    with open_namespaces(folder, FORWARDER) as process:
        lan = LabNetwork(process)
        lan.run_ip_commands((
            f"link add {BRIDGE} type bridge", f"address add {ROUTER}/24 dev {BRIDGE}",
            f"link set {BRIDGE} up", "link add port type veth peer guest",
            f"link set port master {BRIDGE} up",
        ))  # fmt: skip
        lan.allow_outbound(Install(apt=Apt(proxy=f"http://{SERVER}:{PROXY}")))
        inside = ("nsenter", f"--target={lan.process}", "--user", "--net", "--preserve-credentials")
        guest = subprocess.Popen(
            (*inside, "unshare", "--net", sys.executable, "-m", "tests.lab.test_network"),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        assert guest.stdout
        guest.stdout.readline()
        run_program((*inside, "ip", "link", "set", "guest", "netns", str(guest.pid)))
        print(guest.communicate("\n")[0])


def _run_name_server() -> None:
    """Answer each query with a copy of it."""
    with socket(AF_INET, SOCK_DGRAM) as server:
        server.bind((SERVER, 53))
        while True:
            server.sendto(*server.recvfrom(512))


def _run_guest() -> None:
    """Simulate a machine of the lab, after it gets its network interface."""
    print("on", flush=True)
    input()
    run_program(
        ("ip", "-batch", "-"),
        text=f"address add 192.0.2.11/24 dev guest\nlink set guest up\n"
        f"route add default via {ROUTER}",
    )
    reached: dict[str, int | bool] = {}
    with socket(AF_INET, SOCK_DGRAM) as client:
        client.settimeout(5)
        # DNS queries have at least twelve bytes (RFC 1035, 4.1.1).
        client.sendto(b"twelve bytes", (ROUTER, 53))
        reached["any name server"] = client.recv(512) == b"twelve bytes"
    for host, port in ((SERVER, 80), (SERVER, PROXY), (SERVER, 2379), (_GATEWAY, 80)):
        body = b""
        with suppress(OSError), create_connection((host, port), 3) as connection:
            connection.sendall(b"GET /page HTTP/1.0\r\nCookie: " + b"-" * 1400 + b"\r\n\r\n")
            with connection.makefile("rb") as answer:
                body = answer.read().partition(b"\r\n\r\n")[2]
        reached[f"{host}:{port}"] = len(body)
    print(json.dumps(reached))


if __name__ == "__main__":
    _run_host(Path(sys.argv[1])) if len(sys.argv) > 1 else _run_guest()
