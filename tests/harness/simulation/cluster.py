"""An operator's directory with a simulated cluster, for imagegen's functions and commands."""

import copy
import errno
import io
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from datetime import datetime
from functools import partial
from itertools import takewhile
from pathlib import Path
from subprocess import CompletedProcess
from typing import Self
from unittest.mock import Mock

import pytest

from imagegen.builder.build import build_cluster
from imagegen.cli.entry import main
from imagegen.client import handshake
from imagegen.client.client import Caller, CallerFactory, SystemClock
from imagegen.client.direct import parse_endpoint
from imagegen.client.errors import classify_connection_error
from imagegen.cluster.cluster import Cluster
from imagegen.documents.member_files import render_member_files
from imagegen.health import probe
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.store.identity import determine_identity
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store
from tests.conftest import NOW
from tests.harness.base import BaseCluster
from tests.harness.simulation.client import SimulatedClock, caller_for, fetch_certificates, simulate
from tests.harness.simulation.etcd import Simulated
from tests.harness.simulation.machine import SimulatedMachine
from tests.harness.simulation.scripts import run_script
from tests.harness.simulation.ssh import SimulatedAccess, SimulatedHosts
from tests.health.builders import SPEC


class SimulatedCluster(BaseCluster):
    """A spec, its build, and the simulated etcd of that build.

    Until `install_seeds` gives the members their disks, they have no certificates and cannot run
    scripts. Commands and scripts use the real time, so a test of them has to pass it as ``now``.
    """

    #: Whether commands reach the members' ports without SSH.
    has_route = True
    #: The public keys with which the operator's ssh logs in.
    operator_keys: tuple[str, ...] = ()

    def __init__(
        self, folder: Path, spec: str = SPEC, *, now: datetime = NOW, version: str = "3.5.33"
    ) -> None:
        self.folder, self.now = folder, now
        folder.mkdir(exist_ok=True)
        self.path.write_text(spec)
        self.spec = self.loaded.spec
        self.etcd = Simulated(build_cluster(self.loaded, self.options).cluster, version=version)

    def copy_to(self, folder: Path) -> Self:
        """Return the same situation, with files and members of its own."""
        shutil.copytree(self.folder, folder, symlinks=True, dirs_exist_ok=True)
        copied = copy.copy(self)
        copied.folder, copied.etcd = folder, copy.deepcopy(self.etcd)
        for server in copied.etcd.servers:
            server.disk = server.disk and folder / server.disk.relative_to(self.folder)
        return copied

    def share_with(self, folder: Path) -> Self:
        """Return another operator of the same members, who has a copy of the spec and the store."""
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(self.pki, folder / "pki", symlinks=True)
        for file in filter(Path.is_file, self.folder.iterdir()):
            shutil.copy(file, folder)
        other = copy.copy(self)
        other.folder = folder
        return other

    def replace_machine(self, name: str, *options: str) -> None:
        """Replace a member that has stopped, and boot its new seed."""
        earlier = self[name].server.version
        self.imagegen("member", "replace", "cluster.yaml", name, *options)
        self.etcd.boot(next(m for m in self.load_model().members if m.name == name))
        self[name].server.version = self.loaded.spec.install.release_version or earlier
        self.install_seeds(name).etcd.pass_time(30)
        self.imagegen("member", "replace", "cluster.yaml", name, *options)

    # --- the operator's files -------------------------------------------------------------

    @property
    def path(self) -> Path:
        return self.folder / "cluster.yaml"

    @property
    def pki(self) -> Path:
        return self.folder / "pki"

    @property
    def output(self) -> Path:
        return self.folder / "out" / self.spec.cluster

    @property
    def options(self) -> Options:
        return Options(now=self.now, output=self.output.parent, pki=self.pki)

    @property
    def loaded(self) -> LoadedSpec:
        return load_spec(self.path, now=self.now, for_seeds=False)

    def write_spec(self, text: str) -> LoadedSpec:
        self.path.write_text(text)
        return self.loaded

    @property
    def record(self) -> ClusterRecord:
        return Store(self.pki, self.spec.cluster).load_existing().record

    def load_model(self) -> Cluster:
        """Return the cluster that the present spec and store describe."""
        spec, record = self.loaded.spec, self.record
        return Cluster(spec=spec, identity=determine_identity(spec, record, now=record.created))

    # --- members --------------------------------------------------------------------------

    def __getitem__(self, name: str) -> SimulatedMachine:
        return SimulatedMachine(self.etcd, self.etcd.server(name))

    @property
    def names(self) -> list[str]:
        return [server.name for server in self.etcd.servers]

    def install_seeds(self, *names: str) -> Self:
        """Give these members, by default all, a disk with the files of their present seeds."""
        for name in names or self.names:
            machine = self[name]
            machine.install_seed(self.output / "members" / name, self.folder / "disks" / name)
            if not machine.server.locate(machine.server.settings["ETCD_KEY_FILE"]).exists():
                self._deliver_secrets(name)
        return self

    def _deliver_secrets(self, name: str) -> None:
        """Give a member the secrets that travel beside its seed."""
        session = Session(self.loaded, self.options)
        [member] = (member for member in session.cluster.members if member.name == name)
        sources = session.get_sources(member, session.stored.pki)
        for item in render_member_files(sources, lambda file: file.is_secret):
            self[name].write(item.path, item.data)
            self[name].server.locate(item.path).chmod(0o600)

    def start(self, name: str) -> None:
        if self[name].server.disk:
            self[name].start()
        else:
            self.etcd.start(name)

    def stop(self, name: str) -> None:
        self.etcd.stop(name)

    def power_off(self, name: str) -> None:
        self.stop(name)
        self[name].server.reachable = False

    def power_on(self, name: str) -> None:
        self[name].server.reachable = True
        self.start(name)

    def run(self, name: str, *command: str) -> CompletedProcess[str]:
        """Run a script of imagegen or a simulated program. Variables may precede it."""
        variables = dict(word.split("=", 1) for word in takewhile(lambda w: "=" in w, command))
        match command[len(variables) :]:
            case "sh", script, *arguments if script != "-c":
                done = run_script(self[name], Path(script), *arguments, environment=variables)
            case words:
                done = CompletedProcess(command, *self[name].run(*words), "")
        self._form_restored_cluster()
        return done

    def _form_restored_cluster(self) -> None:
        """Switch to the store's new cluster once a majority runs with its data."""
        ids = [server.foreign for server in self.etcd.servers if server.foreign and server.running]
        if 2 * len(ids) > len(self.names) and set(ids) == {self.record.cluster_id}:
            self.etcd.restart_as(self.load_model())

    # --- imagegen -------------------------------------------------------------------------

    @property
    def who(self) -> CallerFactory:
        """Return the argument with which imagegen's functions ask this cluster."""
        return caller_for(self.etcd)

    def try_imagegen(self, *arguments: str, typed: str | None = None) -> CompletedProcess[str]:
        """Run a command in this process. With ``typed``, it has a terminal with this input."""
        data, err = io.BytesIO(), io.StringIO()
        out = io.TextIOWrapper(data, encoding="utf-8", write_through=True)
        with self._replace_network() as patch, redirect_stdout(out), redirect_stderr(err):
            patch.chdir(self.folder)
            patch.setattr("gc.freeze", lambda: None)
            patch.setattr(sys, "argv", ["imagegen", *arguments])
            patch.setattr(sys, "stdin", io.StringIO() if typed is None else _Terminal(typed))
            with pytest.raises(SystemExit) as end:
                main()
        return CompletedProcess(arguments, end.value.code, data.getvalue().decode(), err.getvalue())

    @contextmanager
    def _replace_network(self) -> Iterator[pytest.MonkeyPatch]:
        """Let every client connect to this cluster, and wait by its clock."""
        etcd, clock, connection = self.etcd, SimulatedClock(self.etcd), Mock()

        def create_connection(*_: object) -> Mock:
            if not self.has_route:
                raise OSError(errno.ENETUNREACH, "Network is unreachable")
            return connection

        def reach(real: Caller, url: str) -> Caller:
            try:
                real.dial(parse_endpoint(url), real.timeout)
            except OSError as error:
                raise classify_connection_error(error, url, real.timeout, b"") from error
            return simulate(real, etcd)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Caller, "connect", lambda real, url: reach(real, url).connect(url))
            patch.setattr(
                Caller, "fetch", lambda real, url, path: reach(real, url).fetch(url, path)
            )
            patch.setattr("socket.create_connection", create_connection)
            patch.setattr("imagegen.cli.access.MemberAccess", partial(SimulatedAccess, self))
            for method in ("now", "sleep", "run_concurrently"):
                patch.setattr(SystemClock, method, getattr(clock, method))
            for module in (handshake, probe):
                patch.setattr(module, "fetch_certificates", partial(fetch_certificates, etcd))
            patch.setattr("imagegen.cli.rollout.SshHosts", partial(SimulatedHosts, self))
            # `status --wait` waits by the real clock, so it checks only once.
            patch.setattr("imagegen.cli.commands.status.CHECK_INTERVAL", 3600)
            yield patch


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True
