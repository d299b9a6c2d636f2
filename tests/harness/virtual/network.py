"""Create an isolated LAN for the guests and the suite's clients.

It does not use the network settings of a spec: there is no internet access, DNS, NTP or working
gateway.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from imagegen.lab.namespaces import open_namespaces
from imagegen.lab.network import BRIDGE, LabNetwork
from tests.harness.virtual.host import TimedOutError, run, wait_for

# The suite's address on the LAN; 10.240.0.1 is the gateway in the example.
ADDRESSES = ("10.240.0.1/24", "fd00:240::1/64")
HOST = "10.240.0.1"
PACKAGE_SOURCE = f"http://{HOST}"

_SERVE_TLS = """
import functools, http.server, ssl, sys
folder, port, pair = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(pair)
handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
server = http.server.ThreadingHTTPServer(("10.240.0.1", int(port)), handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""


class Network:
    """The LAN, which exists while its context is open, together with everything that runs on it."""

    def __init__(self, directory: Path) -> None:
        self._directory, self._ports = directory, 0

    def __enter__(self) -> Self:
        with ExitStack() as after:
            self.lan = LabNetwork(after.enter_context(open_namespaces(self._directory)))
            # Without duplicate address detection (nodad), because no other machine exists yet.
            addresses = (f"address add {address} dev {BRIDGE} nodad" for address in ADDRESSES)
            bridge = (f"link add {BRIDGE} type bridge", f"link set {BRIDGE} up")
            self.lan.run_ip_commands(("link set lo up", *bridge, *addresses))
            self._after = after.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._after.close()

    def add_port(self) -> str:
        """Create a tap device on the LAN for one machine."""
        port = f"port{self._ports}"
        self._ports += 1
        self.lan.run_ip_commands(
            (f"tuntap add {port} mode tap", f"link set {port} master {BRIDGE} up")
        )
        return port

    @contextmanager
    def gateway(self, address: str, hosts: Sequence[str]) -> Iterator[None]:
        """Forward packets between machines that can reach only this address."""
        run(*self.lan.enter_command("sysctl", "--quiet", "net.ipv4.ip_forward=1"))
        places = (f"address {{}} {address}/32", *(f"route {{}} {host}/32" for host in hosts))
        self.lan.run_ip_commands(f"{place.format('add')} dev {BRIDGE}" for place in places)
        try:
            yield
        finally:
            self.lan.run_ip_commands(f"{place.format('delete')} dev {BRIDGE}" for place in places)

    def spawn(self, *argv: str, log: Path) -> subprocess.Popen[bytes]:
        """Start a program on the LAN; it stops with :func:`end` or with the LAN.

        It has its own process group, so that ^C reaches only the suite.
        """
        with log.open("ab") as output:
            return subprocess.Popen(
                self.lan.enter_command(*argv),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=0,
            )

    def client(self, *argv: str, timeout: float = 30) -> subprocess.CompletedProcess[str]:
        """Run a client on the LAN, and return its output and exit status."""
        command = self.lan.enter_command(*argv)
        try:
            return subprocess.run(command, capture_output=True, text=True, timeout=timeout)
        except subprocess.TimeoutExpired:
            raise TimedOutError(f"{' '.join(argv)}: not within {timeout:.0f} s") from None


def end(process: subprocess.Popen[bytes]) -> None:
    """Kill a spawned program, which a signal to its wrapper would not reach."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class WebServer:
    """A web server for a folder, at the suite's end of the LAN.

    With ``pair``, a file with a certificate and its key, it uses HTTPS.
    """

    def __init__(
        self, network: Network, folder: Path, log: Path, *, port: int = 80, pair: Path | None = None
    ) -> None:
        self._network, self._folder, self._log, self._port = network, folder, log, port
        self._pair = pair
        self._server: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.switch_on()
        return self

    def __exit__(self, *_: object) -> None:
        self.switch_off()

    @property
    def url(self) -> str:
        """Return the server's URL for the guests."""
        return f"{'https' if self._pair else 'http'}://10.240.0.1:{self._port}"

    @property
    def arguments(self) -> tuple[str, ...]:
        """Return the arguments for Python that run the server."""
        folder, port = str(self._folder), str(self._port)
        if self._pair:
            return ("-c", _SERVE_TLS, folder, port, str(self._pair))
        return ("-m", "http.server", port, "--bind", "::", "--directory", folder)

    def switch_on(self) -> None:
        """Start the server, and return when it answers."""
        self._server = self._network.spawn(sys.executable, *self.arguments, log=self._log)
        ask = ("curl", "--silent", "--fail", "--insecure", "--output", "/dev/null", self.url)
        wait_for(
            lambda: self._network.client(*ask).returncode == 0,
            what=f"{self.url} answers",
            timeout=30,
        )

    @contextmanager
    def switched_off(self) -> Iterator[None]:
        """Stop the server while the context is open."""
        self.switch_off()
        try:
            yield
        finally:
            self.switch_on()

    def switch_off(self) -> None:
        """Stop the server, so that connections are refused."""
        if self._server:
            end(self._server)
            self._server = None


@contextmanager
def serve_dhcp(network: Network, leases: Mapping[str, str], log: Path) -> Iterator[None]:
    """Assign addresses by MAC address with DHCP, without a route or a name server."""
    hosts = (f"--dhcp-host={mac},{address}" for mac, address in leases.items())
    with _run_dnsmasq(
        *(network, log, "--dhcp-range=10.240.0.0,static", "--dhcp-option=option:router"),
        *("--dhcp-option=option:dns-server", "--dhcp-leasefile=/dev/null", "--leasefile-ro"),
        *("--log-dhcp", *hosts),
    ):
        yield


@contextmanager
def router(network: Network, log: Path) -> Iterator[None]:
    """Announce an IPv6 prefix, from which machines generate their own addresses."""
    with _run_dnsmasq(network, log, "--enable-ra", "--dhcp-range=fd00:240::,ra-only"):
        yield


@contextmanager
def _run_dnsmasq(network: Network, log: Path, *options: str) -> Iterator[None]:
    # As a daemon it would change its groups, which the LAN's user namespace does not allow.
    server = network.spawn(
        *("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--port=0"),
        *(f"--interface={BRIDGE}", "--bind-interfaces", *options),
        log=log,
    )
    try:
        yield
    finally:
        end(server)
