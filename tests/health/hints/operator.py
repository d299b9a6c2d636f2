"""What an operator can see and do on a simulated cluster."""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from cryptography import x509

from imagegen.store.store import Store
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import Server, Simulated
from tests.harness.simulation.operator import read_certificate

#: Tells the kinds of `diff` from those of `status`.
DIFF = "diff:"


@dataclass(frozen=True)
class Finding:
    """What a command has reported. It is the same finding if only its hint changes."""

    kind: str
    where: str
    hint: str = field(compare=False)
    severity: str = field(default="warning", compare=False)
    #: The command that has printed the hint, unless that is `status` or `diff`.
    command: str = ""

    @property
    def member(self) -> str:
        return re.split("[:,]", self.where)[0]


@dataclass
class Operator:
    """An operator who knows only what imagegen prints."""

    cluster: SimulatedCluster
    #: The spec with which the cluster was built, to restore what a hint names.
    original: str
    #: Members whose machines or disks are lost.
    lost: set[str] = field(default_factory=set)
    #: The writes in each snapshot file.
    saved: dict[str, frozenset[object]] = field(default_factory=dict)
    log: list[str] = field(default_factory=list)

    @property
    def etcd(self) -> Simulated:
        return self.cluster.etcd

    @property
    def folder(self) -> Path:
        return self.cluster.folder

    @property
    def spec(self) -> Path:
        return self.cluster.path

    def copy_to(self, folder: Path) -> Operator:
        """Return an operator in the same situation, with files and a cluster of its own."""
        copied = {"lost": {*self.lost}, "saved": {**self.saved}, "log": []}
        return replace(self, cluster=self.cluster.copy_to(folder), **copied)

    @property
    def disks(self) -> list[Server]:
        """Return the machines whose disks are readable."""
        return [server for server in self.etcd.servers if server.name not in self.lost]

    def list_writes(self) -> frozenset[object]:
        """Return the acknowledged writes on all readable disks and in all snapshots."""
        return frozenset().union(*(disk.writes for disk in self.disks), *self.saved.values())

    def ask_status(self) -> list[Finding]:
        """Return the findings of `status`, or else the hints of its own error."""
        done = self.cluster.try_imagegen("status", "cluster.yaml", "--ssh", "--json")
        if not done.stdout:
            return [Finding("", "", hint, "error") for hint in find_hints(done.stderr)]
        report = json.loads(done.stdout)
        return [
            Finding(item["kind"], item["where"], item["hint"], item["severity"])
            for item in (*report["problems"], *report["notes"])
        ]

    def ask_diff(self) -> list[Finding]:
        """Return the differences of the members, or else the hints of the command's own error."""
        done = self.cluster.try_imagegen("diff", "cluster.yaml", "--ssh", "--json")
        if not done.stdout:
            return [Finding("", "", hint, "error") for hint in find_hints(done.stderr)]
        return [
            Finding(DIFF + item["kind"], f"{item['member']}: {item['subject']}", item["remedy"])
            for item in json.loads(done.stdout)["differences"]
        ]

    def list_valid_clients(self) -> list[x509.Certificate]:
        """Return the store's client certificates that are not revoked, and that work now."""
        pki = Store(self.cluster.pki, "life").load_existing().pki
        return [
            certificate
            for certificate in map(read_certificate, pki.client_credentials.values())
            if certificate.serial_number not in pki.revoked
            if any(server.accepts(certificate, "") for server in self.disks)
        ]

    def do(self, *commands: str) -> None:
        """Run commands that must succeed, without their scripts."""
        for command in commands:
            assert self.run(fill_in(command), with_scripts=False)[0], self

    def save(self, command: str) -> tuple[bool, str]:
        """Run a command that saves data to a new file; for NAME, once for each readable disk."""
        if "NAME" in command:
            results = [self.save(command.replace("NAME", disk.name)) for disk in self.disks]
            return min(results)
        file = f"saved-{len(self.saved)}.db"
        succeeded, output = self.run(re.sub(r"FILE|\S+\.db", file, command))
        if succeeded and " rescue " in command:
            # The operator runs the script on the member, and fetches the file.
            for disk in self.disks:
                if disk.name == command.split()[-1]:
                    (self.folder / file).write_bytes(SNAPSHOT)
                    self.saved[file] = disk.writes
        elif succeeded:
            [disk] = (disk for disk in self.disks if f", {disk.client_url}, " in output)
            self.saved[file] = disk.writes
        return succeeded, output

    def run(self, command: str, *, with_scripts: bool = True) -> tuple[bool, str]:
        """Run a command and the scripts that it writes; return whether all succeeded."""
        newest = max(self.saved, key=lambda file: count_revisions(self.saved[file]), default="")
        command = command.replace("FILE", newest)
        self.log.append(f"$ imagegen {command}")
        if "--wait" in command:
            self.etcd.pass_time(30)
        cluster_id = self.etcd.cluster_id
        before = [server for server in self.etcd.voting if server not in self.etcd.different]
        done = self.cluster.try_imagegen(
            *command.split(), typed="y\n" if "--ssh" in command else None
        )
        succeeded, output = not done.returncode, done.stdout + done.stderr
        if succeeded and with_scripts and not re.search(" rescue |--ssh", command):
            succeeded, failure = self.run_scripts(output)
            output += failure
        self.log.append(output)
        for server in before:  # a restore gives the same servers new IDs
            assert self.etcd.state.lists(server.member_id), f"removed {server.name}: {self}"
        if "--new-cluster" in command and succeeded:
            self.start_new_cluster()
            self.etcd.put(count_revisions(self.saved.get(newest, ())))
            self.cluster.install_seeds()
        elif self.etcd.cluster_id != cluster_id:  # a restore in place
            self.etcd.put(count_revisions(self.saved[newest]))
        if match := re.search(r"^wrote .*/members/(\w+) ", output, re.MULTILINE):
            for rescue in re.findall(r"hint: If the disk is .* `imagegen (.*)`", output):
                assert self.save(fill_in(rescue))[0], self
            self.boot(match[1])
        return succeeded, output

    def run_scripts(self, output: str) -> tuple[bool, str]:
        """Run the scripts that a command names. Return whether all succeeded, and the failure."""
        scripts = re.findall(r"out/life/([\w-]+)/(\w+)/apply\.sh", output)
        if "each directory in out/life/upgrade" in output:
            scripts = [("upgrade", name) for name in re.findall(r"(?m)^  (\w+) runs ", output)]
        for kind, name in dict.fromkeys(scripts):
            if name not in self.lost:
                done = self.cluster.run_script(name, kind)
                self.log.append(f"{name}# sh {kind}/apply.sh\n{done.stdout}")
                if done.returncode:
                    return False, f"apply.sh: {done.stderr}"
        return True, ""

    def start_new_cluster(self) -> None:
        """Boot new machines for all members."""
        self.cluster.etcd = Simulated(self.cluster.load_model())
        self.lost.clear()

    def boot(self, name: str) -> None:
        """Boot a new machine from the member's seed.

        It starts if the others have a quorum, or if it is the second of two.
        """
        [member] = (m for m in self.cluster.load_model().members if m.name == name)
        may_start = self.etcd.leader or len(self.etcd.state.members) == 2
        if may_start and name not in {server.name for server in self.etcd.voting}:
            self.etcd.boot(member)
            self.cluster.install_seeds(name)
            self.lost.discard(name)
        self.etcd.pass_time(30)

    def run_etcdctl(self, words: list[str]) -> None:
        self.log.append(f"$ etcdctl {' '.join(words)}")
        options = dict(word.split("=") for word in words if "=" in word)
        assert options["--endpoints"] in self.etcd.client_urls
        assert all(
            (self.folder / options[name]).exists() for name in ("--cacert", "--cert", "--key")
        )
        match words:
            case ["member", "promote", number, *_]:
                with suppress(Exception):  # it has not started
                    self.etcd.promote(int(number, 16))
            case ["alarm", "disarm", *_]:
                self.etcd.disarm_alarms()
            case _:
                raise AssertionError(f"not simulated: {self}")
        self.etcd.pass_time(30)

    def __str__(self) -> str:
        return "\n".join(self.log)


def find_hints(output: str) -> list[str]:
    """Return the hints of errors and notes, without repetitions."""
    hints = re.findall(
        r"^\s*hint: (.+(?:\n(?:  imagegen|If|On the member,) .+)*)", output, re.MULTILINE
    )
    return list(dict.fromkeys(hints))


def read_findings(command: str, output: str) -> list[Finding]:
    """Return the hints in the output of another command than `status` and `diff`."""
    return [Finding("", "", hint, command=command) for hint in find_hints(output)]


def fill_in(command: str) -> str:
    """Return the complete command without the words that follow it in a sentence."""
    command = re.split(r"\.( |$)| (?:to|for|and|or|then) ", command)[0].strip()
    return command.replace("SPEC", "cluster.yaml")


def count_revisions(writes: Iterable[object]) -> int:
    """Count the writes that belong to the common history of the members."""
    return sum(isinstance(write, int) for write in writes)
