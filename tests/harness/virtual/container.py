"""Boot a guest's disk as a container: real systemd, cloud-init and apt, without emulation."""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Self

from imagegen.lab.network import BRIDGE
from tests.harness.virtual.cloud_image import ROOT_OFFSET
from tests.harness.virtual.host import BootError, run, wait_for
from tests.harness.virtual.testbed import Testbed
from tests.packer.images import write_files

DATA_DISK = "/dev/disk/by-id/virtio-etcd-data"
#: systemd-nspawn reports a reboot with exit status 133. All mounts end with their namespace.
_BOOT = f"""
    name=$0 disk=$1 offset=$2
    mount -t tmpfs tmpfs /run
    umount --lazy /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir -p /sys/fs/cgroup/imagegen-$name
    echo 0 >/sys/fs/cgroup/imagegen-$name/cgroup.procs
    flock "$disk" mount -o "loop,ro,noload,offset=$offset" "$disk" lower
    mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work root
    while :; do
        echo >>boots
        ip link delete vb-$name 2>/dev/null || true
        set --
        descriptor=7
        while read -r file paths; do
            # The kernel frees the device once it is closed. A container lacks udev for its names.
            device=$(losetup --find --show "$file")
            eval "exec $descriptor<$device"
            descriptor=$((descriptor + 1))
            losetup --detach "$device"
            for path in $paths; do set -- "$@" "--bind=$device:$path"; done
        done <disks
        systemd-nspawn --boot --directory=root --machine=$name --register=no --keep-unit "$@" \\
            --console=read-only --resolv-conf=off --network-bridge={BRIDGE} && exit
        [ $? = 133 ] || rm power-cut
    done
"""
#: Where cloud-init finds a container's seed.
SEED = "/var/lib/cloud/seed/nocloud"
_CONFIG_DRIVE = "/var/lib/cloud/seed/config_drive"
_PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
#: The name of a container's network interface.
INTERFACE = "host0"


class Container:
    """A new machine with the seed in a member's folder. It has the name of that folder.

    The folder may instead have the files of a config drive. The machine's disk is the image with
    additional ``files``, or a copy of the ``original``'s, which may be a saved disk. Its data disk
    is blank, or a saved one.
    """

    def __init__(
        self,
        testbed: Testbed,
        seed: Path,
        files: Mapping[str, str] = {},
        original: Self | Path | None = None,
        data_disk: bool | Path = False,
    ) -> None:
        self.name = seed.name
        self._testbed, self._folder = testbed, testbed.work / f"container-{self.name}"
        if original:
            self._folder.mkdir()
            disk = original if isinstance(original, Path) else original._folder / "upper"
            run("cp", "--archive", str(disk), str(self._folder / "upper"))
        write_files(self._folder / "upper", files)
        _copy_seed(seed, self._folder / "upper")
        for name in ("lower", "work", "root", "upper/etc"):
            (self._folder / name).mkdir(exist_ok=True)
        (self._folder / "upper/etc/fstab").touch()  # a container does not have a root disk
        self._disks: dict[Path, tuple[str, ...]] = {}
        (self._folder / "disks").touch()
        if data_disk:
            self.attach_blank_disk()
        if isinstance(data_disk, Path):
            data_disk.replace(self._folder / "data-disk")

    def shut_down(self) -> None:
        """Power the machine off, and wait for that."""
        self.sh("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff")
        self._process.wait(timeout=300)

    def save_disk(self, path: Path) -> Path:
        """Shut down, and return a copy of the root disk."""
        self.shut_down()
        return self.copy_disk(path)

    def copy_disk(self, path: Path) -> Path:
        """Return a copy of the root disk of a machine that is off."""
        run("cp", "--archive", str(self._folder / "upper"), str(path))
        return path

    def save_data_disk(self, path: Path) -> None:
        """Shut down, and move the data disk away."""
        self.shut_down()
        (self._folder / "data-disk").replace(path)

    def read_file(self, path: str) -> str:
        """Return a file that the disk has in addition to the image, also during a boot."""
        return (self._folder / f"upper{path}").read_text()

    def attach_blank_disk(self, path: str = DATA_DISK) -> None:
        """Give the machine a new data disk from its next boot on."""
        disk = self._folder / "data-disk"
        disk.unlink(missing_ok=True)
        run("truncate", "--size=8G", str(disk))
        self.attach_disk(disk, path, "/dev/disk/by-label/etcd-data")

    def attach_disk(self, file: Path, *paths: str) -> None:
        """Make a file a disk with these paths, from the machine's next boot on."""
        self._disks[file] = paths
        self._save_disks()

    def detach_disk(self, file: Path) -> None:
        """Remove a disk from the machine's next boot on."""
        del self._disks[file]
        self._save_disks()

    def _save_disks(self) -> None:
        lines = (f"{disk} {' '.join(names)}\n" for disk, names in self._disks.items())
        (self._folder / "disks").write_text("".join(lines))

    def __enter__(self) -> Self:
        lan = ("nsenter", f"--target={self._testbed.network.lan.process}", "--net")
        apart = ("unshare", "--mount", "--pid", "--mount-proc", "--kill-child")
        image = self._testbed.image
        offset = ROOT_OFFSET if image.has_bootloader else 0
        with (self._folder / "console").open("wb") as console:
            self._process = subprocess.Popen(
                (*lan, *apart, "sh", "-ec", _BOOT, self.name, str(image.disk), str(offset)),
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
        enter = ("nsenter", f"--target={init}", "--all")
        return run(*enter, "/bin/sh", "-ec", script, timeout=300, env={"PATH": _PATH})

    def reboot(self, seed: Path | None = None) -> None:
        """Begin a reboot, optionally with another seed."""
        if seed:
            _copy_seed(seed, Path(f"/proc/{self._list_ancestors()[3]}/root"))
        self.sh("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")

    def cut_power(self) -> None:
        """Kill all its processes at once. The machine then boots again."""
        init = int(self._list_ancestors()[3])
        (self._folder / "power-cut").touch()
        os.kill(init, signal.SIGKILL)

    @property
    def logins(self) -> int:
        """Return how many boots have reached the login prompt."""
        return self.console.count(" login: ")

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
                if self.logins >= boot:  # before that, its init may not be ready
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
    if (seed / "openstack/latest").is_dir():
        shutil.copytree(seed, root / _CONFIG_DRIVE.lstrip("/"))
        return
    folder = root / SEED.lstrip("/")
    folder.mkdir(parents=True, exist_ok=True)
    for name in ("user-data", "meta-data", "network-config"):
        shutil.copy(seed / name, folder)
