"""Create disks like Debian's genericcloud images, which start through their own bootloader.

They have the partitions, console arguments and packages of the official images, GRUB for BIOS and
UEFI, and cloud-init's default list of data sources. docs/tested.md lists the differences.
"""

import shlex
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from imagegen.lab import debian_image as lab
from imagegen.lab.debian_image import DebianMirror
from imagegen.lab.virtualization import KERNEL_ARGUMENTS
from tests.harness.virtual.host import install_packages, run
from tests.harness.virtual.image import (
    SCRIPTS,
    Image,
    Release,
    SystemRecipe,
    format_root,
    get_cached,
)
from tests.harness.virtual.network import HOST

#: The dependencies of debian-cloud-images-packages, without those of the images for Azure, EC2 and
#: Google Compute Engine, and without the kernel for real hardware. The last three are also in
#: the official images.
PACKAGES = (
    *("apparmor", "apt-listchanges", "apt-utils", "bash-completion", "bind9-host"),
    *("cloud-guest-utils", "cloud-initramfs-growroot", "curl", "ethtool", "grub-cloud-amd64"),
    *("iptables", "iputils-ping", "less", "libnss-resolve", "libpam-systemd"),
    *("linux-image-cloud-amd64", "man-db", "manpages", "nano", "netbase", "netplan.io"),
    *("pciutils", "psmisc", "reportbug", "screen", "socat", "systemd-resolved", "tcpdump"),
    *("traceroute", "unattended-upgrades", "uuid-runtime", "vim", "vim-tiny", "whiptail"),
    *("xz-utils", "grub-efi-amd64-signed", "locales", "shim-signed"),
)
PACKAGES_SINCE_DEBIAN_13 = (
    *("dosfstools", "libnss-myhostname", "linux-sysctl-defaults", "polkitd", "ssh-import-id"),
    "zstd",
)
#: Packages that the package source has in addition to etcd, for :func:`add_packages`.
OPTIONAL = (
    "prometheus",
    "prometheus-node-exporter",
    "qemu-guest-agent",
    "restic",
    "rsyslog",
    "ssl-cert",
)

#: Where the root partition starts, in bytes.
ROOT_OFFSET = 128 << 20
_DISK_SIZE, _ROOT_SIZE = "3G", "2940M"
_ROOT_UUID = "8f0b6c1e-3f5d-4a57-9d0a-6c1d2e7b4a01"
_EFI_UUID = "8f0b6c1e-3f5d-4a57-9d0a-6c1d2e7b4a15"
#: As in the official images, the root partition has number 1 but is last, so that it can grow.
_PARTITIONS = f"""\
label: gpt
14: start=1MiB, size=3MiB, type=21686148-6449-6E6F-744E-656564454649
15: start=4MiB, size=124MiB, type=uefi, uuid={_EFI_UUID}
1: start={ROOT_OFFSET // 512}, size={_ROOT_SIZE}, type=linux, uuid={_ROOT_UUID}
"""
#: For UEFI, grub-install needs a mounted FAT partition, so the signed loaders are copied.
_INSTALL_GRUB = """
    grub-install --target=i386-pc "$DISK"
    cp -r /usr/lib/grub/x86_64-efi /boot/grub/
    mkdir -p /mnt/EFI/BOOT /mnt/EFI/debian
    cp /usr/lib/shim/shimx64.efi.signed /mnt/EFI/BOOT/BOOTX64.EFI
    cp /usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed /mnt/EFI/BOOT/grubx64.efi
    {
        echo "search.fs_uuid $(grub-probe --target=fs_uuid /boot) root"
        echo 'set prefix=($root)/boot/grub'
        echo 'configfile $prefix/grub.cfg'
    } >/mnt/EFI/debian/grub.cfg
    update-grub
"""
_ON_DISK = Path(__file__).with_name("on_disk.sh")


def build_cloud_image(release: Release, mirror: DebianMirror, cache: Path) -> Image:
    """Return the release's cloud image for amd64, from the cache if its recipe has not changed."""
    newer = () if release.codename == "bookworm" else PACKAGES_SINCE_DEBIAN_13
    system = SystemRecipe(
        release=release,
        sources=release.list_sources(mirror),
        packages=(*lab.PACKAGES, *PACKAGES, *newer, *release.components),
        scripts=(*SCRIPTS, Path(__file__).with_name("cloud.sh"), *release.scripts),
        settings={
            "INSTALLABLE": " ".join((*release.installable, *OPTIONAL)),
            "DATASOURCES": "",
            "DEVICE": f"PARTUUID={_ROOT_UUID}",
            "EFI_DEVICE": f"PARTUUID={_EFI_UUID}",
            "KERNEL_ARGUMENTS": f"{KERNEL_ARGUMENTS} tsc=reliable",
            "METADATA_HOST": HOST,
        },
    )

    def create(folder: Path) -> None:
        image = Image(folder, release, has_bootloader=True)
        install_packages(("mtools",))
        run("truncate", f"--size={_DISK_SIZE}", str(image.disk))
        with system.install(image) as root:
            format_root(root, image.disk, size=_ROOT_SIZE, offset=ROOT_OFFSET)
        run("sfdisk", "--quiet", str(image.disk), stdin=_PARTITIONS)
        run_on_disk(image, _INSTALL_GRUB)
        # mtools fills the EFI partition, because the kernel of this machine may lack FAT.
        partition = ("-i", f"{image.disk}@@4M")
        run("mformat", *partition, "-T", str((124 << 20) // 512), "-h", "64", "-s", "32", "::")
        run("mcopy", "-s", *partition, str(image.packages / "EFI"), "::")

    recipe = (system.describe(), _PARTITIONS, _INSTALL_GRUB)
    path = get_cached(cache, f"cloud-{release.name}", recipe, create)
    return Image(path, release, has_bootloader=True)


def add_packages(image: Image, packages: Sequence[str]) -> Image:
    """Return a cached copy of a cloud image, with more packages from its package source."""
    return _change_copy(image, "+".join(packages), _format_installation(image, packages))


def add_agent(image: Image) -> Image:
    """Return a cached copy of a cloud image with the agent through which tests look inside."""
    return add_packages(image, ("qemu-guest-agent",))


def add_file(image: Image, path: str, text: str, mode: int = 0o644) -> Image:
    """Return a cached copy of a cloud image with a file that a platform's own image has."""
    script = f"printf %s {shlex.quote(text)} >{path} && chmod {mode:o} {path}"
    return _change_copy(image, Path(path).name, script)


def _format_installation(image: Image, packages: Sequence[str]) -> str:
    source = f"deb [trusted=yes] file:/mnt/{image.release.codename} ./"
    options = "-o Dir::Etc::SourceList=/run/local.list -o Dir::Etc::SourceParts=/run/none"
    return f"""
        echo '{source}' >/run/local.list
        mkdir /run/lists /run/none
        apt="apt-get {options} -o Dir::State::Lists=/run/lists -o APT::Sandbox::User=root"
        $apt update
        DEBIAN_FRONTEND=noninteractive $apt install --yes {shlex.join(packages)}
    """


def _change_copy(image: Image, change: str, script: str) -> Image:
    def create(folder: Path) -> None:
        copy = replace(image, path=folder)
        shutil.copytree(image.packages, copy.packages, symlinks=True)
        run("cp", "--sparse=always", str(image.disk), str(copy.disk), timeout=600)
        run_on_disk(copy, script)

    name = f"{change}-{image.release.name}"
    return replace(image, path=get_cached(image.path.parent, name, (image.path, script), create))


def run_on_disk(image: Image, script: str) -> str:
    """Run a shell script as root in the system on an image's disk, and return its output.

    The script changes the disk itself. It has the image's package source at /mnt, and no network.
    """
    namespaces = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child")
    arguments = (str(image.disk), str(image.packages), script)
    return run(*namespaces, "sh", str(_ON_DISK), *arguments, timeout=900)
