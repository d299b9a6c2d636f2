"""Test a complete lab: create an image, boot it, run drills, and remove the lab."""

import argparse
import os
import shutil
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import yaml

from imagegen.lab.debian_image import make_image
from imagegen.lab.drills import DRILLS
from imagegen.lab.programs import PACKAGES
from tests.harness.virtual.host import BootError, install_packages, run
from tests.harness.virtual.testbed import example
from tests.helpers.releases import real_archive

from .reboot import reboot

#: Newest minor version. It is in the seeds, so that machines do not need a mirror.
ETCD = "3.7"


def main() -> None:
    """Run the test. The first failed check ends it."""
    parser = argparse.ArgumentParser(prog="python -m tests.lab", description=__doc__)
    parser.add_argument("drills", nargs="*", choices=[[], *DRILLS], metavar="DRILL")
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--as-nobody", action="store_true", help="run as user nobody")
    parser.add_argument("--http", action="store_true", help="serve the seeds over HTTP")
    parser.add_argument(
        "--packages", action="store_true", help="install etcd from Debian's mirrors"
    )
    parser.add_argument(
        "--reboot", action="store_true", help="also run `imagegen reboot`, with a client at work"
    )
    arguments = parser.parse_args()
    install_packages(sorted(set(PACKAGES.values()) - {"qemu-system-arm"}))
    with tempfile.TemporaryDirectory(prefix="imagegen-lab-") as folder:
        here = Path(folder)
        here.chmod(0o755)
        os.environ["XDG_CACHE_HOME"] = str(here)
        _write_spec(here, arguments.members, bundled=not arguments.packages)
        flags = ["--http"] if arguments.http else []
        flags += [] if arguments.packages else ["--offline"]
        user: Sequence[str] = ()
        if arguments.as_nobody:
            # Users without subordinate IDs cannot create images, so pass an existing one.
            flags += ["--image", str(make_image("debian-13"))]
            user = ("nobody", "nogroup")
        home = here / "home"
        then = partial(reboot, home) if arguments.reboot else lambda: None
        _run_lab(_Imagegen(home, user), flags, arguments.drills, then)


def _write_spec(here: Path, members: int, *, bundled: bool) -> None:
    """Write the example spec with an SSH key, and with etcd in the seeds if ``bundled``."""
    home = here / "home"
    home.mkdir()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(home / "key"))
    spec = example(members, ssh_authorized_keys=[(home / "key.pub").read_text().strip()])
    if bundled:
        archive, _ = real_archive(home, ETCD)
        spec |= yaml.safe_load(
            run(sys.executable, "-m", "imagegen", "pin", "--bundle", str(archive))
        )
    del spec["network"]  # use DHCP; tests/machines covers static addresses
    (home / "cluster.yaml").write_text(yaml.safe_dump(spec))


class _Imagegen:
    """Runs imagegen in a user's home directory."""

    def __init__(self, home: Path, user: Sequence[str]) -> None:
        self._home = home
        # ssh reads keys from an agent, or from the home directory in /etc/passwd.
        agent = ("ssh-agent", "sh", "-c", 'ssh-add -q key && exec "$@"', "sh")
        self._command: tuple[str, ...] = (*agent, sys.executable, "-m", "imagegen")
        self._environment = {"HOME": str(home)}
        if user:
            # Other users may not have access to this virtual environment.
            site = home / "site"
            packages = next(Path(sys.prefix).glob("lib/python3*/site-packages"))
            shutil.copytree(packages, site, ignore=shutil.ignore_patterns("__pycache__"))
            root = Path(__file__).parents[2]
            for part in ("imagegen", "cloud_init_templates", "packer"):
                shutil.copytree(root / part, site / part, dirs_exist_ok=True)
            for path in (home, *home.rglob("*")):
                shutil.chown(path, *user)
            # All users can open /dev/net/tun in distributions, but not on some test hosts.
            os.mknod(home / "tun", 0o666 | stat.S_IFCHR, os.makedev(10, 200))
            (home / "tun").chmod(0o666)
            open_tun = (
                "unshare",
                "--mount",
                "sh",
                "-c",
                'mount --bind tun /dev/net/tun; exec "$@"',
            )
            identity = (f"--reuid={user[0]}", f"--regid={user[1]}", "--clear-groups")
            self._command = (
                *(*open_tun, "sh", "setpriv", *identity),
                *(*agent, str(Path(sys.executable).resolve()), "-m", "imagegen"),
            )
            self._environment["PYTHONPATH"] = str(site)

    def __call__(self, *arguments: str) -> str:
        print(f"$ imagegen {' '.join(arguments)}", flush=True)
        result = subprocess.run(
            (*self._command, *arguments),
            cwd=self._home, env=os.environ | self._environment,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False,
        )  # fmt: skip
        print(result.stdout, end="", flush=True)
        if result.returncode:
            raise BootError(f"imagegen {' '.join(arguments)}: exit status {result.returncode}")
        return result.stdout


def _run_lab(
    imagegen: _Imagegen,
    flags: Sequence[str],
    drills: Sequence[str],
    then: Callable[[], None],
) -> None:
    started = time.monotonic()
    imagegen("lab", "up", "cluster.yaml", *flags)
    try:
        if "started" not in imagegen("lab", "etcdctl", "member", "list"):
            raise BootError("no member has started")
        name = "icc-etcd-1"
        if imagegen("lab", "ssh", f"debian@{name}", "hostname").strip() != name:
            raise BootError("wrong host name")
        if drills:
            imagegen("lab", "drill", *drills, "--report", "drills.md")
        then()
    finally:
        imagegen("lab", "down")
    if run("sh", "-c", "pgrep --full '[q]emu.*icc-etcd' || true"):
        raise BootError("a machine is still running")
    print(f"the lab took {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    main()
