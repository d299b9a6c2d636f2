"""etcd release archives for tests, and a web server for them."""

import gzip
import hashlib
import io
import re
import shutil
import struct
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from tests.conftest import ROOT, require_program


def elf(machine: int = 62) -> bytes:
    """Return an ELF header for an architecture (elf.h), without a program."""
    return b"\x7fELF\x02\x01\x01".ljust(16, b"\0") + struct.pack("<HHI", 2, machine, 1) + bytes(40)


def archive(
    folder: Path, version: str, programs: Mapping[str, bytes], architecture: str = "amd64"
) -> Path:
    """Write an archive with the name and layout of an etcd release (scripts/build-binary.sh)."""
    top = f"etcd-v{version}-linux-{architecture}"
    path = folder / f"{top}.tar.gz"
    with (
        gzip.open(path, "wb", compresslevel=1) as packed,
        tarfile.open(fileobj=packed, mode="w") as tar,
    ):
        for name, content in {"README.md": b"# etcd\n", **programs}.items():
            entry = tarfile.TarInfo(f"{top}/{name}")
            entry.size, entry.mode = len(content), 0o755 if name in programs else 0o644
            tar.addfile(entry, io.BytesIO(content))
    return path


def real_archive(folder: Path, minor: str) -> tuple[Path, str]:
    """Write an archive with the installed etcd programs, and return its path and version."""
    paths = {name: Path(require_program(f"{name}-{minor}")) for name in ("etcd", "etcdctl")}
    if etcdutl := shutil.which(f"etcdutl-{minor}"):
        paths["etcdutl"] = Path(etcdutl)
    run = subprocess.run([paths["etcd"], "--version"], capture_output=True, text=True, check=True)
    version = run.stdout.split()[2]
    return archive(folder, version, {n: p.read_bytes() for n, p in paths.items()}), version


def install_section(version: str) -> str:
    """Return a spec's section for a release, with a digest that no archive has."""
    archive = f"{{version: {version}, sha256: {{amd64: {'a' * 64}}}}}"
    return f"install: {{mode: release, release: {archive}}}\n"


def sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


class _Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def web_server(folder: Path) -> Iterator[str]:
    """Serve a folder on the loopback interface, and yield its URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(_Quiet, directory=str(folder)))
    Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.server_address[1]}"
    finally:
        server.shutdown()
        server.server_close()


def upstream(minor: str) -> str:
    """Return the full version of a minor release, such as 3.5.35, that .ci/tools builds."""
    text = (ROOT / "tests/real_etcd/upstream" / minor / "go.mod").read_text()
    [version] = re.findall(r"^\s*go\.etcd\.io/etcd/server/v3 v(\S+)", text, re.MULTILINE)
    return str(version)
