"""Programs that read from etcd, each on a machine with its own address and its own files."""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import PATH, Machine

PROGRAMS = Path(__file__).with_name("programs")
#: The interpreter and the source of each program that prints the key /app/word.
READERS = {
    "java": ("java-with-jetcd", "Reader.java"),
    "node": ("node-with-etcd3", "reader.js"),
    "python": ("python-with-etcd3", "reader.py"),
}


def enter_network(machine: Machine) -> tuple[str, ...]:
    """Return a prefix for commands that need the host's /etc, as Debian's Java does."""
    return "setpriv", "--pdeathsig=KILL", "nsenter", f"--target={machine.pid}", "--net"


class Application:
    """One of the READERS. It has the name of its client in the spec."""

    def __init__(self, name: str, address: str, cluster: NamespaceCluster) -> None:
        self.name, self.address, self._cluster = name, address, cluster
        self.endpoints: Sequence[str] = [member.client_url for member in cluster.members]
        self._machine = Machine(cluster.folder / "lab" / name)
        self._log = self._machine.folder / "log"
        self._process: subprocess.Popen[bytes] | None = None
        cluster.connect(self._machine, [address], address.rpartition(".")[2])

    def compose_command(self) -> Sequence[str]:
        interpreter, source = READERS[self.name]
        return require_program(interpreter), str(PROGRAMS / source), *self.endpoints

    def copy_files(self) -> None:
        """Replace the program's files with those of the last build."""
        built = self._cluster.client
        for file in (built / "ca.pem", *built.glob(f"{self.name}[.-]*")):
            shutil.copy(file, self._machine.folder)

    def restart(self) -> None:
        self._stop()
        command = (*enter_network(self._machine), *self.compose_command())
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                command, cwd=self._machine.folder, env={"PATH": PATH}, stdout=log, stderr=log
            )

    def read_output(self) -> str:
        """Return a text with the values that the program has read."""
        return self._log.read_text()

    def _stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def close(self) -> None:
        self._stop()
        self._machine.close()


class Traefik(Application):
    """Watches its configuration in etcd."""

    KEY = "traefik/http/middlewares/word/addPrefix/prefix"

    def compose_command(self) -> Sequence[str]:
        hosts = ",".join(url.removeprefix("https://") for url in self.endpoints)
        files = ("ca=ca.pem", "cert=traefik.pem", "key=traefik-key.pem")
        return (
            *(require_program("traefik"), "--api.insecure", "--global.checkNewVersion=false"),
            f"--providers.etcd.endpoints={hosts}",
            *(f"--providers.etcd.tls.{file}" for file in files),
        )

    def read_output(self) -> str:
        return self._machine.run("curl", "-s", "http://127.0.0.1:8080/api/http/middlewares").stdout


class HealthCheck(Application):
    """Connects to each member once a second, with its certificate if it has one."""

    def compose_command(self) -> Sequence[str]:
        curl = "curl -sS --insecure"
        if (self._machine.folder / f"{self.name}.pem").exists():
            curl += f" --cert {self.name}.pem --key {self.name}-key.pem"
        return "sh", "-c", f'while sleep 1; do {curl} "$@"; done', "sh", *self.endpoints
