"""Follow the steps for libvirt, as an ordinary user of a new host.

The commands come from docs/platforms.md, or from the output of a build. The cloud image of this
suite replaces the download.
"""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines
from tests.harness.virtual.cluster import FIRST_BOOT, LATER_BOOT
from tests.harness.virtual.host import BootError, install_packages, run, wait_for
from tests.harness.virtual.image import Image
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.targets.isolation import interrupt_after_first_line

from ..drill import require

_USER = "imagegen-operator"
_URI = "qemu:///system"


@dataclass(frozen=True)
class Walkthrough:
    """The steps of the page."""

    packages: Sequence[str]
    preparation: Sequence[str]
    """The commands before the user logs in again, except for the one that installs packages."""
    image_name: str
    network: str
    commands: Sequence[str]


def read_walkthrough(distribution: str, members: int) -> Walkthrough:
    """Return the steps of the page, for this many members with this distribution."""
    page = (ROOT / "docs/platforms.md").read_text(encoding="utf-8")
    section = page.partition("\n## libvirt\n")[2].partition("\n## ")[0]
    section = section.replace("debian-13", distribution)
    section = section.replace("--members 3", f"--members {members}")
    before, _, after = section.partition("\nDownload `")
    install, *preparation = list_shell_lines(before)
    (network,) = re.findall(r"```xml\n(.*?)```", after, re.DOTALL)
    return Walkthrough(
        packages=install.removeprefix("sudo apt install ").split(),
        preparation=preparation,
        image_name=after.partition("`")[0],
        network=network,
        commands=list(list_shell_lines(after)),
    )


@dataclass(frozen=True)
class Host:
    """The namespaces in which libvirt runs."""

    process: int
    work: Path

    def log_in(self, *commands: str, timeout: float = 300) -> str:
        """Run commands in one new shell of the user, until one fails, and return their output."""
        path = f"{self.work}/venv/bin:/usr/bin:/bin"
        settings = (f"HOME={self.work}/home", f"USER={_USER}", f"PATH={path}", "LANG=C.UTF-8")
        return run(
            *("nsenter", f"--target={self.process}", "--mount", "--net", "--pid"),
            *("setpriv", f"--reuid={_USER}", f"--regid={_USER}", "--init-groups"),
            *("env", "--ignore-environment", f"--chdir={self.work}/home", *settings),
            *("bash", "-ec", "\n".join(commands)),
            timeout=timeout,
        )

    def virsh(self, *arguments: str) -> str:
        """Run virsh as the user."""
        return self.log_in(shlex.join(("virsh", "--quiet", "--connect", _URI, *arguments)))

    def etcdctl(self, *arguments: str) -> str:
        """Run etcdctl with the client files of the build."""
        command = shlex.join(("etcdctl", "--command-timeout=60s", *arguments))
        return self.log_in("cd out/demo/client", "set -a", ". ./etcdctl.env", command)


def follow_page(testbed: Testbed) -> str:
    """Form the page's cluster and write, then stop and start all machines and read again."""
    steps = read_walkthrough(testbed.image.release.distribution, members=1)
    install_packages((*steps.packages, "procps", "sudo"))
    _prepare_home(testbed.work, testbed.image, steps)
    with _open_host(testbed.work, testbed.image) as host:
        host.log_in(*steps.preparation)
        host.log_in("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        host.log_in("set -v", *steps.commands, timeout=FIRST_BOOT)
        manifest = json.loads((testbed.work / "home/out/demo/manifest.json").read_text())
        names = [member["name"] for member in manifest["members"]]
        volumes = host.virsh("vol-list", "default")
        require(".iso" not in volumes, f"the pool still has private keys:\n{volumes}")
        host.etcdctl("put", "/proof", "before the reboot")
        _restart(host, names)
        host.log_in("imagegen status cluster.yaml --wait 15m", timeout=LATER_BOOT)
        value = host.etcdctl("get", "/proof", "--print-value-only").strip()
        require(value == "before the reboot", f"after the reboot, the value is {value!r}")
    return (
        f"{len(names)} healthy after the page's {len(steps.commands)} commands; "
        "the write is there after a reboot without the seeds"
    )


def follow_printed_steps(testbed: Testbed) -> str:
    """Boot the unedited spec of `init` through UEFI, renew over SSH, and cut the host's power."""
    page = read_walkthrough(testbed.image.release.distribution, members=1)
    install_packages((*page.packages, "ovmf", "procps", "sudo"))
    _prepare_home(testbed.work, testbed.image, page)
    exports = [line for line in page.commands if line.startswith("export ")]
    preparation = [line for line in page.commands if line.split()[0] == "virsh" or " init " in line]
    with _open_host(testbed.work, testbed.image) as host:
        host.log_in(*page.preparation, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        host.log_in(*exports, *preparation)
        output = host.log_in("imagegen build cluster.yaml --target libvirt")
        output = output.replace("/virt-install.sh", "/virt-install.sh --boot uefi")
        printed = re.findall(r"(?m)^ {7}(\S.*)", output)
        host.log_in("set -v", *exports, *printed, timeout=FIRST_BOOT)
        require(".iso" not in host.virsh("vol-list", "default"), "the pool still has private keys")
        _check_guest(host)
        host.log_in("imagegen certs renew cluster.yaml --ssh --yes", timeout=LATER_BOOT)
        host.etcdctl("put", "/proof", "kept")
    with _open_host(testbed.work, testbed.image) as host:
        host.log_in("imagegen status cluster.yaml --wait 15m", timeout=FIRST_BOOT)
        value = host.etcdctl("get", "/proof", "--print-value-only").strip()
        require(value == "kept", f"after the host's boot, the value is {value!r}")
    return f"healthy after {len(printed)} printed commands, and again after the host's boot"


def run_example(testbed: Testbed) -> str:
    """Interrupt the example program after its first VM, and run it again."""
    page = read_walkthrough(testbed.image.release.distribution, members=2)
    install_packages((*page.packages, "gcc", "libvirt-dev", "pkg-config", "procps", "sudo"))
    _prepare_home(testbed.work, testbed.image, page)
    _install(testbed.work, "libvirt-python")
    shutil.copy(ROOT / "examples/api/create_on_libvirt.py", testbed.work / "home")
    (example,) = re.findall(r"\$ (python create_on_libvirt.*)", (ROOT / "docs/api.md").read_text())
    preparation = [line for line in page.commands if re.match("export|virsh|imagegen init", line)]
    with _open_host(testbed.work, testbed.image) as host:
        host.log_in(*page.preparation, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
        host.log_in(
            *preparation,
            f"sudo mv {page.image_name} /var/lib/libvirt/images/debian-13.qcow2",
            "echo 'data_disk: {device: /dev/disk/by-id/virtio-etcd-data}' >>cluster.yaml",
            "echo 'secrets: split' >>cluster.yaml",
            interrupt_after_first_line(example),
        )
        names, first = host.virsh("list", "--all", "--name"), host.virsh("dumpxml", "demo-1")
        require(names.split() == ["demo-1"], f"after the interruption: {names}")
        host.log_in(example, timeout=900)
        require(host.virsh("dumpxml", "demo-1") == first, "the first VM has changed")
        root_disk, data_disk = re.findall(r"/\S+\.qcow2", host.virsh("domblklist", "demo-1"))
        for disk in (root_disk, data_disk):
            size = host.virsh("vol-info", "--bytes", disk)
            require(str(20 << 30) in size, size)
        host.log_in("imagegen status cluster.yaml --wait 30m", timeout=FIRST_BOOT)
    return "two members healthy after the second run, with data disks and key disks"


def _check_guest(host: Host) -> None:
    """Check the firmware, the size of the disk, and what the screen shows."""

    def ask(command: str) -> str:
        login = "ssh -tt -o LogLevel=error -o StrictHostKeyChecking=accept-new debian@10.240.0.11"
        return host.log_in(f"{login} sudo {shlex.quote(command)}")

    ask("test -d /sys/firmware/efi")
    size = int(ask("findmnt --bytes --noheadings --output SIZE /").split()[-1])
    require(size > 19 << 30, f"the root file system has {size:,} bytes")
    wait_for(lambda: "demo-1: healthy" in ask("cat /dev/vcs1"), what="the screen", timeout=120)
    require("demo-1: healthy" in ask("agetty --show-issue"), "the login prompt lacks the state")


def _prepare_home(work: Path, image: Image, steps: Walkthrough) -> None:
    """Install imagegen where the user can run it, and provide the files that the page names."""
    work.chmod(0o755)
    (work / "home/.ssh").mkdir(parents=True)
    (work / "home/network.xml").write_text(steps.network)
    download = work / "home" / steps.image_name
    run("qemu-img", "convert", "-O", "qcow2", str(image.disk), str(download), timeout=600)
    # Other users may not have access to the virtual environment of this suite.
    run(sys.executable, "-m", "venv", "--without-pip", str(work / "venv"))
    _install(work, str(ROOT))


def _install(work: Path, requirement: str) -> None:
    """Install a package in the user's virtual environment."""
    pip = (sys.executable, "-m", "pip", "--python", str(work / "venv/bin/python"))
    run(*pip, "install", "--quiet", "--no-compile", requirement, timeout=900)


@contextmanager
def _open_host(work: Path, image: Image) -> Iterator[Host]:
    """Start libvirt in new namespaces. All machines end with this context."""
    command = (
        *("setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--net", "--pid", "--fork"),
        *("--mount-proc", "--kill-child"),
        *("env", f"ACCELERATOR={image.release.architecture.accelerator}"),
        *("sh", str(Path(__file__).with_name("libvirt_host.sh"))),
        *(str(work), _USER, str(image.packages)),
    )
    shutil.rmtree(work / "host/run", ignore_errors=True)  # a boot empties it
    log = work / "host.log"
    with log.open("wb") as output:
        unshare = subprocess.Popen(command, stdout=output, stderr=output, process_group=0)

    def alive() -> None:
        if unshare.poll() is not None:
            raise BootError("the host for libvirt has ended")

    try:
        socket = work / "host/run/libvirt/libvirt-sock"
        wait_for(socket.exists, what="libvirtd starts", timeout=120, alive=alive)
        host = Host(int(run("pgrep", "--parent", str(unshare.pid))), work)
        yield host
        # unshare ends after all processes of the host, and so after their locks on the disks.
        os.kill(host.process, signal.SIGKILL)
        unshare.wait(timeout=300)
    except BootError as error:
        raise BootError(f"{error}\nThe log of the host:\n{log.read_text()[-4000:]}") from error
    finally:
        end(unshare)


def _restart(host: Host, names: Sequence[str]) -> None:
    """Shut down all machines, and start them from their saved definitions."""
    for name in names:
        host.virsh("shutdown", name)
    wait_for(lambda: not host.virsh("list", "--name").strip(), what="shutdown", timeout=600)
    for name in names:
        host.virsh("start", name)
