"""Create a Debian image for the lab from packages, with mmdebstrap.

Like the cloud images of distributions, it has partitions, GRUB and cloud-init. It does not contain
anything from imagegen.
"""

import fcntl
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

from imagegen.base.paths import exists, is_file
from imagegen.base.problems import ImagegenError
from imagegen.lab.programs import get_search_path, require_programs, run_program
from imagegen.lab.virtualization import KERNEL_ARGUMENTS

#: Packages for seeds and for logging in, in addition to Debian's minimal system.
PACKAGES = (
    "ca-certificates",
    "cloud-init",
    "dbus",
    "e2fsprogs",
    "initramfs-tools",  # debian.sh does not support dracut, the default after Debian 13
    "iproute2",
    "openssh-server",
    "python3",
    "sudo",
    "systemd-sysv",
    "systemd-timesyncd",
    "udev",
)
#: Hook for mmdebstrap that configures the root directory like a cloud image.
SCRIPT = Path(__file__).with_name("debian.sh")
#: Debian's codenames by the distribution name in the spec.
RELEASES: Mapping[str, str] = {"debian-12": "bookworm", "debian-13": "trixie"}

_PROGRAMS = ("e2fsck", "genext2fs", "mmdebstrap", "resize2fs", "setpriv", "sfdisk", "tune2fs")
#: The line with which mmdebstrap begins a step, such as "I: extracting archives...".
_STEP = re.compile(r"I: (.+)\.\.\.")
#: Prefix of temporary directories for new images.
_PREFIX = "new-"
#: Start of the partition, in MiB. The space before it contains GRUB.
_START = 1
#: GRUB configuration. The links point to the newest kernel.
_MENU = f"""\
set root=(hd0,msdos1)
linux /vmlinuz root=/dev/vda1 console=ttyS0 {KERNEL_ARGUMENTS} tsc=reliable
initrd /initrd.img
boot
"""
_GRUB = (
    f"""echo '{_MENU}' >"$1/boot/menu" && chroot "$1" grub-mkimage -O i386-pc -o /boot/core.img """
    "-p / -c /boot/menu biosdisk part_msdos ext2 linux"
)


@dataclass(frozen=True, slots=True)
class DebianMirror:
    """The Debian mirror that this machine uses."""

    archive: str
    security: str
    #: Whether this machine accepts expired package indexes, which snapshot mirrors of testing have.
    #: Signatures are still verified.
    allows_expired_indexes: bool = False

    def list_sources(self, codename: str) -> tuple[str, ...]:
        """Return the one-line apt sources of a release, including security updates."""
        options = "[check-valid-until=no] " if self.allows_expired_indexes else ""
        return (
            f"deb {options}{self.archive} {codename} main",
            f"deb {options}{self.security} {codename}-security main",
        )


_DEFAULT_MIRROR = DebianMirror(
    "http://deb.debian.org/debian", "http://deb.debian.org/debian-security"
)


def find_mirror() -> DebianMirror:
    """Return the mirror in this machine's apt sources, or else Debian's default mirror."""
    if not shutil.which("apt-get"):
        return _DEFAULT_MIRROR
    command = ("apt-get", "indextargets", "--format", "$(LABEL)|$(REPO_URI)")
    targets = run_program((*command, "Identifier: Packages"))
    uris = dict(line.split("|", 1) for line in targets.splitlines())
    checked = run_program(("apt-config", "shell", "checked", "Acquire::Check-Valid-Until/b"))
    return DebianMirror(
        archive=uris.get("Debian", _DEFAULT_MIRROR.archive),
        security=uris.get("Debian-Security", _DEFAULT_MIRROR.security),
        allows_expired_indexes=checked.strip() == "checked='false'",
    )


def get_image_path(release: str) -> Path:
    """Return the path of the cached image of a release."""
    try:
        cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    except RuntimeError:
        message = "cannot find the image cache: this user does not have a home directory"
        raise ImagegenError(message, hint="set XDG_CACHE_HOME to a directory") from None
    return Path(cache, "imagegen", f"{release}-amd64.raw")


def list_needed_programs(image: Path) -> tuple[str, ...]:
    """Return the programs that create this image; none if it is a file, or is in the cache."""
    is_missing = str(image) in RELEASES and not exists(get_image_path(str(image)))
    return _PROGRAMS if is_missing and not is_file(image) else ()


def make_image(release: str, announce: Callable[[str], None] = lambda _: None) -> Path:
    """Return the image of a Debian release. Create it if it is not cached.

    ``announce`` gets each step of the work when it begins.
    """
    if exists(image := get_image_path(release)):
        return image
    require_programs(_PROGRAMS)
    image.parent.mkdir(parents=True, exist_ok=True)
    with _lock_cache(image.parent, announce):
        if exists(image):
            return image
        with tempfile.TemporaryDirectory(dir=image.parent, prefix=_PREFIX) as folder:
            # mmdebstrap also runs as a subordinate user, which needs access to this directory.
            Path(folder).chmod(0o755)
            system = Path(folder, "system.ext2")
            _install_system(RELEASES[release], system, announce)
            announce("creating the disk")
            disk = _create_disk(system)
            disk.replace(image)
    return image


@contextmanager
def _lock_cache(cache: Path, announce: Callable[[str], None]) -> Iterator[None]:
    """Lock the cache, and remove incomplete images of processes that were killed."""
    directory = os.open(cache, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            announce("waiting for another lab to finish creating an image")
            fcntl.flock(directory, fcntl.LOCK_EX)
        for incomplete in cache.glob(f"{_PREFIX}*"):
            shutil.rmtree(incomplete, ignore_errors=True)
        yield
    finally:
        os.close(directory)


def _install_system(codename: str, system: Path, announce: Callable[[str], None]) -> None:
    boot_packages = ("grub-pc-bin", "linux-image-cloud-amd64")
    packages = (*PACKAGES, *boot_packages, "netplan.io", "systemd-resolved")
    grub = "/boot/core.img /usr/lib/grub/i386-pc/boot.img"
    command = (
        # mmdebstrap exits if this process is killed. If root runs it, its mounts stay private.
        *("setpriv", "--pdeathsig", "TERM", *(() if os.geteuid() else ("unshare", "--mount"))),
        *("mmdebstrap", "--variant=minbase", "--format=ext2", f"--include={','.join(packages)}"),
        *(f'--customize-hook=sh {quote(str(SCRIPT))} "$1"', f"--customize-hook={_GRUB}"),
        *(f"--customize-hook=copy-out {grub} {system.parent}", codename, str(system)),
        *find_mirror().list_sources(codename),
    )
    settings = {"DEVICE": "/dev/vda1", "DATASOURCES": "NoCloud, None"}
    settings |= {"PATH": get_search_path(), "TMPDIR": str(system.parent)}
    status, log = _run_mmdebstrap(command, os.environ | settings, announce)
    if status:
        output = "\n".join(log[-5:])
        raise ImagegenError(f"mmdebstrap failed to create the {codename} image: {output}")


def _run_mmdebstrap(
    command: Sequence[str], environment: Mapping[str, str], announce: Callable[[str], None]
) -> tuple[int, list[str]]:
    """Run mmdebstrap, announce its steps, and return its exit status and the lines of its log."""
    log = []
    with subprocess.Popen(
        command,
        env=environment,
        process_group=0,  # after a failure, mmdebstrap sends SIGHUP to its whole process group
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
    ) as process:
        try:
            for line in process.stderr or ():
                log.append(line.rstrip())
                if step := _STEP.fullmatch(log[-1]):
                    announce(step[1])
        except BaseException:
            os.killpg(process.pid, signal.SIGTERM)
            process.communicate()  # its children also write to the directory that is removed next
            raise
    return process.returncode, log


def _create_disk(system: Path) -> Path:
    path = str(system)
    run_program(("tune2fs", "-O", "extents,dir_index,has_journal", path))
    # Exit status 1 is expected: e2fsck repairs the file system after tune2fs.
    run_program(("sh", "-c", 'e2fsck -fy "$0" || test $? -eq 1', path))
    run_program(("resize2fs", path, "4G"), timeout=300)  # the file is sparse
    disk = system.with_name("disk.raw")
    run_program(("truncate", f"--size={system.stat().st_size + (_START << 20)}", str(disk)))
    run_program(("sfdisk", "--quiet", str(disk)), text=f"start={_START}MiB, type=83, bootable\n")
    with disk.open("r+b") as file:
        # The boot code of a master boot record ends before its partition table.
        file.write(system.with_name("boot.img").read_bytes()[:440])
        file.seek(512)
        file.write(system.with_name("core.img").read_bytes())
    copy = (f"if={path}", f"of={disk}", "bs=1M", f"seek={_START}", "conv=sparse,notrunc")
    run_program(("dd", "status=none", *copy), timeout=600)
    return disk
