"""Run the members of a built cluster as small machines from namespaces.

A machine is a network namespace and a mount namespace, which exist as long as a sleeping process.
They have no names outside. When the process ends, its interfaces and mounts disappear, and it ends
with the test, even if the test is killed. So an interrupted run leaves nothing behind.
"""

from __future__ import annotations

import json
import os
import random
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from datetime import UTC, datetime
from functools import cached_property
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from itertools import count
from pathlib import Path
from typing import Any, TypeAlias
from urllib.parse import urlsplit

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.inspection.seed.write_files import decode_content
from imagegen.output.build import build_cluster
from imagegen.output.load import load_spec
from imagegen.output.options import Options
from tests.conftest import ROOT, require_program
from tests.machines.writer import PREFIX, Writer

from .versions import spec_for

# The only variable that etcd and its clients get from the test's environment, without proxies.
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# Directories that each machine has for itself: for the seed's files and for etcd's data.
OWN_DIRECTORIES = ("etc", "var/lib")
PREFIX_LENGTHS = {4: 24, 6: 64}

#: The files of a certificate and its key.
Pair: TypeAlias = tuple[Path | str, Path | str]


def require_lab(version: str) -> None:
    """Skip the test if a required program is missing, or fail if the run must not skip any."""
    for program in ("curl", "ip", "nsenter", "setpriv", "unshare"):
        require_program(program)
    for program in ("etcd", "etcdctl"):
        require_program(f"{program}-{version}")
    if os.geteuid() != 0:
        pytest.skip("not root, who alone may make namespaces")


def eventually(condition: Callable[[], bool], what: str, *, seconds: float = 180) -> None:
    """Wait until a condition is true, or raise AssertionError."""
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"not within {seconds:.0f} s: {what}"
        time.sleep(0.1)


def _spawn(
    *command: str, env: Mapping[str, str] | None = None, **options: Any
) -> subprocess.Popen[bytes]:
    """Start a process that ends with the test, even if the test is killed.

    It has its own session, so that ^C reaches only the test, which then stops it in order.
    """
    return subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", *command],
        stdin=subprocess.DEVNULL,
        env={"PATH": PATH, **(env or {})},
        start_new_session=True,
        **options,
    )


class Machine:
    """A machine with its own network, /etc, /tmp and /var/lib; other files are the host's."""

    #: The machine's namespaces, and the process that keeps them after it has printed "on".
    SPACES: tuple[str, ...] = ("--net", "--mount")
    INIT = "echo on; exec sleep infinity"

    def __init__(self, folder: Path, own: tuple[str, ...] = OWN_DIRECTORIES) -> None:
        self.folder = folder
        for name in own:
            (folder / name).mkdir(parents=True)
        # Killed programs leave temporary files. They disappear with the machine, which can read all
        # of the host's files and change only those of the tests.
        binds = """
            mount -t tmpfs tmpfs /mnt
            mkdir /mnt/kept /mnt/new /mnt/work
            mount --bind "$1" /mnt/kept
            mount -t overlay -o lowerdir=/tmp,upperdir=/mnt/new,workdir=/mnt/work overlay /tmp
            mount --no-mtab --move /mnt/kept "$1"
        """ + "".join(f'mount --bind "$0/{name}" /{name}; ' for name in own)
        # unshare first makes all mounts private, so that they do not affect the host.
        self._keeper = _spawn(
            *("unshare", *self.SPACES, "sh", "-ec"),
            f"{binds} ip link set lo up; {self.INIT}",
            str(folder),
            str(folder.parents[-3]),  # the directory below /tmp for all tests
            stdout=subprocess.PIPE,
        )
        assert self._keeper.stdout
        # Before this line, the process may still be in the host's namespaces.
        assert self._keeper.stdout.readline() == b"on\n", "no namespaces to be had here"

    @property
    def pid(self) -> int:
        """Return the ID of the process that keeps the machine's namespaces."""
        return self._keeper.pid

    def close(self) -> None:
        """Stop the machine; its interfaces and mounts disappear."""
        if self._keeper.stdout:
            self._keeper.stdout.close()
        self._keeper.kill()
        self._keeper.wait()

    def inside(self, *command: str) -> tuple[str, ...]:
        """Return the command line that runs a command on this machine."""
        return ("nsenter", f"--target={self.pid}", "--net", "--mount", *command)

    def run(
        self, *command: str, stdin: str = "", timeout: float = 30
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on this machine, and return its output and exit status."""
        return subprocess.run(
            self.inside(*command),
            input=stdin, capture_output=True, text=True, timeout=timeout, env={"PATH": PATH},
            check=False,
        )  # fmt: skip

    @contextmanager
    def while_running(self, *command: str) -> Iterator[None]:
        """Run a program on this machine while the context is open."""
        process = _spawn(
            *self.inside(*command), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            yield
        finally:
            # To enter another PID namespace, nsenter starts the program as its child.
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            for child in children.read_text().split():
                os.kill(int(child), signal.SIGKILL)
            process.kill()
            process.wait()

    def ip(self, *commands: str) -> None:
        """Configure the network with commands for ip(8)."""
        done = self.run("ip", "-batch", "-", stdin="\n".join(commands))
        assert done.returncode == 0, done.stderr

    def curl(
        self,
        url: str,
        *,
        ca: Path | str,
        credential: Pair | None = None,
        data: str | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Request an https URL with TLS 1.2, so that a rejection is part of the handshake.

        Uses HTTP/1.1, as members do: the peer port does not support HTTP/2.
        """
        options = ["--http1.1", "--tls-max", "1.2", "--cacert", str(ca)]
        if credential:
            options += ["--cert", str(credential[0]), "--key", str(credential[1])]
        if data is not None:
            options += ["--data", data]
        return self.run("curl", "--silent", "--show-error", "--max-time", "10", *options, url)


class Member(Machine):
    """A member's machine with the files of its seed, and its etcd.

    Files and etcd belong to root here, because first boot has not run.
    """

    def __init__(
        self,
        folder: Path,
        entry: dict[str, Any],
        user_data: str,
        etcd: str,
        own: tuple[str, ...] = (),
    ) -> None:
        super().__init__(folder, (*OWN_DIRECTORIES, *own))
        self.name: str = entry["name"]
        self.member_id = int(entry["member_id"], 16)
        self.peer_url: str = entry["peer_url"]
        self.client_url: str = entry["client_url"]
        self._etcd_program = etcd
        self._etcd: subprocess.Popen[bytes] | None = None
        self.write_files(user_data)

    def write_files(self, user_data: str) -> None:
        """Write the files in this user-data, as cloud-init does."""
        for file in yaml.safe_load(user_data)["write_files"]:
            path = self.folder / file["path"].lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(decode_content(file))
            path.chmod(int(file.get("permissions", "0644"), 8))

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the addresses that the member advertises, for its network interfaces."""
        hosts = (urlsplit(url).hostname or "" for url in (self.peer_url, self.client_url))
        return tuple(dict.fromkeys(hosts))

    @cached_property
    def settings(self) -> dict[str, str]:
        """Return etcd's environment, as systemd reads it."""
        return parse_env((self.folder / guest.ETCD_DEFAULTS.lstrip("/")).read_text())

    @property
    def peer_credential(self) -> Pair:
        """Return the paths of the member's peer certificate and key."""
        return self.settings["ETCD_PEER_CERT_FILE"], self.settings["ETCD_PEER_KEY_FILE"]

    @property
    def log(self) -> str:
        """Return the log of etcd."""
        return (self.folder / "log").read_text()

    def start(self, **changes: str) -> None:
        """Start etcd with the environment from the seed and these changes."""
        with (self.folder / "log").open("ab") as log:
            self._etcd = _spawn(
                *self.inside(self._etcd_program),
                env=self.settings | changes,
                stdout=log,
                stderr=log,
            )

    def kept_running(self) -> AbstractContextManager[None]:
        """Run etcd while the context is open, and start it again when it ends, like systemd."""
        variables = (f"{name}={value}" for name, value in self.settings.items())
        loop = 'while :; do "$0" 2>>"$1"; sleep 1; done'
        log = str(self.folder / "log")
        return self.while_running("env", *variables, "sh", "-c", loop, self._etcd_program, log)

    @property
    def started(self) -> bool:
        """Tell whether etcd has ever been started."""
        return self._etcd is not None

    @property
    def running(self) -> bool:
        """Tell whether etcd is running."""
        return self._etcd is not None and self._etcd.poll() is None

    def start_check(self) -> subprocess.Popen[bytes]:
        """Run the start check from the seed in the background."""
        path = self.folder / guest.CONFIG.lstrip("/")
        config = json.loads(path.read_text())
        path.write_text(json.dumps({**config, "console": str(self.folder / "console")}))
        program = str(self.folder / guest.PROGRAM.lstrip("/"))
        path_to_tools = f"{Path(self._etcd_program).resolve().parent}:{PATH}"
        return _spawn(
            *self.inside(sys.executable, program, "start-check"), env={"PATH": path_to_tools}
        )

    def boot(self) -> None:
        """Start etcd after the start check has allowed it."""
        assert self.start_check().wait(180) == 0, self.result
        self.start()

    @property
    def result(self) -> dict[str, Any]:
        """Return the result of first boot."""
        result: dict[str, Any] = json.loads((self.folder / guest.RESULT.lstrip("/")).read_text())
        return result

    def stop(self) -> None:
        """Stop etcd with SIGTERM, like systemd; a leader first transfers its leadership."""
        if self._etcd:
            self._etcd.terminate()
            self._etcd.wait(30)

    def kill(self) -> None:
        """Kill etcd with SIGKILL, without a clean shutdown."""
        if self._etcd:
            self._etcd.kill()
            self._etcd.wait()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend etcd with SIGSTOP while the context is open."""
        assert self._etcd
        self._etcd.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._etcd.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self.kill()
        super().close()


class Lab:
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
        self._machine_kind = machine
        self._built, self._folder, self._closing, self._own = built, folder, closing, own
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
        self.members = [self._machine(entry) for entry in self.manifest["members"]]
        #: Each member's log at the time when all were healthy.
        self.formation: dict[str, str] = {}

    def _machine(self, entry: dict[str, Any]) -> Member:
        """Create a machine with a member's present documents."""
        number = next(self._machines)
        user_data = (self._built / "members" / entry["name"] / "user-data").read_text()
        folder = self._folder / f"{entry['name']}-{number}"
        member = self._machine_kind(folder, entry, user_data, self._etcd, self._own)
        self._closing.callback(member.close)
        self.connect(member, member.addresses, str(number))
        return member

    def new_machine(self, name: str) -> Member:
        """Create a new machine for a member, replacing its old one."""
        old = [member for member in self.members if member.name == name]
        for member in old:
            member.close()
        self.manifest = json.loads((self._built / "manifest.json").read_text())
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

    def imagegen(
        self, *arguments: str, script: str = "", cwd: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run imagegen, or a script that uses it, on the operator's machine next to the spec."""
        program = ("-c", script) if script else ("-m", "imagegen")
        wrapper = ("sh", "-c", 'cd "$0" && exec "$@"', str(cwd or self._built.parents[1]))
        return subprocess.run(
            self.operator.inside(*wrapper, sys.executable, *program, *arguments),
            capture_output=True, text=True, timeout=600,
            env={"PATH": PATH, "PYTHONPATH": str(ROOT)}, stdin=subprocess.DEVNULL, check=False,
        )  # fmt: skip

    @contextmanager
    def written_to(self, client: Path | None = None) -> Iterator[Writer]:
        """Run a writer while the context is open, and check that no acknowledged write is lost.

        Each write has its own connection, with the files in ``client``.
        """
        folder = client or self.client
        log = self._folder / f"writes-{next(self._writers)}"
        command = (sys.executable, "-m", "tests.machines.writer", str(folder), str(log))
        urls = [member.client_url for member in self.members]
        with self.operator.while_running("env", f"PYTHONPATH={ROOT}", *command, *urls):
            eventually(lambda: log.exists() and log.read_text().count("\n") > 1, "a client writes")
            yield Writer(log)
            # A request to a leader that was killed can take ten seconds to fail.
            eventually(lambda: len(Writer(log).writes().acknowledged) > 2, "writes acknowledged")
        acknowledged = {f"{PREFIX}{number}" for number in Writer(log).writes().acknowledged}
        for member in self.members:
            if member.running:
                keys = self.etcdctl(
                    *("get", "--prefix", PREFIX, "--keys-only"),
                    ENDPOINTS=member.client_url, CACERT=str(folder / "ca.pem"),
                )  # fmt: skip
                assert acknowledged <= set(keys.split()), member.name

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
def formed(spec: str, etcd: str, folder: Path) -> Iterator[Lab]:
    """Form a cluster with this etcd; cluster.yaml, out and pki are in the folder."""
    require_lab(etcd)
    with lab_of(build(spec_for(etcd, spec), folder), etcd, folder / "lab") as lab:
        yield lab


@contextmanager
def lab_of(
    built: Path,
    version: str,
    folder: Path,
    own: tuple[str, ...] = (),
    machine: type[Member] = Member,
) -> Iterator[Lab]:
    """Form the cluster of an output directory, and delete its machines afterwards.

    ``own`` are additional directories that each member has for itself.
    """
    try:
        with ExitStack() as closing:
            lab = Lab(built, version, folder, closing, own, machine)
            lab.form()
            yield lab
    finally:
        # etcd reserves 128 MB for each member's WAL, and pytest keeps the folders for a long time.
        shutil.rmtree(folder, ignore_errors=True)
