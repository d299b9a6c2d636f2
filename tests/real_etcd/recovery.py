"""The commands in docs/recovery.md, and an operator who runs them on a real cluster."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from imagegen.documents import guest
from tests.conftest import ROOT, require_program
from tests.docs.pages import read_section
from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.harness.namespaces.machine import PATH
from tests.harness.namespaces.systemd import Booted
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.harness.writer import PREFIX, Writer
from tests.helpers.programs import PYTHON

#: The text of each section of the page, by its title.
SECTIONS = dict(
    section.split("\n", 1) for section in (ROOT / "docs/recovery.md").read_text().split("\n## ")[1:]
)
del SECTIONS["Before you replace a machine"]  # it has no commands
SECTIONS["One machine is lost"] = read_section("maintenance", "Replace a lost machine")
SECTIONS["Restore a snapshot"] = read_section("other-restores", "New machines")
#: Seconds for a step that takes a few on an idle machine.
PATIENCE = 300


def list_commands(title: str, prompt: str = "$") -> list[str]:
    """Return the commands that a section shows after this prompt."""
    return re.findall(rf"^ *{re.escape(prompt)} (.*)", SECTIONS[title], re.MULTILINE)


def format_spec(*numbers: int, prefix: str = "10.240.0.1") -> str:
    """Return the spec of the page's examples, with three members or only with these."""
    members = [{"name": f"demo-{n}", "address": f"{prefix}{n}"} for n in numbers or (1, 2, 3)]
    return yaml.safe_dump({"cluster": "demo", "members": members})


def read_old_settings(user_data: str) -> str:
    """Return /etc/default/etcd from a member's user-data."""
    files = yaml.safe_load(user_data)["write_files"]
    [settings] = (file["content"] for file in files if file["path"] == guest.ETCD_DEFAULTS)
    return str(settings)


def read_position(output: str) -> tuple[int, int]:
    """Return the term and the index that the script of a rescue has printed."""
    [(term, index)] = re.findall(r"last entry: term (\d+), index (\d+)", output)
    return int(term), int(index)


class Recovery:
    """An operator who follows the page with a running cluster."""

    def __init__(self, cluster: NamespaceCluster, folder: Path, etcd: str) -> None:
        self.cluster, self.folder, self._etcd = cluster, folder, etcd

    def get_data(self, name: str) -> Path:
        """Return a member's data directory."""
        return self.cluster[name].folder / self.cluster[name].settings["ETCD_DATA_DIR"].lstrip("/")

    def write_spec(self, spec: str) -> None:
        (self.folder / "cluster.yaml").write_text(spec_for(self._etcd, spec))

    def start(self, command: str) -> subprocess.Popen[str]:
        """Start a shell command on the operator's machine."""
        script = f'cd "$0"; imagegen() {{ exec {PYTHON} -u -m imagegen "$@"; }}; {command}'
        return subprocess.Popen(
            self.cluster.operator.inside("sh", "-ec", script, str(self.folder)),
            env={"PATH": PATH, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def run(self, command: str, *, status: int = 0) -> str:
        """Run a shell command, which must end with this exit status, and return its output."""
        with self.start(command) as process:
            output, _ = process.communicate()
        assert process.returncode == status, output
        return output

    def find_hint(self, kind: str, words: str = "") -> str:
        """Wait until `status` has a finding of this kind with these words; return its hint."""
        problems: list[dict[str, str]] = []

        def select_hints() -> list[str]:
            return [p["hint"] for p in problems if kind in p["kind"] and words in p["hint"]]

        def check() -> bool:
            done = self.cluster.try_imagegen("status", "cluster.yaml", "--json")
            problems[:] = json.loads(done.stdout)["problems"]
            print(done.stdout.partition('"problems"')[2])  # pytest shows it after a failure
            return bool(select_hints())

        eventually(check, f"a finding {kind} with {words!r}", seconds=PATIENCE)
        return select_hints()[0]

    def wait_until_healthy(self) -> None:
        self.run(f"imagegen status cluster.yaml --wait {PATIENCE}s")

    def wait_for_writes(self, count: int = 4) -> None:
        """Wait until the running writer has got more acknowledgements."""
        writer = Writer(max((self.folder / "lab").glob("writes-*")))
        wanted = len(writer.writes().acknowledged) + count
        eventually(lambda: len(writer.writes().acknowledged) >= wanted, "writes", seconds=PATIENCE)

    def count_lost(self, writer: Writer, snapshot: str = "") -> int:
        """Count the acknowledged writes that the cluster lacks, or else this snapshot file."""
        if snapshot:
            # A key is stored with its length before it, and the number of the next field after it.
            content = (self.folder / snapshot).read_bytes().decode("latin-1")
            keys = re.findall(rf"({PREFIX}\d+)\x10", content)
        else:
            keys = self.cluster.etcdctl("get", "--prefix", PREFIX, "--keys-only").split()
        acknowledged = {f"{PREFIX}{number}" for number in writer.writes().acknowledged}
        assert acknowledged
        return len(acknowledged - set(keys))

    def replace(self, command: str, name: str) -> str:
        """Run a command that waits for a member's new machine, and boot that meanwhile."""
        with self.start(command) as process:
            assert process.stdout
            output = ""
            while "\nwrote " not in output and (line := process.stdout.readline()):
                output += line
            try:
                assert "\nwrote " in output, output
                self.boot(name)
                output += process.communicate()[0]
            finally:
                process.kill()
        assert process.returncode == 0, output
        return output

    def boot(self, name: str) -> None:
        """Boot a new machine from a member's seed."""
        self.cluster.new_machine(name).boot()

    def rescue(self, command: str, *, status: int = 0) -> str:
        """Run `snapshot rescue` and the steps that it prints. Return the output of the script.

        These members do not have sshd, so this takes by hand the steps of --ssh.
        """
        command = command.removesuffix(" --ssh")
        *_, file, _, name = command.split()
        [script] = re.findall(r"^wrote (\S+);", self.run(command), re.MULTILINE)
        programs = Path(require_program(f"etcd-{self._etcd}")).resolve().parent
        shell = f'hostname {name}; PATH={programs}:$PATH TMPDIR=/var/lib sh "$0"'
        arguments = ("unshare", "--uts", "sh", "-c", shell, str(self.folder / script))
        done = self.cluster[name].run(*arguments, timeout=PATIENCE)
        assert done.returncode == status, done.stdout + done.stderr
        if status:
            return done.stdout + done.stderr
        [path] = re.findall(r"wrote /(\S+) with revision", done.stdout)
        shutil.move(self.cluster[name].folder / path, self.folder / file)
        return done.stdout

    def rescue_all(self, command: str) -> str:
        """Run a command for demo-1 with each member. Return the file that the page would choose."""
        outputs = {
            f"{machine.name}.db": self.rescue(command.replace("demo-1", machine.name))
            for machine in self.cluster.members
        }
        return max(outputs, key=lambda file: read_position(outputs[file]))

    def restore(self, file: str) -> None:
        """Follow "Restore a snapshot" from its second step."""
        [command] = list_commands("Restore a snapshot")
        self.run(command.replace("demo.db", file))
        self.boot_new_machines(file)

    def boot_new_machines(self, file: str) -> None:
        """Boot a new machine for each member of the last build, with this snapshot."""
        manifest = json.loads((self.folder / "out/demo/manifest.json").read_text())
        self.cluster.members = [
            self.cluster.new_machine(entry["name"]) for entry in manifest["members"]
        ]
        for machine in self.cluster.members:
            snapshot = machine.folder / guest.SNAPSHOT.lstrip("/")
            snapshot.parent.mkdir(parents=True)
            shutil.copy(self.folder / file, snapshot)
            (machine.folder / "var/lib/etcd").mkdir(mode=0o700)
        for machine, check in [
            (machine, machine.start_check()) for machine in self.cluster.members
        ]:
            assert check.wait(PATIENCE) == 0, machine.result
            machine.start()
        self.wait_until_healthy()

    def restore_backups(self) -> None:
        """Kill all members, and give each the data in the folder with its name."""
        for machine in self.cluster.members:
            machine.kill()
        for machine in self.cluster.members:
            shutil.rmtree(machine.folder / "var/lib/etcd")
            shutil.move(self.folder / machine.name, machine.folder / "var/lib/etcd")


@contextmanager
def open_recovery(etcd: str, folder: Path, spec: str = format_spec()) -> Iterator[Recovery]:
    """Form the cluster of the page's examples."""
    with formed(spec, etcd, folder) as cluster:
        yield Recovery(cluster, folder, etcd)


class WithOwnTemporaryFiles(Booted):
    OWN = (*Booted.OWN, "var/tmp")
