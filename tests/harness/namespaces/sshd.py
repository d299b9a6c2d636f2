"""Run a real sshd on the members of a cluster, with generated keys and configuration only."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT, require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import ENVIRONMENT, PATH, Machine
from tests.harness.waiting import eventually

_SERVER = """\
HostKey {folder}/host-key
AuthorizedKeysFile {folder}/authorized
PidFile /run/sshd.pid
UsePAM no
StrictModes no
PermitRootLogin prohibit-password
# Otherwise each login would run the .bashrc of this machine's root, which can write anywhere.
SetEnv HOME=/run
Subsystem sftp internal-sftp
"""
_CLIENT = """\
IdentityFile {folder}/key
IdentitiesOnly yes
UserKnownHostsFile {folder}/known-hosts
GlobalKnownHostsFile /dev/null
StrictHostKeyChecking yes
"""
#: Commands for a .bashrc.
NOISY_LOGIN = (ROOT / "tests/harness/login.sh").read_text()


#: The group of imagegen's processes, so that a firewall can distinguish them from other clients.
GROUP = 4321


class _Program(subprocess.Popen):
    """A program that is killed if its test fails, so that the suite does not wait for it."""

    def __exit__(self, kind, error, traceback) -> None:
        if error:
            self.kill()
        super().__exit__(kind, error, traceback)


class Ssh:
    """The operator's ssh, which reaches all members of a cluster."""

    def __init__(self, cluster: NamespaceCluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        for program in ("ssh", "sshd", "ssh-keygen"):
            require_program(program)
        folder.mkdir()
        for name in ("group", "nsswitch.conf", "passwd"):
            shutil.copy(f"/etc/{name}", cluster.operator.folder / "etc")
        self.known_hosts = folder / "known-hosts"
        create_key(folder / "key")
        (folder / "config").write_text(_CLIENT.format(folder=folder))
        self.install_client(f'exec /usr/bin/ssh -F {folder}/config "$@"')
        for member in cluster.members:
            self.start_server(member)

    def install_client(self, script: str) -> None:
        """Put an ``ssh`` on the operator's PATH."""
        program = self.folder / "bin/ssh"
        program.parent.mkdir(exist_ok=True)
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)

    def start_server(self, member: Machine, host: str = "") -> None:
        """Start sshd on a member, or on another machine with this host name, and trust its key."""
        folder = member.folder / "etc/ssh"
        if not folder.exists():
            folder.mkdir()
            key = create_key(folder / "host-key")
            address = host or member.client_url.split("/")[2].rpartition(":")[0]
            with self.known_hosts.open("a") as file:
                file.write(f"{address} {key}")
            (folder / "authorized").write_text((self.folder / "key.pub").read_text())
            (folder / "config").write_text(_SERVER.format(folder="/etc/ssh"))
        server = "mkdir -p /run/sshd; exec /usr/sbin/sshd -f /etc/ssh/config"
        done = member.run("sh", "-c", f'echo "$0" >/run/.bashrc; {server}', NOISY_LOGIN)
        assert done.returncode == 0, done.stderr
        eventually(lambda: not member.run("test", "-e", "/run/sshd.pid").returncode, "sshd listens")

    def start(self, *command: str, cwd: Path) -> subprocess.Popen[str]:
        """Start a program on the operator's machine, without a terminal."""
        wrapper = ("sh", "-c", 'cd "$0" && exec "$@"', str(cwd))
        path = f"{self.folder}/bin:{PATH}"
        return _Program(
            self.cluster.operator.inside(*wrapper, *command),
            env=ENVIRONMENT | {"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(self.folder)},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def start_imagegen(self, *arguments: str, cwd: Path, yes: bool = True) -> subprocess.Popen[str]:
        """Start imagegen with --ssh."""
        command = (sys.executable, "-m", "imagegen", *arguments, "--ssh", *["--yes"] * yes)
        # A shell starts its background jobs with Ctrl-C ignored, and their children inherit this.
        command = ("env", "--default-signal=INT", *command)
        return self.start("setpriv", f"--regid={GROUP}", "--clear-groups", *command, cwd=cwd)

    def imagegen(self, *arguments: str, cwd: Path, status: int = 0, yes: bool = True) -> str:
        """Run imagegen, which must end with this exit status, and return its output."""
        with self.start_imagegen(*arguments, cwd=cwd, yes=yes) as process:
            output, _ = process.communicate(timeout=600)
        assert process.returncode == status, output
        return output


def create_key(path: Path) -> str:
    """Create a key pair, and return the public key."""
    subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path), check=True)
    return path.with_suffix(".pub").read_text()
