"""Create a disk with Debian 13's own installer, as people's Packer templates do."""

import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from imagegen.lab.debian_image import find_mirror
from imagegen.lab.virtualization import KERNEL_ARGUMENTS
from tests.harness.virtual.host import BootError, run, wait_for
from tests.harness.virtual.image import TRIXIE, Image, get_cache_directory, get_cached
from tests.harness.virtual.network import HOST, Network, end
from tests.harness.virtual.testbed import Testbed

PRESEED = Path(__file__).with_name("preseed.cfg")
#: As in the preseed.
USER, PASSWORD, MIRROR_PORT = "builder", "build's-pa$$word", 3142

_PACKAGE = "debian-installer-13-netboot-amd64"
_NETBOOT = "usr/lib/debian-installer/images/13/amd64/text/debian-installer/amd64"
#: The installer gives the new system the arguments after the dashes.
_ARGUMENTS = (
    f"auto=true priority=critical url=http://{HOST}:{MIRROR_PORT}/{PRESEED.name}"
    f" DEBIAN_FRONTEND=text --- console=ttyS0 {KERNEL_ARGUMENTS} tsc=reliable"
)
_SEND_LISTENER = f"""
import socket
listener = socket.create_server(("{HOST}", {MIRROR_PORT}))
socket.send_fds(socket.socket(fileno=0), [b"."], [listener.fileno()])
"""


class _Mirror(BaseHTTPRequestHandler):
    """Answers with the preseed, or with a file of this machine's Debian mirror."""

    def __init__(self, archive: str, *arguments) -> None:
        self._archive = archive.rstrip("/")
        super().__init__(*arguments)

    def do_GET(self) -> None:
        url = f"{self._archive}/{self.path.removeprefix('/debian').lstrip('/')}"
        if self.path == f"/{PRESEED.name}":
            url = PRESEED.as_uri()
        try:
            with urllib.request.urlopen(url, timeout=300) as answer:
                content = answer.read()
        except urllib.error.HTTPError as error:
            print(f"the mirror answers {error.code} for {self.path}", flush=True)
            self.send_error(error.code)
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serve_mirror(network: Network) -> Iterator[None]:
    """Offer Debian's archive on the LAN, which has no route to it."""
    receiver, sender = socket.socketpair()
    with receiver, sender:
        command = network.lan.enter_command(sys.executable, "-c", _SEND_LISTENER)
        subprocess.run(command, stdin=sender, check=True)
        _, (listener,), _, _ = socket.recv_fds(receiver, 1, 1)
    handler = partial(_Mirror, find_mirror().archive)
    with ThreadingHTTPServer((HOST, MIRROR_PORT), handler, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = socket.socket(fileno=listener)
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def install_debian(testbed: Testbed) -> Image:
    """Return the installed disk, from the cache if possible. This needs :func:`serve_mirror`."""
    recipe = (PRESEED.read_text(), _ARGUMENTS)
    create = partial(_run_installer, testbed)
    path = get_cached(get_cache_directory(), "installed-trixie", recipe, create)
    return Image(path, TRIXIE, has_bootloader=True)


def _unpack_installer(root: Path) -> Path:
    """Return the folder with the installer's kernel. This machine may have another release."""
    run(
        *("mmdebstrap", "--mode=root", "--variant=extract", f"--include={_PACKAGE}"),
        *(TRIXIE.codename, str(root), *TRIXIE.list_sources(find_mirror())),
        timeout=1800,
    )
    return root / _NETBOOT


def _run_installer(testbed: Testbed, folder: Path) -> None:
    netboot = _unpack_installer(testbed.work / "netboot")
    image, console = Image(folder, TRIXIE), testbed.work / "installer.log"
    with image.disk.open("wb") as disk:
        disk.truncate(6 << 30)
    kind = TRIXIE.architecture
    qemu = testbed.network.spawn(
        *("qemu-system-x86_64", "-machine", f"pc,accel={kind.accelerator}", "-cpu", kind.cpu),
        *("-smp", "2", "-m", "2048", "-display", "none", "-serial", "stdio", "-no-reboot"),
        *("-nic", "user,model=virtio-net-pci,ipv6=off"),
        *("-drive", f"if=virtio,format=raw,cache=unsafe,file={image.disk}"),
        *("-kernel", f"{netboot}/linux", "-initrd", f"{netboot}/initrd.gz"),
        *("-append", _ARGUMENTS),
        log=console,
    )

    def has_stopped() -> bool:
        return qemu.poll() is not None or b"Prompt:" in console.read_bytes()

    try:
        wait_for(has_stopped, what="Debian's installer", timeout=7200)
    finally:
        end(qemu)
    if b"Power down" not in console.read_bytes():
        raise BootError(
            f"the installer has stopped:\n{console.read_text(errors='replace')[-1000:]}"
        )
