"""Follow the hints that commands print, on simulated clusters in many states.

Each hint must lead to a healthy cluster within five commands, not counting those that save data.
No hint may remove a healthy member, or lose a write that a readable disk has.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from pathlib import Path
from typing import Any

import pytest

from imagegen.etcd.quota import DEFAULT_QUOTA
from tests.conftest import ROOT
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import Server, Simulated

MAX_COMMANDS = 7
#: What docs/recovery.md says to do with the saved data of a survivor.
ONE_SURVIVOR = (
    " Stop etcd on all members: imagegen build SPEC --from-snapshot FILE --new-cluster --force"
)
MEMBERS = {name: f"192.0.2.{11 + number}" for number, name in enumerate("abcde")}
#: What a hint can ask for: a command, or to stop etcd on some members.
STEP = re.compile(
    r"(imagegen) ((?:member|build|snapshot|status|certs|apply|upgrade|reclaim)\b[^`(;,:\n]*)"
    r"|(etcdctl) (\w[^`(;,\n]*)"
    r"|(\b[Ss]top|Free)(?: its)? (?:etcd|the address)( on (?:all|the old) members)?"
)
#: What follows is an alternative, or explains the step before it.
ALTERNATIVE = re.compile(r"(?:To undo it|To continue without|Otherwise|Until)\b")
PROCEDURE = re.compile(r'"([^"]+)" in `imagegen docs recovery`')


def format_spec(names: str, more: str = "", **changes: str) -> str:
    """Return a spec with these members; ``changes`` has new addresses by name."""
    members = (f"  - {{name: {n}, address: {changes.get(n, MEMBERS.get(n))}}}\n" for n in names)
    return f"cluster: life\n{more}members:\n{''.join(members)}"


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
        before = [server for server in self.etcd.voting if server not in self.etcd.different]
        done = self.cluster.try_imagegen(*command.split())
        succeeded, output = not done.returncode, done.stdout + done.stderr
        if succeeded and with_scripts and " rescue " not in command:
            succeeded, failure = self.run_scripts(output)
            output += failure
        self.log.append(output)
        for server in before:
            assert self.etcd.state.lists(server.member_id), f"removed {server.name}: {self}"
        if "--new-cluster" in command and succeeded:
            self.start_new_cluster()
            self.etcd.put(count_revisions(self.saved.get(newest, ())))
            self.cluster.install_seeds()
        if match := re.search(r"^wrote .*/members/(\w+) ", output, re.MULTILINE):
            for rescue in re.findall(r"hint: If the disk is .* `imagegen (.*)`", output):
                assert self.save(fill_in(rescue))[0], self
            self.boot(match[1])
        return succeeded, output

    def run_scripts(self, output: str) -> tuple[bool, str]:
        """Run the scripts that a command names. Return whether all succeeded, and the failure."""
        for kind, name in dict.fromkeys(re.findall(r"out/life/([\w-]+)/(\w+)/apply\.sh", output)):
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

    def follow(self, hint: str) -> None:
        """Follow a hint, and those that come after it, until the cluster is healthy."""
        writes = self.list_writes()
        revision = max(disk.revision for disk in self.disks)
        self.recover(hint)
        lost_writes = writes - self.list_writes()
        assert not lost_writes, f"{len(lost_writes)} of {len(writes)} writes are lost: {self}"
        assert self.etcd.state.revision >= revision, f"continues with older data: {self}"

    def recover(self, hint: str) -> None:
        commands = 0
        tried: set[str] = set()
        while commands < MAX_COMMANDS and hint not in tried:
            tried.add(hint)
            if procedure := PROCEDURE.search(hint):
                assert f"## {procedure[1]}\n" in (ROOT / "docs/recovery.md").read_text()
                if procedure[1] == "One survivor":
                    hint = hint[hint.index("save ") :] + ONE_SURVIVOR
            succeeded, output, count = self.do(hint)
            commands += count
            if count and succeeded:
                tried.clear()  # what was refused before may work now
            if succeeded or "apply.sh" in output:
                succeeded, output = self.run("status cluster.yaml")
            if succeeded:
                succeeded, output = self.run("build cluster.yaml --force")
            if succeeded:
                return
            hints = find_hints(output)
            hint = next((hint for hint in hints if hint not in tried), hints[-1])
        raise AssertionError(f"too many commands, or in a circle: {self}")

    def do(self, hint: str) -> tuple[bool, str, int]:
        """Do what a hint says until a command fails.

        Return whether all succeeded, the output of the last one, and their number.
        """
        commands = 0
        if restores_spec(hint):
            self.log.append("(restores the spec)")
            self.spec.write_text(self.original)
        elif steps := find_steps(hint):
            for step in steps:
                succeeded, output, count = self.take(step, hint)
                commands += count
                if not succeeded:
                    return False, output, commands
        else:
            self.log.append("(starts the members that are down)")
            for server in self.etcd.servers:
                if server.name not in self.lost:
                    self.etcd.start(server.name)
            self.etcd.pass_time(30)
        return True, "", commands

    def take(self, step: re.Match[str], hint: str) -> tuple[bool, str, int]:
        """Take a step; return whether it succeeded, its output, and the number of commands."""
        if step[1]:
            command = fill_in(step[2])
            if command.startswith("snapshot"):
                return *self.save(command), 0
            succeeded, output = self.run(command)
            if "run the same command again" in output:
                return *self.run(command), 2
            return succeeded, output, 1
        if step[3]:
            self.run_etcdctl(re.split(r"\.( |$)", step[4])[0].split())
            return True, "", 1
        self.log.append(f"({step[0]})")
        named = re.findall(r"(?:--from|replace SPEC) (\w+)", hint)
        for server in self.etcd.servers:
            if step[6] or server.name in named or (step[5] == "Free" and server.foreign):
                self.etcd.stop(server.name)
        self.etcd.pass_time(30)
        return True, "", 0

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
    hints = re.findall(r"^\s*hint: (.+(?:\n  imagegen .+)?)", output, re.MULTILINE)
    return list(dict.fromkeys(hints))


def restores_spec(hint: str) -> bool:
    wordings = r"(?i)(restore|add) .+ (in|to) the spec|change the (names in the )?spec back"
    return bool(re.search(wordings, hint.partition("imagegen ")[0]))


def find_steps(hint: str) -> list[re.Match[str]]:
    """Return the steps of a hint up to the first alternative."""
    return list(STEP.finditer(ALTERNATIVE.split(hint)[0]))


def fill_in(command: str) -> str:
    """Return the complete command without the words that follow it in a sentence."""
    command = re.split(r"\.( |$)| (?:to|for|and|or|then) ", command)[0].strip()
    return command.replace("SPEC", "cluster.yaml")


def count_revisions(writes: Iterable[object]) -> int:
    """Count the writes that belong to the common history of the members."""
    return sum(isinstance(write, int) for write in writes)


# --- states ---------------------------------------------------------------------------


def lose(operator: Operator, *names: str) -> None:
    for name in names:
        operator.etcd.stop(name)
        operator.lost.add(name)
    operator.etcd.pass_time(30)


def add_by_hand(operator: Operator, name: str, *, votes: bool = False) -> None:
    """Add a member as `etcdctl member add` does, without a machine."""
    etcd = operator.etcd
    etcd.add(etcd.servers[0], (f"https://{MEMBERS[name]}:2380",))
    if votes:
        members = (replace(m, is_learner=False) for m in etcd.state.members)
        etcd.state = replace(etcd.state, members=tuple(members))
        for server in etcd.servers:
            server.state = etcd.state
    etcd.settle()


def remove_by_hand(operator: Operator, name: str) -> None:
    server = operator.etcd.server(name)
    operator.etcd.remove(operator.etcd.servers[0], server.member_id)
    operator.lost.add(name)
    operator.etcd.pass_time(30)


def fill_database(operator: Operator) -> None:
    operator.etcd.db_size = DEFAULT_QUOTA
    operator.etcd.raise_alarm(operator.etcd.server("b").member_id, "NOSPACE")


def change_data(operator: Operator, alarm: str | None = None, **missing: int) -> None:
    """Let members lack writes; ``alarm`` names the member for which etcd raises an alarm."""
    for name, count in missing.items():
        operator.etcd.server(name).missing = count
        add_own_writes(operator, name)
    if alarm is not None:
        member_id = operator.etcd.server(alarm).member_id if alarm else 0
        operator.etcd.raise_alarm(member_id, "CORRUPT")


def add_own_writes(operator: Operator, name: str) -> None:
    operator.etcd.server(name).own_writes = frozenset(f"{name} {n}" for n in range(20))


def restore_older_backups(operator: Operator, *, is_running: bool) -> None:
    """Restore a and b from older backups than c, which therefore cannot join them."""
    add_own_writes(operator, "c")
    server = operator.etcd.server("c")
    server.is_stuck, server.running = True, is_running
    operator.etcd.pass_time(30)


def reboot_survivor(operator: Operator) -> None:
    lose(operator, "a", "b")
    operator.etcd.server("c").is_waiting = True


def leave_two_survivors(operator: Operator) -> None:
    """Of five members, d answers with older data. Only e has the newest, and does not answer."""
    etcd = operator.etcd
    etcd.stop("d")
    etcd.put(20)
    lose(operator, "a", "b", "c")
    etcd.start("d")
    etcd.server("e").is_waiting = True


def wipe(operator: Operator, name: str, *, answers: bool = True) -> None:
    """Create a member's machine again from its seed. It refuses to start."""
    lose(operator, name)
    operator.etcd.server(name).refusal = "its data directory is empty" if answers else ""


def wipe_two_and_reboot(operator: Operator) -> None:
    reboot_survivor(operator)
    for name in "ab":
        wipe(operator, name)


def wipe_learner(operator: Operator, *, answers: bool) -> None:
    assert operator.run("member add cluster.yaml d")[0], operator
    wipe(operator, "d", answers=answers)


def lose_during_addition(operator: Operator) -> None:
    add_by_hand(operator, "d")
    lose(operator, "c")


def disconnect_all(operator: Operator) -> None:
    """Give the machines new addresses, from which the others do not accept them."""
    for server in operator.etcd.servers:
        server.connected = False
    operator.etcd.pass_time(30)


def start_other_cluster(operator: Operator) -> None:
    add_own_writes(operator, "c")
    operator.etcd.server("c").foreign = 1


def split(operator: Operator) -> None:
    add_own_writes(operator, "c")
    operator.etcd.server("c").force_new_cluster(operator.etcd.state)
    operator.etcd.pass_time(30)


def lose_data(operator: Operator) -> None:
    """Restore all disks to an older state."""
    assert operator.save("snapshot save cluster.yaml FILE")[0]
    etcd = operator.etcd
    etcd.state = replace(etcd.state, revision=2, index=12)
    for server in etcd.servers:
        server.state = etcd.state


def renew(operator: Operator, *names: str) -> None:
    """Renew the certificates of these members and clients; those of the others have expired."""
    options = (f"--{'member' if name in MEMBERS else 'client'} {name}" for name in names)
    assert operator.run(f"certs renew cluster.yaml {' '.join(options)}")[0], operator


def restart_all(operator: Operator) -> None:
    for server in operator.etcd.servers:
        operator.cluster[server.name].restart()


def mix_versions(operator: Operator) -> None:
    operator.etcd.version = "3.4"
    for name in "bc":
        operator.etcd.server(name).version = "3.4.44"
        operator.cluster.install_seeds(name)


@dataclass(frozen=True)
class Situation:
    """The members at first, the spec now, and what has happened."""

    members: str
    spec: str = format_spec("abc")
    happen: Callable[[Operator], object] = lambda _: None
    #: Days since the first build.
    age: int = 0


MOVED = {name: f"192.0.2.2{number}" for number, name in enumerate("abc", 1)}
RENAMED = format_spec("abc").replace("name: c", "name: x")
NEW_QUOTA = format_spec("abc", "etcd: {quota: 4GiB}\n")
EXPIRED, EXPIRED_CA = 1100, 3700

SITUATIONS = {
    "planned": Situation("abc", format_spec("abcde")),
    "planned-and-lost": Situation("abc", format_spec("abcd"), lambda o: lose(o, "c")),
    "lost": Situation("abc", happen=lambda o: lose(o, "b")),
    "stopped": Situation("abc", happen=lambda o: o.etcd.stop("b")),
    "two-of-five-lost": Situation("abcde", format_spec("abcde"), lambda o: lose(o, "b", "c")),
    "one-survivor": Situation("abc", happen=lambda o: lose(o, "a", "b")),
    "rebooted-survivor": Situation("abc", happen=reboot_survivor),
    "rebooted-survivor-and-empty-disks": Situation("abc", happen=wipe_two_and_reboot),
    "two-survivors": Situation("abcde", format_spec("abcde"), leave_two_survivors),
    "newer-backup": Situation("abc", happen=partial(restore_older_backups, is_running=True)),
    "newer-backup-down": Situation("abc", happen=partial(restore_older_backups, is_running=False)),
    "wiped-learner": Situation("abc", format_spec("abcd"), partial(wipe_learner, answers=True)),
    "lost-learner": Situation("abc", format_spec("abcd"), partial(wipe_learner, answers=False)),
    "lost-during-addition": Situation("abc", format_spec("abcd"), lose_during_addition),
    "renamed-cluster": Situation("abc", format_spec("abc").replace("life", "other")),
    "all-moved-without-quorum": Situation("abc", format_spec("abc", **MOVED), disconnect_all),
    "all-moved": Situation("abc", format_spec("abc", **MOVED)),
    "moved": Situation("abc", format_spec("abc", b=MOVED["b"])),
    "moved-and-stopped": Situation("abc", format_spec("abc", b=MOVED["b"]), lambda o: lose(o, "b")),
    "renamed": Situation("abc", RENAMED),
    "renamed-and-lost": Situation("abc", RENAMED, lambda o: lose(o, "c")),
    "left-the-spec": Situation("abc", format_spec("ab")),
    "left-the-spec-and-lost": Situation("abc", format_spec("ab"), lambda o: lose(o, "c")),
    "removed-by-hand": Situation("abc", happen=lambda o: remove_by_hand(o, "b")),
    "learner-by-hand": Situation("abc", format_spec("abcd"), lambda o: add_by_hand(o, "d")),
    "stranger": Situation("abc", happen=lambda o: add_by_hand(o, "d")),
    "voter-without-machine": Situation(
        "a", format_spec("ab"), lambda o: add_by_hand(o, "b", votes=True)
    ),
    "new-setting": Situation("abc", NEW_QUOTA),
    "half-upgraded": Situation("abc", happen=mix_versions),
    "full": Situation("abc", happen=fill_database),
    "full-and-new-quota": Situation("abc", NEW_QUOTA, fill_database),
    "corrupt": Situation("abc", happen=lambda o: change_data(o, "b", b=1)),
    "corrupt-leader": Situation("abc", happen=lambda o: change_data(o, "b", a=1)),
    "corrupt-unknown": Situation("abc", happen=lambda o: change_data(o, "", b=1)),
    "corrupt-before": Situation("abc", happen=lambda o: change_data(o, "b")),
    "different-data": Situation("abc", happen=lambda o: change_data(o, c=1)),
    "all-different": Situation("abc", happen=lambda o: change_data(o, b=1, c=2)),
    "split": Situation("abc", happen=split),
    "foreign": Situation("abc", happen=start_other_cluster),
    "lost-data": Situation("abc", happen=lose_data),
    "expired": Situation("abc", age=EXPIRED),
    "expired-and-restarted": Situation("abc", happen=restart_all, age=EXPIRED),
    "expired-members": Situation("abc", happen=lambda o: renew(o, "client"), age=EXPIRED),
    "expired-member": Situation("abc", happen=lambda o: renew(o, "a", "c", "client"), age=EXPIRED),
    "expired-client": Situation("abc", happen=lambda o: renew(o, "a", "b", "c"), age=EXPIRED),
    "expired-ca": Situation("abc", age=EXPIRED_CA),
    "expired-ca-and-restarted": Situation("abc", happen=restart_all, age=EXPIRED_CA),
}


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., SimulatedCluster]:
    """Return a function that forms a cluster of these members once, some days ago."""

    @cache
    def build(names: str, age: int = 0) -> SimulatedCluster:
        now = datetime.now(UTC) - timedelta(days=age)
        return SimulatedCluster(tmp_path_factory.mktemp(names), format_spec(names), now=now)

    return build


@pytest.mark.slow
@pytest.mark.parametrize("name", SITUATIONS)
def test_every_hint_works(built, name: str, tmp_path: Path) -> None:
    situation = SITUATIONS[name]
    cluster = built(situation.members, situation.age).copy_to(tmp_path / "start")
    operator = Operator(cluster, format_spec(situation.members))
    operator.etcd.put(100)
    operator.run("status cluster.yaml")  # so that the store knows that it has run
    cluster.install_seeds()
    operator.spec.write_text(situation.spec)
    situation.happen(operator)
    first = operator.copy_to(tmp_path / "first")
    text = situation.spec
    member = next(iter(re.findall(r"name: ([x-z])", text)), text.split("name: ")[-1][0])
    #: By what they ask for, because several commands print the same.
    hints: dict[Any, str] = {}
    for command in (
        "status cluster.yaml",
        "build cluster.yaml",
        f"member add cluster.yaml {member} --dry-run",
        f"member replace cluster.yaml {member} --dry-run",
        "snapshot save cluster.yaml first.db",
        "certs renew cluster.yaml",
        "apply cluster.yaml",
        "upgrade cluster.yaml",
    ):
        for hint in find_hints(first.run(command, with_scripts=False)[1]):
            steps = tuple(step[0] for step in find_steps(hint))
            hints[steps, restores_spec(hint), PROCEDURE.search(hint) is None] = hint
    for number, hint in enumerate(hints.values()):
        follower = operator.copy_to(tmp_path / str(number))
        follower.log.append(f"({name}) {hint}")
        follower.follow(hint)


def test_an_address_corrected_before_the_first_boot(built, tmp_path: Path) -> None:
    """The first command in the first hint is complete, and works."""
    operator = Operator(built("abc").copy_to(tmp_path), format_spec("abc"))
    operator.etcd.servers.clear()  # no machine has booted
    operator.spec.write_text(format_spec("ab", a="192.0.2.21"))
    refused, output = operator.run("build cluster.yaml")
    assert not refused
    [hint] = [hint for hint in find_hints(output) if "--new-cluster" in hint]
    assert operator.run(fill_in(find_steps(hint)[0][2]))[0], operator
