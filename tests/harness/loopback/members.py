"""Run small etcd clusters on loopback addresses, to test the first-boot program.

Certificates, etcd and the program itself are real. Small scripts replace only the programs that
would change this machine, such as apt-get and systemctl.
"""

import base64
import itertools
import json
import os
import pwd
import secrets
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import urllib.request
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha1
from pathlib import Path
from typing import Any

import jsonschema

from imagegen.base.package_files import load_schema
from imagegen.documents import guest
from imagegen.documents.etcd_commands import INSTALL, START, describe_installation
from imagegen.documents.program import join_program
from imagegen.documents.templates import Templates
from tests.conftest import require_program
from tests.harness.waiting import eventually
from tests.pki.authority import Authority

PYTHON = os.environ.get("IMAGEGEN_GUEST_PYTHON", sys.executable)

# Each member has its own address in 127.0.0.0/8. So the standard ports are always free, and tests
# can run in parallel: processes that start together have different IDs.
_net = itertools.count(os.getpid() % 150 * 256)


def etcd_program(minor: str = "3.4") -> str:
    """Return the path of an etcd program for tests."""
    return require_program(f"etcd-{minor}")


def id_of(*parts: bytes) -> int:
    """Compute a member or cluster ID as etcd does: the first eight bytes of a SHA-1 digest."""
    return int.from_bytes(sha1(b"".join(parts), usedforsecurity=False).digest()[:8], "big")


@dataclass(kw_only=True)
class Member:
    """A member with its address, certificates and disk, and its running programs."""

    loopback: Loopback
    name: str
    address: str
    folder: Path
    member_id: int
    others: list[Member] = field(default_factory=list)
    program: Path

    @property
    def peer_url(self) -> str:
        return f"https://{self.address}:2380"

    @property
    def client_url(self) -> str:
        return f"https://{self.address}:2379"

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def root(self) -> Path:
        """Return the program's root directory; etcd's files are elsewhere."""
        return self.folder / "root"

    @property
    def config_path(self) -> Path:
        return self.folder / "member.json"

    @property
    def result(self) -> dict[str, Any]:
        """Return result.json after checking it against its published schema."""
        try:
            result: dict[str, Any] = json.loads((self.folder / "state/result.json").read_text())
        except FileNotFoundError:
            return {}
        schema = load_schema("documents/result")
        # jsonschema.validate would also check the schema itself, at each poll.
        jsonschema.Draft202012Validator({**schema, "additionalProperties": False}).validate(result)
        return result

    @property
    def state(self) -> str | None:
        return self.result.get("state")

    @property
    def gate(self) -> Path:
        return self.folder / "state/etcd-may-start"

    @property
    def finished(self) -> Path:
        return self.folder / "state/finished-i-1"

    @property
    def console(self) -> str:
        return (self.folder / "console").read_text()

    def configure(self, **changes: Any) -> None:
        """Write member.json with some changed settings."""
        pki = self.folder / "pki"
        config: dict[str, Any] = {
            "cluster": "icc-etcd",
            "cluster_id": f"{self.loopback.cluster_id:x}",
            "member": self.name,
            "member_id": f"{self.member_id:x}",
            "instance_id": "i-1",
            "addresses": [self.address],
            "client_url": self.client_url,
            "http_url": self.client_url,
            "peer_url": self.peer_url,
            "peer_listen": [self.address, 2380],
            "initial_cluster_state": "new",
            "others": [
                {"name": o.name, "member_id": f"{o.member_id:x}", "peer_url": o.peer_url}
                for o in self.others
            ],
            "data_dir": str(self.data),
            "wal_dir": None,
            "tls": {
                "peer_cert": str(pki / "peer.pem"),
                "peer_key": str(pki / "peer-key.pem"),
                "peer_ca": str(self.loopback.peer_ca.path),
                "client_cert": str(pki / "server.pem"),
                "client_key": str(pki / "server-key.pem"),
                "client_ca": str(self.loopback.client_ca.path),
            },
            "keys": {"secrets": "embed", "disk": None, "unit": "imagegen-keys.path"},
            "owned": [
                {"path": str(pki / "peer-key.pem"), "mode": "0400"},
                {"path": str(pki / "server-key.pem"), "mode": "0400"},
            ],
            "owner": _me(),
            "install": {"mode": "preinstalled", "packages": [], "minimum_version": "3.4.0"},
            "not_before": "2020-01-01T00:00:00Z",
            "bootstrap_until": None,
            "snapshot": None,
            "data_disk": None,
            "state_dir": str(self.folder / "state"),
            "gate": str(self.gate),
            "finished": str(self.finished),
            "console": str(self.folder / "console"),
            "service": "etcd.service",
            "after_boot": "keep",
            "root": str(self.root),
        }
        config |= changes
        self.config_path.write_text(json.dumps(config))
        self._write_scripts(config)

    def _write_scripts(self, config: dict[str, Any]) -> None:
        """Write the scripts of the seed, with their paths below this member's folder."""
        variables = describe_installation(config["install"]) | {
            "program": shlex.join([PYTHON, str(self.program), "--config", str(self.config_path)]),
            "releases": f"{self.root}{guest.RELEASES}",
            "links": f"{self.root}/usr/local/bin",
            "bundle": f"{config['state_dir']}/bundle",
            "user": config["owner"],
            "missing_users": (),
            "has_apt": False,
            "is_existing": False,
            "may_reboot": False,
        }
        for template, path in ((INSTALL, guest.INSTALL_SCRIPT), (START, guest.START_SCRIPT)):
            write(self.root / path.lstrip("/"), Templates().render(template, **variables))

    def stand_in(self, program: str, script: str) -> None:
        """Replace a program with a small script, and record its calls."""
        path = self.folder / "bin" / program
        path.write_text(f'#!/bin/sh\necho "{program} $*" >>{self.folder}/calls\n{script}\n')
        path.chmod(0o755)

    def bring(self, program: str, path: str | None = None) -> None:
        """Make a real program available to the first-boot program."""
        (self.folder / "bin" / program).symlink_to(path or require_program(program))

    @property
    def calls(self) -> list[str]:
        """Return the recorded calls of the scripts."""
        calls = self.folder / "calls"
        return calls.read_text().splitlines() if calls.exists() else []

    def unit(self, **changes: str) -> None:
        """Set the properties that systemctl reports for etcd.service."""
        properties = {
            "LoadState": "loaded",
            "ActiveState": "inactive",
            "UnitFileState": "enabled",
            "FragmentPath": "/lib/systemd/system/etcd.service",
            "NeedDaemonReload": "no",
            "Result": "success",
            "ExecMainStatus": "0",
        }
        lines = [f"{key}={value}" for key, value in {**properties, **changes}.items()]
        (self.folder / "unit").write_text("\n".join(lines) + "\n")

    def run(self) -> subprocess.Popen[bytes]:
        """Run the whole first boot with the scripts instead of real programs."""
        return self.loopback.spawn(self.firstboot("run"), self, PATH=str(self.folder / "bin"))

    def firstboot(self, command: str) -> list[str]:
        """Return the command line for a command of the first-boot program."""
        return [PYTHON, str(self.program), command, "--config", str(self.config_path)]

    def check(self) -> subprocess.Popen[bytes]:
        """Run the start check in the background."""
        return self.loopback.spawn(self.firstboot("start-check"), self, PATH=self.path)

    @property
    def path(self) -> str:
        """Return a PATH on which the scripts come first."""
        return f"{self.folder}/bin:{os.environ['PATH']}"

    def start_check(self, *, seconds: float = 30) -> int:
        """Run the start check until it ends, and return its exit status."""
        return self.check().wait(seconds)

    def wait_at_start_check(self) -> subprocess.Popen[bytes]:
        """Run the start check in the background, and return when it answers other members."""
        check = self.check()
        eventually(lambda: self.result.get("step") == "start-check")
        return check

    def start_etcd(self) -> subprocess.Popen[bytes]:
        """Start etcd without the start check."""
        return self.loopback.spawn(self.etcd_command(), self)

    def boot(self) -> subprocess.Popen[bytes]:
        """Run the start check and then etcd, like etcd.service."""
        return self.loopback.spawn(["sh", "-c", self.boot_script], self, PATH=self.path)

    @property
    def boot_script(self) -> str:
        check, etcd = shlex.join(self.firstboot("start-check")), shlex.join(self.etcd_command())
        return f"{check} && exec {etcd}"

    def etcd_command(self) -> list[str]:
        pki, loopback = self.folder / "pki", self.loopback
        flags = {
            "name": self.name,
            "data-dir": self.data,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "listen-client-urls": self.client_url,
            "advertise-client-urls": self.client_url,
            "initial-cluster": ",".join(f"{m.name}={m.peer_url}" for m in [self, *self.others]),
            "initial-cluster-token": loopback.token,
            "peer-cert-file": pki / "peer.pem",
            "peer-key-file": pki / "peer-key.pem",
            "peer-trusted-ca-file": loopback.peer_ca.path,
            "cert-file": pki / "server.pem",
            "key-file": pki / "server-key.pem",
            "trusted-ca-file": loopback.client_ca.path,
        }
        switches = ["--client-cert-auth", "--peer-client-cert-auth", "--logger=zap"]
        return [etcd_program(loopback.etcd), *(f"--{k}={v}" for k, v in flags.items()), *switches]

    def wipe(self) -> None:
        """Delete data and state, as on a new machine with the same seed."""
        shutil.rmtree(self.data, ignore_errors=True)
        shutil.rmtree(self.folder / "state", ignore_errors=True)

    def ask(self, url: str, body: bytes | None = None) -> tuple[Any, str]:
        """Send a request to this member's etcd; return the JSON and the cluster ID."""
        pki = self.folder / "pki"
        is_peer = ":2380" in url
        ca = self.loopback.peer_ca if is_peer else self.loopback.client_ca
        base = "peer" if is_peer else "server"
        return https(url, ca.path, (pki / f"{base}.pem", pki / f"{base}-key.pem"), body)

    def put(self, key: str, value: str) -> bool:
        """Write a value; return whether etcd has acknowledged it."""
        body = json.dumps({"key": _b64(key), "value": _b64(value)}).encode()
        try:
            answer, _ = self.ask(f"{self.client_url}/v3/kv/put", body)
        except OSError:
            return False
        return "header" in answer

    def get(self, key: str) -> str | None:
        answer, _ = self.ask(
            f"{self.client_url}/v3/kv/range", json.dumps({"key": _b64(key)}).encode()
        )
        values = answer.get("kvs", [])
        return base64.b64decode(values[0]["value"]).decode() if values else None


class Loopback:
    """The members of a cluster, and the processes to stop after the test."""

    def __init__(
        self, folder: Path, *, size: int = 3, token: str | None = None, etcd: str = "3.4"
    ) -> None:
        self.folder = folder
        self.etcd = etcd
        self.token = token or secrets.token_hex(8)
        self.peer_ca = Authority(folder, "peer")
        self.client_ca = Authority(folder, "client")
        self.program = folder / "firstboot"
        self.program.write_text(join_program("firstboot", is_short=True))
        self.processes: list[subprocess.Popen[bytes]] = []
        net = next(_net)
        addresses = [f"127.{64 + net // 256}.{net % 256}.{i}" for i in range(1, size + 1)]
        self.members = [self._member(n, a) for n, a in enumerate(addresses, 1)]
        ids = sorted(m.member_id for m in self.members)
        self.cluster_id = id_of(*(i.to_bytes(8, "big") for i in ids))
        for member in self.members:
            member.others = [m for m in self.members if m is not member]
            member.configure()

    def _member(self, number: int, address: str) -> Member:
        name = f"icc-etcd-{number}"
        folder = self.folder / name
        self.peer_ca.issue(folder / "pki/peer", address)
        self.client_ca.issue(folder / "pki/server", address)
        (folder / "console").touch()
        (folder / "bin").mkdir()
        member_id = id_of(f"https://{address}:2380".encode(), self.token.encode())
        member = Member(
            loopback=self,
            name=name,
            address=address,
            folder=folder,
            member_id=member_id,
            program=self.program,
        )
        for program in ("grep", "id", "ln", "mkdir", "rm", "uname"):  # for the scripts of the seed
            member.bring(program)
        member.unit()
        member.stand_in(
            "systemctl",
            f"""
            case $1 in
                show) while read -r line; do echo "$line"; done <{folder}/unit ;;
                is-enabled) grep -q =enabled {folder}/unit ;;
                start | restart)
                    [ -e {folder}/boot ] && [ "$2" = --no-block ] || exit 0
                    # Whoever is refused has our own unit started, to answer others.
                    [ "$3" != imagegen-firstboot.service ] || exit 0
                    /bin/sh {folder}/boot >>{folder}/log 2>&1 &
                    echo $! >{folder}/etcd.pid ;;
            esac""",
        )
        return member

    def spawn(self, command: list[str], member: Member, **env: str) -> subprocess.Popen[bytes]:
        """Start a process that ends with the test, and write its output to the member's log."""
        with (member.folder / "log").open("ab") as log:
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, **env},
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def form(self, *members: Member) -> dict[str, subprocess.Popen[bytes]]:
        """Start etcd without a check, and wait until the cluster accepts writes."""
        running = {m.name: m.start_etcd() for m in members}
        for member in members:
            eventually(lambda member=member: member.put("formed", "yes"))
        return running

    def end(self, *processes: subprocess.Popen[bytes]) -> None:
        for process in processes or self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)  # a shell may have a child process
            process.wait()

    def close(self) -> None:
        """Stop all processes, and check that no private key is in a log."""
        self.end()
        for file in self.folder.glob("*/etcd.pid"):  # started by the replacement for systemctl
            with suppress(ProcessLookupError):
                os.kill(int(file.read_text()), signal.SIGKILL)
        for member in self.members:
            secrets = [k.read_text().split()[4] for k in member.folder.glob("pki/*-key.pem")]
            for file in (member.folder / name for name in ("state/result.json", "console", "log")):
                text = file.read_text() if file.exists() else ""
                assert not any(secret in text for secret in ("PRIVATE KEY", *secrets)), file


def run_until(member: Member, step: str) -> None:
    """Run first boot until a step is complete."""
    (member.folder / "state/result.json").unlink(missing_ok=True)
    process = member.run()
    eventually(lambda: step in member.result.get("seconds", {}) and member.result["step"] != step)
    member.loopback.end(process)


def write(path: Path, text: str) -> None:
    """Write a file, and create its directories."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def https(
    url: str, ca: Path, credential: tuple[Path, Path] | None = None, body: bytes | None = None
) -> tuple[Any, str]:
    """Fetch JSON from a member over mutual TLS."""
    # create_default_context is stricter than etcd since Python 3.13.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    if credential:
        context.load_cert_chain(*credential)
    handler = urllib.request.HTTPSHandler(context=context)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), handler)
    with opener.open(url, body, timeout=30) as response:
        return json.load(response), response.headers.get("X-Etcd-Cluster-ID", "")


def _b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _me() -> str:
    return pwd.getpwuid(os.getuid()).pw_name
