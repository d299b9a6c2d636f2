"""Boot a guest's disk as a container: real systemd, cloud-init and apt, without emulation."""

import os
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal, Self

from imagegen.lab.machine import TERMINAL_CODES
from imagegen.lab.network import BRIDGE
from imagegen.media.iso_reader import read_seed
from tests.harness.virtual.cloud_image import ROOT_OFFSET
from tests.harness.virtual.host import BootError, run
from tests.harness.virtual.image import Image
from tests.harness.virtual.machine import Machine
from tests.harness.virtual.network import Network
from tests.packer.images import write_files

DATA_DISK = "/dev/disk/by-id/virtio-etcd-data"
#: Where cloud-init finds a container's seed.
SEED = "/var/lib/cloud/seed/nocloud"
_CONFIG_DRIVE = "/var/lib/cloud/seed/config_drive"
_PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
#: The name of a container's network interface.
INTERFACE = "host0"

#: The console's first line of each boot.
_NEW_BOOT = "The container boots."
#: The host may use the first version of cgroups.
_MOUNT_CGROUPS = "umount --lazy /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup"
#: systemd-nspawn reports a reboot with exit status 133. All mounts end with their namespace.
_BOOT = rf"""
    name=$0 disk=$1 offset=$2 cgroup=$3
    mount -t tmpfs tmpfs /run
    {_MOUNT_CGROUPS}
    mkdir -p lower work root $cgroup
    echo 0 >$cgroup/cgroup.procs
    flock "$disk" mount -o "loop,ro,noload,offset=$offset" "$disk" lower
    mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work root
    # A container does not have the image's partitions.
    [ -e upper/etc/fstab ] || sed -i -E '\,^\S+\s+/(boot/efi)?\s,d' root/etc/fstab
    while :; do
        printf '\n%s\n' '{_NEW_BOOT}'
        ip link delete vb-$name 2>/dev/null || true
        set --
        [ ! -d seed ] || set -- "--bind-ro=$PWD/seed:{SEED}"
        descriptor=7
        while read -r file paths; do
            # The kernel frees the device once it is closed. A container lacks udev for its names.
            device=$(losetup --find --show "$file")
            eval "exec $descriptor<$device"
            descriptor=$((descriptor + 1))
            losetup --detach "$device"
            for path in $paths; do set -- "$@" "--bind=$device:$path"; done
        done <disks
        systemd-nspawn --boot --directory=root --machine=$name --register=no --keep-unit "$@" \
            --console=read-only --resolv-conf=off --network-bridge={BRIDGE} && exit
        [ $? = 133 ]
    done
"""
_REMOVE_CGROUP = f'{_MOUNT_CGROUPS}; [ ! -d "$0" ] || find "$0" -depth -type d -delete'


class Container(Machine):
    """A machine that shares this host's kernel. Each power-on copies its seed into a folder.

    That folder is read-only, like a CD. The root disk is a folder with the files that differ from
    the image.
    """

    longest_wait = 300

    def __init__(
        self, folder: Path, image: Image, network: Network, *, seed: Path | None = None
    ) -> None:
        super().__init__(folder, image, seed)
        self._network, self._disk = network, folder / "upper"
        # Another test can have a machine of the same name.
        self._cgroup = f"/sys/fs/cgroup/imagegen-{secrets.token_hex(8)}"
        self._process: subprocess.Popen[bytes] | None = None
        self._disks: dict[Path, tuple[str, ...]] = {}
        self._save_disks()
        (folder / "console").touch()
        self.reset_disks()

    def __exit__(self, *_: object) -> None:
        self.power_off()
        shutil.rmtree(self.folder)

    # --- power ------------------------------------------------------------------------

    def _start(self) -> None:
        self._unpack_seed()
        lan = ("nsenter", f"--target={self._network.lan.process}", "--net")
        # The container also ends if the test's process is killed.
        apart = ("setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--pid", "--mount-proc")
        offset = ROOT_OFFSET if self.image.has_bootloader else 0
        arguments = (self.name, str(self.image.disk), str(offset), self._cgroup)
        boots = self.boots
        with (self.folder / "console").open("ab") as console:
            self._process = subprocess.Popen(
                (*lan, *apart, "--kill-child", "sh", "-ec", _BOOT, *arguments),
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                process_group=0,
            )
        self.wait(lambda: self.boots > boots, "starts", 60)

    def _unpack_seed(self) -> None:
        folder = self.folder / "seed"
        shutil.rmtree(folder, ignore_errors=True)
        if self.seed:
            folder.mkdir(mode=0o700)
            for file in read_seed(self.seed.read_bytes()).files:
                (folder / file.name).write_bytes(file.content)

    def _kill(self) -> None:
        if not self._process:
            return
        if shell := self._list_processes()[1:2]:
            # The kernel kills all other processes with the shell, and unshare waits for that.
            with suppress(ProcessLookupError):
                os.kill(int(*shell), signal.SIGKILL)
        self._process.wait()
        self._process = None
        run("unshare", "--mount", "sh", "-ec", _REMOVE_CGROUP, self._cgroup)

    def _has_ended(self) -> bool:
        return not self._process or self._process.poll() is not None

    def _request(self, action: Literal["poweroff", "reboot"]) -> None:
        # A second later, because the shutdown would kill this command.
        self.sh(f"systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl {action}")

    def _identify_boot(self) -> int | None:
        *earlier, present = self.read_console().split(_NEW_BOOT)
        return len(earlier) if self.is_on and " login: " in present else None

    @property
    def boots(self) -> int:
        """Return how often the container has begun to boot."""
        return self.read_console().count(_NEW_BOOT)

    def _list_processes(self) -> list[str]:
        """Return those of unshare, the shell, systemd-nspawn and the guest's init that exist."""
        chain = [str(self._process.pid)] if self._process else []
        with suppress(OSError, IndexError):
            while len(chain) < 4:
                children = Path(f"/proc/{chain[-1]}/task/{chain[-1]}/children").read_text()
                chain.append(children.split()[0])
        return chain

    # --- the guest --------------------------------------------------------------------

    def run(
        self, *argv: str, timeout: float = 600, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ("nsenter", f"--target={self._find_init()}", "--all", *argv),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=timeout,
            env={"PATH": _PATH},
        )

    def _find_init(self) -> str:
        """Return the guest's first process, once it has left this host's root directory."""
        with suppress(OSError, ValueError):
            _, _, _, init = self._list_processes()
            if not Path(f"/proc/{init}/root").samefile("/"):
                return init
        raise BootError(f"{self.name} is not running")

    def read(self, path: str) -> str | None:
        done = self.run("cat", path)
        return None if done.returncode else done.stdout

    def write(self, path: str, content: str) -> None:
        self.run("tee", path, stdin=content).check_returncode()

    def read_console(self) -> str:
        return TERMINAL_CODES.sub("", (self.folder / "console").read_text(errors="replace"))

    # --- the root disk ----------------------------------------------------------------

    def reset_disks(self) -> None:
        shutil.rmtree(self._disk, ignore_errors=True)
        self._disk.mkdir()

    @contextmanager
    def other_disk(self, of: Self | None = None) -> Iterator[None]:
        assert not self.is_on, f"{self.name} is on"
        aside = self._disk.rename(self.folder / "aside")
        if of:
            self.load_disk(of)
        else:
            self.reset_disks()
        try:
            yield
        finally:
            self.power_off()
            shutil.rmtree(self._disk)
            aside.rename(self._disk)

    def load_disk(self, original: Self | Path) -> None:
        """Replace the root disk with a copy of another machine's, or of a saved one."""
        shutil.rmtree(self._disk, ignore_errors=True)
        source = original if isinstance(original, Path) else original._disk
        run("cp", "--archive", str(source), str(self._disk))

    def save_disk(self, path: Path) -> Path:
        """Shut down, and return a copy of the root disk."""
        self.shut_down()
        return self.copy_disk(path)

    def copy_disk(self, path: Path) -> Path:
        """Return a copy of the root disk of a machine that is off."""
        run("cp", "--archive", str(self._disk), str(path))
        return path

    def add_files(self, files: Mapping[str, str]) -> None:
        """Write files to the root disk of a machine that is off."""
        write_files(self._disk, files)

    def add_seed(self, documents: Path) -> None:
        """Copy a member's documents, or the files of a config drive, to the root disk."""
        root = Path(f"/proc/{self._find_init()}/root") if self.is_on else self._disk
        if (documents / "openstack/latest").is_dir():
            shutil.copytree(documents, root / _CONFIG_DRIVE.lstrip("/"))
            return
        folder = root / SEED.lstrip("/")
        folder.mkdir(parents=True, exist_ok=True)
        for name in ("user-data", "meta-data", "network-config"):
            shutil.copy(documents / name, folder)

    def read_file(self, path: str) -> str:
        """Return a file that the root disk has in addition to the image, also during a boot."""
        return (self._disk / path.lstrip("/")).read_text()

    # --- other disks ------------------------------------------------------------------

    def attach_blank_disk(self, path: str = DATA_DISK) -> None:
        """Give the machine a new data disk from its next boot on."""
        disk = self.folder / "data-disk"
        disk.unlink(missing_ok=True)
        run("truncate", "--size=8G", str(disk))
        self.attach_disk(disk, path, "/dev/disk/by-label/etcd-data")

    def attach_data_disk(self, saved: Path) -> None:
        """Move a saved data disk to a machine that is off."""
        self.attach_blank_disk()
        saved.replace(self.folder / "data-disk")

    def save_data_disk(self, path: Path) -> None:
        """Shut down, and move the data disk away."""
        self.shut_down()
        (self.folder / "data-disk").replace(path)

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
        (self.folder / "disks").write_text("".join(lines))
