"""Situations in which machines, data or the list of members are not as they should be."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from imagegen.etcd.quota import DEFAULT_QUOTA
from tests.health.hints.operator import Operator

MEMBERS = {name: f"192.0.2.{11 + number}" for number, name in enumerate("abcde")}


def format_spec(names: str, more: str = "", **changes: str) -> str:
    """Return a spec with these members; ``changes`` has new addresses by name."""
    members = (f"  - {{name: {n}, address: {changes.get(n, MEMBERS.get(n))}}}\n" for n in names)
    return f"cluster: life\n{more}members:\n{''.join(members)}"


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


def lose_beside_wrong_leader(operator: Operator, name: str) -> None:
    change_data(operator, a=1)
    lose(operator, name)
    operator.cluster.power_off(name)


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
    #: Kinds of findings that `status` must report, because no other test follows their hints.
    kinds: str = ""


MOVED = {name: f"192.0.2.2{number}" for number, name in enumerate("abc", 1)}
RENAMED = format_spec("abc").replace("name: c", "name: x")
NEW_QUOTA = format_spec("abc", "etcd: {quota: 4GiB}\n")
EXPIRED, EXPIRED_CA = 1100, 3700

INCIDENTS = {
    "planned": Situation("abc", format_spec("abcde")),
    "planned-and-lost": Situation("abc", format_spec("abcd"), lambda o: lose(o, "c")),
    "lost": Situation("abc", happen=lambda o: lose(o, "b"), kinds="unreachable"),
    "stopped": Situation("abc", happen=lambda o: o.etcd.stop("b")),
    "two-of-five-lost": Situation("abcde", format_spec("abcde"), lambda o: lose(o, "b", "c")),
    "one-survivor": Situation("abc", happen=lambda o: lose(o, "a", "b"), kinds="quorum-unknown"),
    "rebooted-survivor": Situation("abc", happen=reboot_survivor),
    "rebooted-survivor-and-empty-disks": Situation("abc", happen=wipe_two_and_reboot),
    "two-survivors": Situation("abcde", format_spec("abcde"), leave_two_survivors),
    "newer-backup": Situation("abc", happen=partial(restore_older_backups, is_running=True)),
    "newer-backup-down": Situation("abc", happen=partial(restore_older_backups, is_running=False)),
    "wiped-learner": Situation("abc", format_spec("abcd"), partial(wipe_learner, answers=True)),
    "lost-learner": Situation("abc", format_spec("abcd"), partial(wipe_learner, answers=False)),
    "lost-during-addition": Situation("abc", format_spec("abcd"), lose_during_addition),
    "renamed-cluster": Situation("abc", format_spec("abc").replace("life", "other")),
    "all-moved-without-quorum": Situation(
        "abc", format_spec("abc", **MOVED), disconnect_all, kinds="no-quorum not-listed"
    ),
    "all-moved": Situation("abc", format_spec("abc", **MOVED)),
    "moved": Situation("abc", format_spec("abc", b=MOVED["b"])),
    "moved-and-stopped": Situation("abc", format_spec("abc", b=MOVED["b"]), lambda o: lose(o, "b")),
    "renamed": Situation("abc", RENAMED, kinds="name"),
    "renamed-and-lost": Situation("abc", RENAMED, lambda o: lose(o, "c")),
    "left-the-spec": Situation("abc", format_spec("ab")),
    "left-the-spec-and-lost": Situation(
        "abc", format_spec("ab"), lambda o: lose(o, "c"), kinds="not-in-spec"
    ),
    "removed-by-hand": Situation("abc", happen=lambda o: remove_by_hand(o, "b")),
    "learner-by-hand": Situation(
        "abc", format_spec("abcd"), lambda o: add_by_hand(o, "d"), kinds="not-started learner"
    ),
    "stranger": Situation("abc", happen=lambda o: add_by_hand(o, "d")),
    "voter-without-machine": Situation(
        "a", format_spec("ab"), lambda o: add_by_hand(o, "b", votes=True)
    ),
    "new-setting": Situation("abc", NEW_QUOTA),
    "half-upgraded": Situation("abc", happen=mix_versions),
    "full": Situation("abc", happen=fill_database, kinds="alarm-nospace database"),
    "full-and-new-quota": Situation("abc", NEW_QUOTA, fill_database),
    "corrupt": Situation(
        "abc", happen=lambda o: change_data(o, "b", b=1), kinds="alarm-corrupt data-differs"
    ),
    "corrupt-leader": Situation("abc", happen=lambda o: change_data(o, "b", a=1)),
    "corrupt-unknown": Situation("abc", happen=lambda o: change_data(o, "", b=1)),
    "corrupt-before": Situation("abc", happen=lambda o: change_data(o, "b")),
    "different-data": Situation("abc", happen=lambda o: change_data(o, c=1)),
    "all-different": Situation("abc", happen=lambda o: change_data(o, b=1, c=2)),
    "wrong-leader-and-lost": Situation("abc", happen=lambda o: lose_beside_wrong_leader(o, "c")),
    "wrong-leader-of-five-and-lost": Situation(
        "abcde", format_spec("abcde"), lambda o: lose_beside_wrong_leader(o, "e")
    ),
    "split": Situation("abc", happen=split, kinds="split"),
    "foreign": Situation("abc", happen=start_other_cluster, kinds="foreign-cluster"),
    "lost-data": Situation("abc", happen=lose_data, kinds="data-lost"),
    "expired": Situation("abc", age=EXPIRED),
    "expired-and-restarted": Situation("abc", happen=restart_all, age=EXPIRED),
    "expired-members": Situation("abc", happen=lambda o: renew(o, "client"), age=EXPIRED),
    "expired-member": Situation("abc", happen=lambda o: renew(o, "a", "c", "client"), age=EXPIRED),
    "expired-client": Situation(
        "abc", happen=lambda o: renew(o, "a", "b", "c"), age=EXPIRED, kinds="client-certificate"
    ),
    "expired-ca": Situation("abc", age=EXPIRED_CA),
    "expired-ca-and-restarted": Situation("abc", happen=restart_all, age=EXPIRED_CA),
}
