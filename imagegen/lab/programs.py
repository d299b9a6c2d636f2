"""Find and run the programs that a lab needs."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence

from imagegen.base.problems import ImagegenError

#: Packages of Debian and Ubuntu, by program.
PACKAGES: Mapping[str, str] = {
    "dnsmasq": "dnsmasq-base",
    "e2fsck": "e2fsprogs",
    "etcdctl": "etcd-client",
    "genext2fs": "genext2fs",
    "ip": "iproute2",
    "mmdebstrap": "mmdebstrap",
    "nft": "nftables",
    "nsenter": "util-linux",
    "pasta": "passt",
    "qemu-img": "qemu-utils",
    "qemu-system-aarch64": "qemu-system-arm",
    "qemu-system-x86_64": "qemu-system-x86",
    "resize2fs": "e2fsprogs",
    "setpriv": "util-linux",
    "sfdisk": "fdisk",
    "ssh": "openssh-client",
    "sysctl": "procps",
    "tune2fs": "e2fsprogs",
    "unshare": "util-linux",
}


def get_search_path() -> str:
    """Return PATH with the sbin directories, which are often missing for normal users."""
    return f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"


def require_programs(programs: Iterable[str]) -> None:
    """Check that programs are installed, and name all missing ones in one error."""
    path = get_search_path()
    if missing := sorted({name for name in programs if not shutil.which(name, path=path)}):
        packages = " ".join(sorted({PACKAGES[name] for name in missing}))
        raise ImagegenError(
            f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} not installed",
            hint=f"On Debian or Ubuntu, run:\n  sudo apt install {packages}",
        )


def run_program(command: Sequence[str], *, text: str = "", timeout: float = 60) -> str:
    """Run a program and return its output."""
    environment = os.environ | {"PATH": get_search_path()}
    result = subprocess.run(
        command, input=text, env=environment, capture_output=True, text=True, timeout=timeout
    )
    if result.returncode:
        output = (result.stderr or result.stdout).strip() or f"exit status {result.returncode}"
        raise ImagegenError(f"{' '.join(command)}: {output}")
    return result.stdout
