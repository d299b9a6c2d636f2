"""Boot a guest's disk as a container: real systemd, cloud-init and apt, without emulation."""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Self

from imagegen.lab.network import BRIDGE
from tests.harness.virtual.host import BootError, run, wait_for
from tests.harness.virtual.testbed import Testbed

#: systemd-nspawn reports a reboot with exit status 133. All mounts end with their namespace.
_BOOT = f"""
    mount -t tmpfs tmpfs /run
    umount --lazy /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir -p /sys/fs/cgroup/imagegen-container
    echo 0 >/sys/fs/cgroup/imagegen-container/cgroup.procs
    mount -t overlay overlay -o "lowerdir=$0,upperdir=upper,workdir=work" root
    while :; do
        echo >>boots
        ip link delete vb-member 2>/dev/null || true
        systemd-nspawn --boot --directory=root --machine=member --register=no --keep-unit \\
            --console=read-only --resolv-conf=off --network-bridge={BRIDGE} && exit
        [ $? = 133 ]
    done
"""
#: The name of a container's network interface.
INTERFACE = "host0"


class Container:
    """A new machine with the seed in a member's folder. Only one can run at a time."""

    def __init__(self, testbed: Testbed, seed: Path) -> None:
        self._testbed, self._folder = testbed, testbed.work / "container"
        self._image = testbed.work / "container-image"
        if not self._image.exists():
            self._unpack_image()
        _copy_seed(seed, self._folder / "upper")
        for name in ("work", "root"):
            (self._folder / name).mkdir()

    def _unpack_image(self) -> None:
        self._image.mkdir()
        run("debugfs", "-R", f"rdump / {self._image}", str(self._testbed.image.disk), timeout=600)
        (self._image / "etc/fstab").write_text("")  # a container does not have a root disk

    def __enter__(self) -> Self:
        lan = ("nsenter", f"--target={self._testbed.network.lan.process}", "--net")
        apart = ("unshare", "--mount", "--pid", "--mount-proc", "--kill-child")
        with (self._folder / "console").open("wb") as console:
            self._process = subprocess.Popen(
                (*lan, *apart, "sh", "-ec", _BOOT, str(self._image)),
                cwd=self._folder,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                process_group=0,
            )
        return self

    def __exit__(self, *_: object) -> None:
        if self._process.poll() is None:
            # The kernel kills all other processes with the shell, and unshare waits for that.
            os.kill(int(self._list_ancestors()[1]), signal.SIGKILL)
            self._process.wait()
        shutil.rmtree(self._folder)

    @property
    def console(self) -> str:
        """Return the console's output of all boots."""
        return (self._folder / "console").read_text(errors="replace")

    @property
    def boots(self) -> int:
        """Return how often the container has booted."""
        return len((self._folder / "boots").read_text())

    def sh(self, script: str) -> str:
        """Run a shell script in the container, and return its output."""
        _, _, _, init = self._list_ancestors()
        return run("nsenter", f"--target={init}", "--all", "/bin/sh", "-ec", script, timeout=300)

    def reboot(self, seed: Path | None = None) -> None:
        """Begin a reboot, optionally with another seed."""
        if seed:
            _copy_seed(seed, Path(f"/proc/{self._list_ancestors()[3]}/root"))
        self.sh("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")

    def _list_ancestors(self) -> list[str]:
        """Return the processes of unshare, the shell, systemd-nspawn and the container's init."""
        chain = [str(self._process.pid)]
        for _ in range(3):
            chain += Path(f"/proc/{chain[-1]}/task/{chain[-1]}/children").read_text().split()[:1]
        return chain

    def wait_for_text(self, text: str) -> None:
        """Wait until the console has shown a text."""
        self._wait(lambda: text in self.console, text)

    def wait_for_success(self, script: str, *, boot: int = 1) -> None:
        """Wait until a shell script succeeds during this boot."""

        def succeeds() -> bool:
            with suppress(BootError, OSError, ValueError):  # the container may be rebooting
                if self.console.count(" login: ") >= boot:  # before that, its init may not be ready
                    self.sh(script)
                    return True
            return False

        self._wait(succeeds, script)

    def _wait(self, condition: Callable[[], bool], what: str) -> None:
        try:
            wait_for(condition, what=what, timeout=300, alive=self._check)
        except BootError as error:
            raise BootError(f"{error}\n{self.console[-3000:]}") from None

    def _check(self) -> None:
        if self._process.poll() is not None:
            raise BootError("the container has ended")


def _copy_seed(seed: Path, root: Path) -> None:
    folder = root / "var/lib/cloud/seed/nocloud"
    folder.mkdir(parents=True, exist_ok=True)
    for name in ("user-data", "meta-data", "network-config"):
        shutil.copy(seed / name, folder)
