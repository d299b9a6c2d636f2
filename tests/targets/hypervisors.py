"""Run the targets' scripts with QEMU, libvirt and substitutes for the programs of Proxmox VE."""

import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.conftest import require_namespace, require_program
from tests.helpers.command import Run, spec_of
from tests.helpers.programs import PYTHON_SHEBANG
from tests.targets import proxmox_node
from tests.targets.isolation import isolate_with_route

#: A spec with keys on their own disk, and a change to that disk which keeps its label.
SPLIT = spec_of("c") + "secrets: split\n"
BACKUP = "backup: {repository: 'rest:https://backup.example.org/c', password_file: password}\n"
DATA_DISK = "data_disk: {device: /dev/disk/by-id/virtio-data}\n"

PVESM = """#!/bin/sh
case "$1 $2" in
"path local:snippets/"*) echo "$WORK/snippets/${2#*/}" ;;
"path local:iso/"*) echo "$WORK/isos/${2#*/}" ;;
"path nas:"*) echo "$WORK/nas/${2#*:}" ;;
"path local-lvm:base-"*) echo "/dev/pve/${2#*:}" ;;
*) echo "storage '${2%%:*}' does not exist" >&2; exit 255 ;;
esac
"""


def write_spec(folder: Path, spec: str) -> None:
    """Write cluster.yaml, and the password for its backups."""
    (folder / "cluster.yaml").write_text(spec)
    (folder / "password").write_text("correct horse battery staple\n")
    (folder / "password").chmod(0o600)


def build(folder: Path, target: str, spec: str) -> Path:
    """Build a spec over the last build, and return the first member's folder."""
    write_spec(folder, spec)
    done = Run("build", "cluster.yaml", "--target", target, "--force", cwd=folder)
    assert done.status == 0, done.err
    return folder / "out/c/members/c-1"


def find_commands(output: str, *programs: str) -> str:
    """Return the lines of an output that run one of these programs."""
    lines = [line for line in output.splitlines() if line.partition(" ")[0] in programs]
    assert lines, output
    return "\n".join(lines)


def write_program(directory: Path, name: str, code: str) -> Path:
    """Write a program that replaces a real one on a PATH."""
    path = directory / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(code if code.startswith("#!") else f"{PYTHON_SHEBANG}\n{code}")
    path.chmod(0o755)
    return path


def create_proxmox_node(work: Path, machines: Mapping[str, Mapping[str, object]]) -> dict[str, str]:
    """Install qm and pvesm for a node with these machines, and return the variables they need."""
    write_program(work / "bin", "qm", Path(proxmox_node.__file__).read_text())
    write_program(work / "bin", "pvesm", PVESM)
    for vmid, settings in machines.items():
        proxmox_node.save(proxmox_node.locate(work, vmid), settings)
    return {"PATH": f"{work}/bin:{os.environ['PATH']}", "WORK": str(work)}


def run(
    *command: str | Path, env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(part) for part in command], env={**os.environ, **(env or {})},
        capture_output=True, text=True, check=False, timeout=120, stdin=subprocess.DEVNULL,
    )  # fmt: skip


def create_image(work: Path) -> Path:
    """Return an empty disk image in the format of cloud images."""
    path = work / "an image, of sorts.qcow2"
    done = run(require_program("qemu-img"), "create", "-q", "-f", "qcow2", path, "32M")
    assert done.returncode == 0, done.stderr
    return path


@contextmanager
def start_qemu(folder: Path, work: Path, **env: str) -> Iterator[Any]:
    """Start QEMU with run.sh, paused before its first instruction, and yield a query function."""
    control = work / "qmp"
    control.unlink(missing_ok=True)
    command = (folder / "qemu/run.sh", "-S", "-qmp", f"unix:{control},server=on,wait=off")
    process = subprocess.Popen(
        isolate_with_route(*command),
        env={**os.environ, "ACCEL": "tcg", "MEMORY": "64", "DISKS": str(work / "disks"), **env},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip
    try:
        until = time.monotonic() + 60
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            # The socket exists for a moment before QEMU listens.
            while connection.connect_ex(str(control)):
                assert process.poll() is None, process.stdout.read()
                assert time.monotonic() < until
                time.sleep(0.05)
            stream = connection.makefile("rw")
            stream.readline()

            def ask(command: str, **arguments: str) -> Any:
                stream.write(json.dumps({"execute": command, "arguments": arguments}) + "\n")
                stream.flush()
                return next(
                    answer["return"] for line in stream if "return" in (answer := json.loads(line))
                )

            ask("qmp_capabilities")
            yield ask
    finally:
        process.kill()
        process.communicate()


def list_disks(ask: Any) -> dict[str, tuple[str, bool]]:
    """Return the files of a machine's disks, and whether they are read-only."""
    return {
        block["device"]: (
            str(Path(block["inserted"]["image"]["filename"]).resolve()),
            block["inserted"]["ro"],
        )
        for block in ask("query-block")
        if "inserted" in block
    }


@contextmanager
def start_libvirt(work: Path) -> Iterator[Any]:
    """Start a separate libvirt as an unprivileged user, with a pool named default.

    Its machines are emulated, because such a user may not have access to KVM. They share
    its network namespace, which has no connection to the host.
    """
    require_program("virsh")
    command = [require_program("libvirtd")]
    for name in ("home", "run", "pool"):
        (work / name).mkdir()
    settings = work / "home/.config/libvirt/qemu.conf"
    settings.parent.mkdir(parents=True)
    settings.write_text('stdio_handler = "file"\n')  # Avoids a second daemon for logs.
    if os.geteuid() == 0:
        user = [require_program("setpriv"), "--reuid=65534", "--regid=65534", "--clear-groups"]
        namespace = ["--net"]
    else:
        user = []
        namespace = ["--map-current-user", "--net"]
    require_namespace(*namespace)
    env = {
        "PATH": os.environ["PATH"],
        "HOME": str(work / "home"),
        "XDG_RUNTIME_DIR": str(work / "run"),
        "LIBVIRT_DEFAULT_URI": "qemu:///session",
    }

    def call(*parts: str | Path, ok: bool = True, **more: str) -> str:
        done = subprocess.run(
            [*user, *map(str, parts)], env=env | more, stdin=subprocess.DEVNULL, cwd=work,
            capture_output=True, text=True, check=False, timeout=120,
        )  # fmt: skip
        assert (done.returncode == 0) is ok, done.stdout + done.stderr
        return done.stdout + done.stderr

    if user:
        change_owner(work)
    daemon = subprocess.Popen(
        ["unshare", *namespace, *user, *command],
        env=env,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        until = time.monotonic() + 60
        while not (work / "run/libvirt/libvirt-sock").exists() and time.monotonic() < until:
            assert daemon.poll() is None
            time.sleep(0.05)
        call("virsh", "pool-define-as", "default", "dir", "--target", work / "pool")
        call("virsh", "pool-start", "default")
        yield call
    finally:
        daemon.terminate()
        daemon.wait(30)


def change_owner(directory: Path) -> None:
    """Make libvirt's user the owner of a directory."""
    if os.geteuid() == 0:
        for path in (directory, *directory.rglob("*")):
            os.chown(path, 65534, 65534)
