"""Test a complete lab: create an image, boot it, run drills, and remove the lab."""

import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from unittest import mock

import yaml

from imagegen.lab.debian_image import make_image
from imagegen.lab.programs import PACKAGES
from tests.harness.virtual.host import BootError, install_packages, run
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.releases import real_archive

from .lab_reboot import reboot
from .selection import TRIXIE, NeedsVm, Scenarios

#: Newest minor version. It is in the seeds, so that machines do not need a mirror.
ETCD = "3.7"


def run_lab(
    testbed: Testbed,
    members: int,
    drills: Sequence[str] = (),
    *,
    flags: Sequence[str] = ("--offline",),
    as_nobody: bool = False,
    reboots: bool = False,
) -> str:
    """Run a lab, which has a network of its own. Unless it is offline, etcd is from the mirrors."""
    install_packages(sorted(set(PACKAGES.values()) - {"qemu-system-arm"}))
    here, home = testbed.work, testbed.work / "home"
    here.chmod(0o755)
    _write_spec(here, members, bundled="--offline" in flags)
    with mock.patch.dict(os.environ, XDG_CACHE_HOME=str(here)):
        user: Sequence[str] = ()
        if as_nobody:
            # Users without subordinate IDs cannot create images, so pass an existing one.
            flags = (*flags, "--image", str(make_image("debian-13")))
            user = ("nobody", "nogroup")
        then = partial(reboot, home) if reboots else lambda: None
        _run_lab(_Imagegen(home, user), flags, drills, then)
    return f"{members} healthy; {len(drills)} drills"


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
    del spec["network"]  # use DHCP; other scenarios have static addresses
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


SCENARIOS = [
    Scenarios(
        "lab",
        [TRIXIE],
        {
            "lab-drills": partial(
                run_lab, members=3, drills=("power-cut", "lose-disk"), reboots=True
            ),
            "lab-http": partial(
                run_lab, members=1, drills=("expire",), flags=("--offline", "--http")
            ),
            "lab-as-nobody": partial(run_lab, members=1, flags=(), as_nobody=True),
        },
        NeedsVm.LAB,
    )
]
