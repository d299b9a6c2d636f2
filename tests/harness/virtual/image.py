"""Create disk images for the guests from Debian's packages.

QEMU loads the kernel itself, without a bootloader, and loads it again after a reset. So the disk is
a plain ext4 file system, which needs neither partitions nor loop devices. `cloud_image` creates
disks with a bootloader.
"""

import fcntl
import hashlib
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from imagegen.lab import debian_image as lab
from imagegen.lab.debian_image import DebianMirror
from tests.harness.namespaces.sshd import NOISY_LOGIN
from tests.harness.virtual.architecture import AMD64, Architecture
from tests.harness.virtual.host import BootError, run, run_foreign_programs
from tests.harness.virtual.network import PACKAGE_SOURCE

SCRIPTS = (Path(__file__).with_name("guest.sh"), lab.SCRIPT)
#: The environment of guest.sh that is the same for all images.
_GUEST_SETTINGS = {"PACKAGE_SOURCE": PACKAGE_SOURCE, "LOGIN_OUTPUT": NOISY_LOGIN}

UNUSED_AFTER = 7 * 24 * 3600.0

# Packages that seeds install; the package source has them and their dependencies.
INSTALLABLE = ("etcd-server", "etcd-client")


@dataclass(frozen=True, kw_only=True)
class Release:
    """A Debian release for the suite's guests."""

    codename: str
    distribution: str
    """What specs call it."""
    network: tuple[str, ...]
    """What configures the network: cloud-init renders for what it finds."""
    architecture: Architecture = AMD64
    variant: str = ""
    """The name of a guest that differs from plain Debian by the next fields."""
    components: tuple[str, ...] = ()
    """Additional packages."""
    scripts: tuple[Path, ...] = ()
    """Applied to the root directory after all others."""
    etcd_from: str = ""
    """Another release, whose etcd packages the guest gets."""
    offered: tuple[str, ...] = ()
    """Additional packages in the guest's package source."""

    @property
    def name(self) -> str:
        """Return a name that distinguishes the images of releases and architectures."""
        return f"{self.variant or self.codename}-{self.architecture.name}"

    def list_sources(self, mirror: DebianMirror) -> tuple[str, ...]:
        """Return the apt sources of the system and of its etcd."""
        others = mirror.list_sources(self.etcd_from) if self.etcd_from else ()
        return (*mirror.list_sources(self.codename), *others)

    @property
    def installable(self) -> tuple[str, ...]:
        """Return the packages of the guest's package source, as arguments for apt-get."""
        suffix = f"/{self.etcd_from}" if self.etcd_from else ""
        return (*(package + suffix for package in INSTALLABLE), *self.offered)

    @property
    def packages(self) -> tuple[str, ...]:
        """Return the packages in addition to Debian's minimal system."""
        return (
            *lab.PACKAGES,
            *self.network,
            *self.components,
            f"linux-image-cloud-{self.architecture.name}",
            "qemu-guest-agent",  # the suite's access, which needs no network, keys or users
        )


FORKY = Release(codename="forky", distribution="debian-14", network=("netplan.io",))
TRIXIE = Release(
    codename="trixie",
    distribution="debian-13",
    network=("netplan.io",),
    offered=("jq", "tree", "ufw"),
)
BOOKWORM = Release(codename="bookworm", distribution="debian-12", network=("ifupdown",))
# No image of Ubuntu is available to the suite. These guests are Debian with Ubuntu's components.
_UBUNTU_COMPONENTS = ("needrestart", "rust-coreutils", "sudo-rs", "systemd-resolved")
UBUNTU_LIKE = replace(
    FORKY,
    distribution="ubuntu-26.04",
    variant="ubuntu-like",
    components=(*_UBUNTU_COMPONENTS, "iptables-persistent"),  # as in Oracle's images
    scripts=(Path(__file__).with_name("ubuntu.sh"),),
    etcd_from=TRIXIE.codename,
)
HARDENED = replace(
    UBUNTU_LIKE,
    variant="hardened",
    components=(*_UBUNTU_COMPONENTS, "ufw"),
    scripts=(*UBUNTU_LIKE.scripts, Path(__file__).with_name("hardened.sh")),
)
# Neither is an image of the Red Hat family available.
RED_HAT_LIKE = replace(
    TRIXIE,
    distribution="rocky-9",
    variant="red-hat-like",
    network=("network-manager",),
    components=("restic",),
    scripts=(Path(__file__).with_name("red_hat.sh"),),
)
RELEASES = {
    release.variant or release.codename: release
    for release in (FORKY, TRIXIE, BOOKWORM, UBUNTU_LIKE, HARDENED, RED_HAT_LIKE)
}


@dataclass(frozen=True)
class Image:
    """A folder with a bootable disk, its kernel, and a package source."""

    path: Path
    release: Release
    has_bootloader: bool = False
    """Whether the disk has partitions and GRUB. Otherwise QEMU loads kernel and initrd."""

    @property
    def disk(self) -> Path:
        """Return the raw disk; machines write to overlays of it."""
        return self.path / "disk.raw"

    @property
    def kernel(self) -> Path:
        """Return the kernel that QEMU loads, also after a reset."""
        return self.path / "vmlinuz"

    @property
    def initrd(self) -> Path:
        """Return the initrd, which finds the disk."""
        return self.path / "initrd.img"

    @property
    def packages(self) -> Path:
        """Return the root directory of the guests' package source."""
        return self.path / "packages"

    def with_files(self, files: Mapping[str, bytes], path: Path) -> Self:
        """Create a copy with additional files for root, as an image builder would."""
        shutil.copytree(
            self.path, path, symlinks=True, ignore=shutil.ignore_patterns(self.disk.name)
        )
        copy = replace(self, path=path)
        run("cp", "--sparse=always", str(self.disk), str(copy.disk), timeout=300)
        for guest_path, content in files.items():
            copy._write(guest_path, content)
        return copy

    def _write(self, guest_path: str, content: bytes) -> None:
        """Write a file into the disk without mounting it, which would need a loop device."""
        with tempfile.NamedTemporaryFile() as source:
            source.write(content)
            source.flush()
            folders = reversed(Path(guest_path).parents[:-1])
            script = [f"mkdir {folder}" for folder in folders]
            script += [
                f"rm {guest_path}",
                f"write {source.name} {guest_path}",
                f"sif {guest_path} mode 0100600",
            ]
            run("debugfs", "-w", "-f", "/dev/stdin", str(self.disk), stdin="\n".join(script))
        # debugfs always exits with 0, and only prints a message if a folder already exists.
        if run("debugfs", "-R", f"cat {guest_path}", str(self.disk)).encode() != content:
            raise BootError(f"{guest_path}: not written to {self.disk}")


def get_cache_directory() -> Path:
    """Return the cache directory for images. Creating it again takes only a minute."""
    return Path(os.environ.get("XDG_CACHE_HOME", "/var/cache")) / "imagegen-boot"


def build_image(release: Release, mirror: DebianMirror, cache: Path) -> Image:
    """Return the release's image, from the cache if its recipe has not changed."""
    system = SystemRecipe(
        release=release,
        sources=release.list_sources(mirror),
        packages=release.packages,
        scripts=(*SCRIPTS, *release.scripts),
        settings={
            "INSTALLABLE": " ".join(release.installable),
            "DATASOURCES": release.architecture.datasources,
            "DEVICE": "/dev/vda",
        },
    )

    def create(folder: Path) -> None:
        image = Image(folder, release)
        with system.install(image) as root:
            (kernel,) = root.glob("boot/vmlinuz-*")
            (initrd,) = root.glob("boot/initrd.img-*")
            shutil.copy(kernel, image.kernel)
            shutil.copy(initrd, image.initrd)
            format_root(root, image.disk, size="4G")

    return Image(get_cached(cache, release.name, system.describe(), create), release)


@dataclass(frozen=True, kw_only=True)
class SystemRecipe:
    """How mmdebstrap creates a root directory, and the package source for it."""

    release: Release
    sources: tuple[str, ...]
    packages: tuple[str, ...]
    scripts: tuple[Path, ...]
    """Applied one after another to the new root directory."""
    settings: Mapping[str, str]
    """The environment of the scripts."""

    def describe(self) -> tuple[object, ...]:
        """Return all that the system depends on, which the path of this checkout is not part of."""
        scripts = (script.read_text() for script in self.scripts)
        settings = {**self.settings, **_GUEST_SETTINGS}
        return (*self.sources, *self.packages, *settings.items(), *scripts)

    @contextmanager
    def install(self, image: Image) -> Iterator[Path]:
        """Fill the image's package source, and yield a temporary root directory."""
        pool = image.packages / self.release.codename
        pool.mkdir(parents=True)
        settings = {**self.settings, **_GUEST_SETTINGS, "POOL": str(pool)}
        with tempfile.TemporaryDirectory(dir=image.path.parent) as folder:
            root = Path(folder, "root")
            with run_foreign_programs(self.release.architecture):
                run(
                    # In its own mount namespace, so that a killed run leaves no mounts in a deleted
                    # folder.
                    *("unshare", "--mount"),
                    *("mmdebstrap", "--mode=root", "--variant=minbase", "--format=directory"),
                    f"--architectures={self.release.architecture.name}",
                    f"--include={','.join(self.packages)}",
                    *(f"--customize-hook={script}" for script in self.scripts),
                    *(self.release.codename, str(root), *self.sources),
                    env=os.environ | settings,
                    timeout=1800,
                )
            yield root


def format_root(root: Path, disk: Path, *, size: str, offset: int = 0) -> None:
    """Create a file system with the files of a root directory, ``offset`` bytes into a disk."""
    # Without lazy initialization, the kernel does not do it during first boot.
    options = f"lazy_itable_init=0,lazy_journal_init=0,offset={offset}"
    run("mke2fs", "-qF", "-t", "ext4", "-E", options, "-d", str(root), str(disk), size, timeout=600)


def get_cached(cache: Path, name: str, recipe: object, create: Callable[[Path], None]) -> Path:
    """Return the folder of a recipe in the cache. If it is missing, ``create`` fills a new one."""
    path = cache / f"{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f".{name}.lock").open("w") as lock:
        # Another run may be creating the same image.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if path.exists():
            os.utime(path)
            return path
        _forget_unused(cache, name)
        with tempfile.TemporaryDirectory(dir=cache, prefix="new-") as folder:
            new = Path(folder, "image")
            new.mkdir()
            create(new)
            new.rename(path)
    return path


def _forget_unused(cache: Path, name: str) -> None:
    """Delete images of earlier recipes that no running test can still use."""
    for path in cache.glob(f"{name}-*"):
        if time.time() - path.stat().st_mtime > UNUSED_AFTER:
            shutil.rmtree(path)
