"""Run the members of a built cluster on a LAN, next to the machine of their operator."""

import json
import os
import random
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from imagegen.builder.build import build_cluster
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from tests.conftest import ROOT, require_program
from tests.harness.base import BaseCluster
from tests.harness.namespaces.machine import PATH, PATIENCE, Machine, Member, Pair
from tests.harness.namespaces.systemd import Booted
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.harness.writer import PREFIX, Writer

PREFIX_LENGTHS = {4: 24, 6: 64}


def require_namespaces(version: str) -> None:
    """Skip the test if a required program is missing, or fail if the run must not skip any."""
    for program in ("curl", "ip", "nsenter", "setpriv", "unshare"):
        require_program(program)
    for program in ("etcd", "etcdctl"):
        require_program(f"{program}-{version}")
    if os.geteuid() != 0:
        pytest.skip("not root, who alone may make namespaces")


class NamespaceCluster(BaseCluster):
    """The members of an output directory on a LAN, and the operator's machine."""

    def __init__(
        self,
        built: Path,
        version: str,
        folder: Path,
        closing: ExitStack,
        own: tuple[str, ...] = (),
        machine: type[Member] = Member,
    ) -> None:
        #: The class of the machines that are created from now on.
        self.machine_kind = machine
        self._folder, self._closing, self._own = folder, closing, own
        self.use_output(built)
        self.manifest = json.loads((built / "manifest.json").read_text())
        self.client = built / "client"
        self._programs = folder / "bin"
        self._programs.mkdir(parents=True)
        self.take_etcdctl(version)
        self._etcd = require_program(f"etcd-{version}")
        self.operator = Machine(folder / "operator")
        closing.callback(self.operator.close)
        self._bridges: dict[IPv4Network | IPv6Network, str] = {}
        self._machines, self._writers = count(), count()
        self.members: list[Member] = [self._machine(entry) for entry in self.manifest["members"]]
        #: Each member's log at the time when all were healthy.
        self.formation: dict[str, str] = {}

    def use_output(self, built: Path) -> None:
        """Create further machines from the manifest and the documents in this directory."""
        self.output, self.folder = built, built.parents[1]

    def __getitem__(self, name: str) -> Member:
        return next(member for member in self.members if member.name == name)

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]

    @property
    def booted_members(self) -> list[Booted]:
        """Return the members that have systemd."""
        return [member for member in self.members if isinstance(member, Booted)]

    def start(self, name: str) -> None:
        self[name].start()

    def stop(self, name: str) -> None:
        self[name].stop()

    def run(self, name: str, *command: str) -> subprocess.CompletedProcess[str]:
        return self[name].run(*command, timeout=PATIENCE)

    def run_script(self, name: str, kind: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self[name].run_script(self.get_script(name, kind), *arguments)

    def find_leader(self) -> Member:
        """Return the member that leads."""
        [status, *_] = json.loads(self.etcdctl("endpoint", "status", "--write-out=json"))
        return next(m for m in self.members if m.member_id == status["Status"]["leader"])

    def accepts(self, client: str, *, ca: Path | None = None) -> bool:
        """Tell whether every member accepts this client, with its files in the output."""
        files = {"CERT": f"{client}.pem", "KEY": f"{client}-key.pem"}
        if ca:
            files["CACERT"] = str(ca)
        reads = (
            self.try_etcdctl("get", "x", "--command-timeout=3s", ENDPOINTS=m.client_url, **files)
            for m in self.members
        )
        return all(read.returncode == 0 for read in reads)

    def _machine(self, entry: dict[str, Any]) -> Member:
        """Create a machine with a member's present documents."""
        number = next(self._machines)
        user_data = (self.output / "members" / entry["name"] / "user-data").read_text()
        folder = self._folder / f"{entry['name']}-{number}"
        member = self.machine_kind(folder, entry, user_data, self._etcd, self._own)
        self._closing.callback(member.close)
        self.connect(member, member.addresses, str(number))
        return member

    def new_machine(self, name: str) -> Member:
        """Create a new machine for a member, replacing its old one."""
        old = [member for member in self.members if member.name == name]
        for member in old:
            member.close()
        self.manifest = json.loads((self.output / "manifest.json").read_text())
        [entry] = [entry for entry in self.manifest["members"] if entry["name"] == name]
        new = self._machine(entry)
        self.members = [member for member in self.members if member.name != name] + [new]
        return new

    def connect(self, machine: Machine, addresses: Iterable[str], label: str) -> None:
        """Give a machine these addresses, with one bridge for each network.

        The bridges are on the operator's machine, which is connected to all networks.
        """
        for nic, address in enumerate(addresses):
            length = PREFIX_LENGTHS[ip_address(address).version]
            network = ip_network(f"{address}/{length}", strict=False)
            if network not in self._bridges:
                self._bridges[network] = bridge = f"lan{len(self._bridges)}"
                self.operator.ip(
                    f"link add name {bridge} type bridge",
                    f"address add {network[1]}/{length} dev {bridge} nodad",
                    f"link set {bridge} up",
                )
            port = f"port{label}-{nic}"
            self.operator.ip(
                f"link add name {port} type veth peer name eth{nic} netns {machine.pid}",
                f"link set {port} master {self._bridges[network]} up",
            )
            # Without duplicate address detection (nodad), because etcd cannot bind to a tentative
            # address.
            machine.ip(
                f"address add {address}/{length} dev eth{nic} nodad",
                f"link set eth{nic} up",
            )

    @property
    def client_credential(self) -> Pair:
        """Return the client certificate and key that `imagegen build` has created."""
        return self.client / "client.pem", self.client / "client-key.pem"

    def form(self) -> None:
        """Start all members in random order, and wait until the cluster is healthy."""
        # The order is random, but always the same for a cluster name.
        shuffled = random.Random(self.manifest["cluster"])
        for member in shuffled.sample(self.members, len(self.members)):
            member.start()
            time.sleep(0.2)  # so that each member finds only the earlier ones
        self.wait_until_healthy()
        self.formation = {member.name: member.log for member in self.members}

    def wait_until_healthy(self) -> None:
        """Wait until every member answers a linearizable read."""
        try:
            eventually(self._healthy, "all members healthy")
        except AssertionError as error:
            for member in self.members:
                error.add_note(f"{member.name}: ... {member.log[-1500:]}")
            raise

    def _healthy(self) -> bool:
        for member in self.members:
            assert member.running, f"{member.name}: etcd has ended"
        return self.try_etcdctl("endpoint", "health", "--command-timeout=2s").returncode == 0

    def try_imagegen(
        self, *arguments: str, script: str = "", cwd: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run imagegen, or a script that uses it, on the operator's machine next to the spec."""
        program = ("-c", script) if script else ("-m", "imagegen")
        wrapper = ("sh", "-c", 'cd "$0" && exec "$@"', str(cwd or self.folder))
        return subprocess.run(
            self.operator.inside(*wrapper, sys.executable, *program, *arguments),
            capture_output=True, text=True, timeout=600,
            env={"PATH": PATH, "PYTHONPATH": str(ROOT)}, stdin=subprocess.DEVNULL, check=False,
        )  # fmt: skip

    @contextmanager
    def writing(self, client: Path | None = None) -> Iterator[Writer]:
        """Run a writer while the context is open.

        Each write has its own connection, with the files in ``client``.
        """
        folder = client or self.client
        log = self._folder / f"writes-{next(self._writers)}"
        command = (sys.executable, "-m", "tests.harness.writer", str(folder), str(log))
        urls = [member.client_url for member in self.members]
        with self.operator.while_running("env", f"PYTHONPATH={ROOT}", *command, *urls):
            eventually(lambda: log.exists() and log.read_text().count("\n") > 1, "a client writes")
            yield Writer(log)
            # A request to a leader that was killed can take ten seconds to fail.
            eventually(lambda: len(Writer(log).writes().acknowledged) > 2, "writes acknowledged")

    @contextmanager
    def written_to(self, client: Path | None = None) -> Iterator[Writer]:
        """Run a writer while the context is open, and check that no acknowledged write is lost."""
        folder = client or self.client
        with self.writing(client) as writer:
            yield writer
        acknowledged = {f"{PREFIX}{number}" for number in writer.writes().acknowledged}
        for member in self.members:
            if member.running:
                keys = self.etcdctl(
                    *("get", "--prefix", PREFIX, "--keys-only"),
                    ENDPOINTS=member.client_url, CACERT=str(folder / "ca.pem"),
                )  # fmt: skip
                assert acknowledged <= set(keys.split()), member.name

    def serving(self, folder: Path) -> AbstractContextManager[None]:
        """Serve a folder on port 8080 of the operator's machine while the context is open."""
        web = (sys.executable, "-m", "http.server", "8080", "--directory", str(folder))
        return self.operator.while_running(*web)

    def take_etcdctl(self, version: str) -> None:
        """Use this version of etcdctl on the operator's machine from now on."""
        link = self._programs / "etcdctl"
        link.unlink(missing_ok=True)
        link.symlink_to(require_program(f"etcdctl-{version}"))

    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a shell script in the operator's client folder, with etcdctl on PATH."""
        folder, programs = shlex.quote(str(self.client)), shlex.quote(str(self._programs))
        return self.operator.run("sh", "-ec", f"cd {folder}; PATH={programs}:$PATH\n{script}")

    def try_etcdctl(self, *argv: str, **settings: str) -> subprocess.CompletedProcess[str]:
        """Run etcdctl with the built settings, and return its output and exit status.

        ``settings`` override variables, because etcdctl rejects a variable together with its flag.
        """
        replaced = shlex.join(["env", *(f"ETCDCTL_{k}={v}" for k, v in settings.items())])
        command = f"{replaced} {shlex.join(['etcdctl', *argv])}"
        return self.shell(f"set -a; . ./etcdctl.env; set +a; {command}")

    def etcdctl(self, *argv: str, **settings: str) -> str:
        """Run etcdctl, which must succeed, and return its output."""
        done = self.try_etcdctl(*argv, **settings)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()


def build(spec: str, folder: Path, *, now: datetime | None = None) -> Path:
    """Build a spec, which becomes the folder's cluster.yaml, and return the output directory."""
    file = folder / "cluster.yaml"
    file.write_text(spec)
    # The real time by default, because etcd checks certificates with its own clock.
    now = now or datetime.now(UTC)
    options = Options(now=now, output=folder / "out", pki=folder / "pki")
    return build_cluster(load_spec(file, now=now), options).directory


@contextmanager
def formed(spec: str, etcd: str, folder: Path) -> Iterator[NamespaceCluster]:
    """Form a cluster with this etcd; cluster.yaml, out and pki are in the folder."""
    require_namespaces(etcd)
    with formed_from(build(spec_for(etcd, spec), folder), etcd, folder / "lab") as cluster:
        yield cluster


@contextmanager
def booted(
    spec: str,
    etcd: str,
    folder: Path,
    served: Path,
    machine: type[Booted] = Booted,
    now: datetime | None = None,
) -> Iterator[NamespaceCluster]:
    """Form a cluster with systemd and first boot; cluster.yaml, out and pki are in the folder."""
    require_namespaces(etcd)
    built = build(spec, folder, now=now)
    with formed_from(built, etcd, folder / "lab", machine=machine, served=served) as cluster:
        yield cluster


@contextmanager
def formed_from(
    built: Path,
    version: str,
    folder: Path,
    own: tuple[str, ...] = (),
    machine: type[Member] = Member,
    served: Path | None = None,
) -> Iterator[NamespaceCluster]:
    """Form the cluster of an output directory, and delete its machines afterwards.

    ``own`` are additional directories that each member has for itself. The operator's machine
    serves the folder ``served`` on port 8080.
    """
    try:
        with ExitStack() as closing:
            cluster = NamespaceCluster(built, version, folder, closing, own, machine)
            if served:
                closing.enter_context(cluster.serving(served))
            cluster.form()
            yield cluster
    finally:
        # etcd reserves 128 MB for each member's WAL, and pytest keeps the folders for a long time.
        shutil.rmtree(folder, ignore_errors=True)
