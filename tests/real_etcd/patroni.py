"""Run Patroni and PostgreSQL on the operator's machine of a test cluster."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.waiting import eventually

#: The part of Patroni's configuration that has nothing to do with etcd.
CONFIGURATION = """
scope: demo
name: node{number}
log: {{dir: {home}}}
restapi: {{listen: "127.0.0.1:800{number}", connect_address: "127.0.0.1:800{number}"}}
bootstrap:
  dcs: {{ttl: 20, loop_wait: 2, retry_timeout: 5}}
  initdb: [{{encoding: UTF8}}, {{locale: C}}]
postgresql:
  listen: 127.0.0.1:543{number}
  connect_address: 127.0.0.1:543{number}
  data_dir: {home}/data
  pgpass: {home}/pgpass
  use_unix_socket: true
  bin_dir: {programs}
  parameters: {{unix_socket_directories: {home}}}
  pg_hba:
    - local all all trust
    - host all all 127.0.0.1/32 trust
    - host replication all 127.0.0.1/32 trust
  authentication:
    superuser: {{username: postgres, password: one}}
    replication: {{username: replicator, password: two}}
"""
#: PostgreSQL refuses to run as root. This user may read the test's Python, wherever it is.
USER = (
    "--reuid 999 --regid 999 --clear-groups "
    "--inh-caps +dac_read_search --ambient-caps +dac_read_search"
)


class PatroniNode(ExitStack):
    """One node, which ends with its context.

    It has the settings ``etcd3``, or else the files of `imagegen build --for patroni`.
    """

    def __init__(
        self, cluster: NamespaceCluster, number: int, etcd3: Mapping[str, object] | None = None
    ) -> None:
        super().__init__()
        pytest.importorskip("patroni")
        self.name, self._number, self._machine = f"node{number}", number, cluster.operator
        self._programs = Path(require_program("postgres")).resolve().parent
        self._home = f"/var/lib/patroni{number}"
        self.folder = cluster.operator.folder / self._home.lstrip("/")
        if etcd3:
            self.folder.mkdir()
        else:
            shutil.copytree(cluster.client / "patroni", self.folder)
            section = (self.folder / "patroni.yaml").read_text()
            etcd3 = yaml.safe_load(section.replace("/etc/patroni/etcd", self._home))["etcd3"]
        users = cluster.operator.folder / "etc/passwd"
        others = users.read_text() if users.exists() else ""
        users.write_text(f"postgres:x:999:999::/var/lib:/bin/sh\n{others}")
        self.configure(etcd3)

    def configure(self, etcd3: Mapping[str, object]) -> None:
        """Write the configuration. The node gets its own copy of each file that is a Path."""
        section = dict(etcd3)
        for key, value in etcd3.items():
            if isinstance(value, Path):
                shutil.copy(value, self.folder)
                section[key] = f"{self._home}/{value.name}"
        rest = CONFIGURATION.format(number=self._number, home=self._home, programs=self._programs)
        (self.folder / "config.yaml").write_text(yaml.safe_dump({"etcd3": section}) + rest)
        for path in (self.folder, *self.folder.iterdir()):
            os.chown(path, 999, 999)

    def start(self) -> None:
        command = f"exec env -u PGHOST {sys.executable} -m patroni {self._home}/config.yaml"
        # All programs end with the first one in their namespace.
        self.enter_context(
            self._machine.while_running(
                *("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c"),
                f"while setpriv {USER} sh -c '{command}' >>{self._home}/output.log 2>&1; "
                f"rm {self._home}/restart; do :; done",
            )
        )

    def stop(self) -> None:
        """Stop Patroni as systemd does, and wait until it has stopped PostgreSQL."""
        if self._find_processes():
            self._terminate()
        self.close()

    def restart(self) -> None:
        """Restart only Patroni's process, as its unit does."""
        (self.folder / "restart").touch()
        self._terminate()
        eventually(lambda: self.ask("health"), f"{self.name} has started", seconds=180)

    def _terminate(self) -> None:
        [main] = self._find_processes("--oldest")
        os.kill(int(main), signal.SIGTERM)
        eventually(lambda: main not in self._find_processes(), f"{self.name} stops", seconds=120)

    def _find_processes(self, *options: str) -> list[str]:
        """Return the IDs of this node's Patroni. Other tests have other network namespaces."""
        pattern = f"^{sys.executable} -m patroni {self._home}/"
        command = ("pgrep", *options, f"--ns={self._machine.pid}", "--nslist=net", "-f", pattern)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()

    def run_patronictl(self, *arguments: str) -> None:
        program = (sys.executable, "-c", "from patroni.ctl import ctl; ctl()")
        done = self._machine.run(
            *program, "-c", f"{self._home}/config.yaml", *arguments, timeout=180
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def ask(self, path: str, *options: str) -> bool:
        """Tell whether Patroni's API answers with success, such as at /primary."""
        url = f"http://127.0.0.1:800{self._number}/{path}"
        return self._machine.run("curl", "-sf", "-m", "25", *options, url).returncode == 0

    def wait_for(self, role: str) -> None:
        eventually(lambda: self.ask(role), f"{self.name} is {role}", seconds=180)

    def query(self, sql: str) -> str:
        address = ("-h", "127.0.0.1", "-p", f"543{self._number}", "-U", "postgres")
        return self._machine.run(str(self._programs / "psql"), *address, "-Atc", sql).stdout.strip()
