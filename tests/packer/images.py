"""Root directories of images, and a way to run Packer's scripts in them."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.conftest import ROOT, require_namespace, require_program

SCRIPTS = ROOT / "packer/scripts"
PRIVATE_KEY = (
    Ed25519PrivateKey.generate()
    .private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    .decode()
)
PASSWD = "root:x:0:0::/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n"

_NAMESPACES = ("--map-root-user", "--mount", "--net", "--pid", "--fork", "--kill-child")
# The system has this machine's programs, read-only, and its own directories for new ones.
_ENTER = """
    cd "$1"
    ip link set lo up
    mount --bind . . && cd "$1"
    mount --rbind -o ro /usr usr
    mount --bind .local usr/local
    mount --bind .sbin usr/sbin
    mount --rbind /dev dev
    mount -t proc proc proc
    exec chroot . env --ignore-environment PATH=/usr/local/bin:/usr/sbin:/usr/bin \
        PYTHONPATH=/python sh -euc "$2"
"""
#: These programs need a booted system or more users. Their substitutes record the calls in /calls.
_SUBSTITUTED = (
    *("cloud-init", "journalctl", "ldconfig", "setpriv", "start-stop-daemon", "systemctl"),
    *("systemd-run", "userdel"),
)


def write_files(root: Path, files: Mapping[str, str]) -> None:
    """Write files below a directory. Scripts become executable."""
    for name, text in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        if text.startswith("#!"):
            path.chmod(0o755)


def create_sealed_image(root: Path) -> Path:
    """Create the files of an image that verify.sh accepts, and return its root."""
    files = {
        "etc/machine-id": "",
        "etc/passwd": PASSWD,
        "etc/imagegen-image.json": '{"etcd": "3.5.16"}\n',
        "var/log/dpkg.log": "",
        "home/.keep": "",
        "etc/cloud/cloud.cfg.d/90_dpkg.cfg": "datasource_list: [ NoCloud, ConfigDrive, None ]\n",
        "etc/default/grub": 'GRUB_CMDLINE_LINUX="console=ttyS0"\n',
        **dict.fromkeys(("usr/bin/etcd", "usr/bin/sudo", "usr/sbin/sshd"), "#!/bin/sh\n"),
    }
    write_files(root, files)
    return root


def run_script(name: str, *arguments: str | Path, **env: str) -> subprocess.CompletedProcess[str]:
    """Run a script that takes the image's root as an argument."""
    # The python3 of the tests has PyYAML.
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return subprocess.run(
        [SCRIPTS / name, *arguments],
        env={**os.environ, "PATH": path, "PYTHONDONTWRITEBYTECODE": "1", **env},
        capture_output=True, text=True, check=False, timeout=120,
    )  # fmt: skip


def create_system(root: Path) -> Path:
    """Create a root directory for :func:`run_in_system`, with the scripts in /scripts."""
    require_namespace(*_NAMESPACES)
    for program in ("ip", "apt-get", "/usr/bin/python3"):
        require_program(program)
    create_sealed_image(root)
    for directory in (
        *("dev", "proc", "run/systemd/system", "tmp", "root", ".sbin", "etc/alternatives"),
        *("etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/sources.list.d"),
        *("var/cache/apt", "var/lib/apt", "var/lib/dpkg/updates", "var/log/apt"),
    ):
        (root / directory).mkdir(parents=True, exist_ok=True)
    for name in ("bin", "lib", "lib64", "sbin"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "etc/alternatives/awk").symlink_to(Path(require_program("awk")).resolve())
    shutil.copytree(SCRIPTS, root / "scripts")
    shutil.copytree(Path(yaml.__file__).parent, root / "python/yaml")
    recorder = '#!/bin/sh\necho "${0##*/} $*" >>/calls\n'
    write_files(root / ".sbin", dict.fromkeys(_SUBSTITUTED, recorder))
    files = {
        "etc/group": "root:x:0:\n",
        "etc/os-release": "ID=debian\nVERSION_ID=13\n",
        "etc/apt/apt.conf.d/sandbox": 'APT::Sandbox::User "root";\n',
        "var/lib/dpkg/status": "",
        ".local/bin/etcd": "#!/bin/sh\necho etcd Version: 3.5.16\n",
    }
    write_files(root, files)
    return root


def run_in_system(root: Path, commands: str) -> subprocess.CompletedProcess[str]:
    """Run shell commands as root of a system, without a network and this machine's other files."""
    return subprocess.run(
        ["unshare", *_NAMESPACES, "sh", "-euc", _ENTER, "sh", root, commands],
        env={"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"},
        capture_output=True, text=True, check=False, timeout=120,
    )  # fmt: skip
