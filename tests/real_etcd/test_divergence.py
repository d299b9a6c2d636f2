"""Change a value in one member's file, as a bad disk would, and follow the printed hints."""

import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.docs.pages import list_blocks, read_section
from tests.harness.namespaces.cluster import booted
from tests.harness.versions import NEWEST_3_5
from tests.harness.waiting import eventually
from tests.helpers.command import append
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.backups import BACKUP, SERVER, back_up, make_due, running
from tests.real_etcd.recovery import PATIENCE, Recovery
from tests.real_etcd.rollouts import Rollouts
from tests.real_etcd.specs import spec_of, spec_with

pytestmark = pytest.mark.etcd

GOOD, WRONG = "the-good-value", "the-evil-value"
AT_START = {"ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true"}
# Without the field's name, this would also match "stopped serving peer traffic".
SERVES_PEERS = '"msg":"serving peer traffic"'
RECIPE = read_section("monitoring-details", "Let etcd compare the data")
FOR_3_5, FOR_NEWER = (
    yaml.safe_load(text)["etcd"] for kind, text in list_blocks(RECIPE) if kind == "yaml"
)


def change_value(member) -> None:
    member.stop()
    database = member.folder / "var/lib/etcd/member/snap/db"
    content = database.read_bytes()
    assert GOOD.encode() in content
    database.write_bytes(content.replace(GOOD.encode(), WRONG.encode()))
    member.run("systemctl", "start", "--no-block", "etcd")


class Site(Rollouts):
    """A cluster with a known value, and an operator who types the commands in hints."""

    def __init__(self, cluster, folder: Path, etcd: str) -> None:
        super().__init__(cluster, folder)
        self.recovery = Recovery(cluster, folder, etcd)
        cluster.etcdctl("put", "key", GOOD)

    def change_spec(self, **sections: Any) -> None:
        self.spec.write_text(yaml.safe_dump(yaml.safe_load(self.spec.read_text()) | sections))

    def type(self, text: str, beginning: str, *, status: int | None = 0, **words: str) -> str:
        """Run the first command in a text that begins with these words."""
        [command, *_] = re.findall(rf"imagegen ({beginning}[^`(\n]*)", text)
        words["SPEC"] = "cluster.yaml"
        arguments = [words.get(word, word) for word in shlex.split(command) if word != "--ssh"]
        asks = beginning in ("apply", "upgrade", "snapshot restore")
        with self.ssh.start_imagegen(*arguments, cwd=self.folder, yes=asks) as process:
            output, _ = process.communicate(timeout=900)
        print(output)  # pytest shows it after a failure
        assert status in (None, process.returncode), output
        return output

    def replace(self, hint: str) -> None:
        """Replace the member in a hint. etcd may first need the replacement of another one."""
        [name, *_] = re.findall(r"member replace \S+ (?:--ssh )?(\w+)", hint)
        output = self.type(hint, "member replace", status=None)
        if "\nwrote " not in output:
            self.replace(output[output.rindex("hint: ") :])
            self.type(hint, "member replace")
        self.recovery.boot(name)
        self.cluster.imagegen("member", "replace", "cluster.yaml", name, "--wait", "5m")

    def disarm(self) -> None:
        hint = self.recovery.find_hint("alarm-corrupt", "alarm disarm")
        assert hint.startswith("etcdctl"), hint
        done = self.cluster.shell(f"cd {shlex.quote(str(self.folder))}; {hint}")
        assert done.returncode == 0, done.stderr

    def check_repaired(self) -> None:
        self.recovery.wait_until_healthy()
        self.cluster.etcdctl("put", "after", "repair")
        for member in self.cluster.members:
            assert GOOD in self.cluster.etcdctl("get", "key", ENDPOINTS=member.client_url)


@contextmanager
def open_site(folder: Path, version: str, count: int = 3, **sections: Any) -> Iterator[Site]:
    spec = yaml.safe_load(spec_with(real_archive(folder, version)[0])) | sections
    spec["members"] = yaml.safe_load(spec_of("abcde"[:count]))["members"]
    with booted(yaml.safe_dump(spec), version, folder, folder) as cluster:
        yield Site(cluster, folder, version)


def test_a_wrong_leader_beside_a_lost_member(tmp_path):
    with open_site(tmp_path, "3.5") as site:
        cluster = site.cluster
        change_value(cluster["b"])
        cluster.wait_until_healthy()
        if (leader := cluster.find_leader()).name != "b":
            member_id = cluster.manifest["members"][1]["member_id"]
            cluster.etcdctl("move-leader", member_id, ENDPOINTS=leader.client_url)
        cluster["c"].stop()
        cluster["c"].close()
        assert "member replace" not in site.recovery.find_hint("unreachable", "data-differs")
        refusal = cluster.imagegen("member", "replace", "cluster.yaml", "c", status=1)
        assert "data-differs" in list_kinds(refusal)
        hint = site.recovery.find_hint("data-differs")
        for name in "ab":
            site.type(hint, "snapshot save", FILE=f"{name}.db", NAME=name)
        site.replace(site.type(hint, "snapshot restore", FILE="a.db", status=1))
        site.check_repaired()


@pytest.mark.parametrize("version", ["3.5", "3.7"])
def test_a_restore_without_two_of_five(tmp_path, version):
    with open_site(tmp_path, version, 5) as site:
        site.cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        lost = site.cluster.members[3:]
        for machine in lost:
            machine.stop()
            machine.close()
        site.type("imagegen snapshot restore SPEC saved.db", "snapshot restore", status=1)
        while any(machine in site.cluster.members for machine in lost):
            site.replace(site.recovery.find_hint("unfinished-run", "member replace"))
        site.check_repaired()


def shorten_periods(section: dict[str, Any]) -> dict[str, Any]:
    prefix = "ETCD_EXPERIMENTAL" if section is FOR_3_5 else "ETCD"
    assert section["auto_compaction"]
    settings = section["settings"] | {f"{prefix}_COMPACT_HASH_CHECK_TIME": "1s"}
    return {"auto_compaction": "5s", "settings": settings}


def write_until_alarm(cluster) -> None:
    def has_alarm() -> bool:
        cluster.try_etcdctl("put", "load", "x")
        return "CORRUPT" in cluster.try_etcdctl("alarm", "list").stdout

    eventually(has_alarm, "the alarm", seconds=PATIENCE)


@pytest.mark.parametrize(
    ("version", "section"), [("3.5", FOR_3_5), ("3.7", FOR_NEWER)], ids=["3.5", "3.7"]
)
def test_the_recipe_raises_the_alarm_and_the_hints_repair_it(tmp_path, version, section):
    with open_site(tmp_path, version) as site:
        site.type(RECIPE, "status")
        site.change_spec(etcd=shorten_periods(section))
        site.type(RECIPE, "apply")
        change_value(site.cluster["b"])
        write_until_alarm(site.cluster)
        site.cluster.imagegen("snapshot", "save", "cluster.yaml", "good.db", "--from", "a")
        hint = site.recovery.find_hint("data-differs", "member replace")
        site.type(hint, "snapshot save", FILE="wrong.db")
        site.cluster["b"].stop()
        site.replace(hint)
        site.disarm()
        site.check_repaired()

        site.ssh.start_server(site.cluster["b"])
        output = site.type("imagegen snapshot restore SPEC good.db", "snapshot restore")
        assert "restored-alarm" in list_kinds(output)
        site.disarm()
        site.check_repaired()


def test_a_good_member_that_the_check_at_start_stops(tmp_path):
    with open_site(tmp_path, "3.5") as site:
        cluster, settings = site.cluster, {"ETCD_SNAPSHOT_COUNT": "5"}
        site.change_spec(etcd={"settings": settings | AT_START})
        site.run("apply", "cluster.yaml", "--member", "c")
        for number in range(10):  # the check needs a raft snapshot
            cluster.etcdctl("put", "load", str(number))
        change_value(cluster["b"])
        cluster.wait_until_healthy()
        cluster["c"].run("systemctl", "restart", "etcd")
        output = site.type("imagegen status SPEC", "status", status=1)
        assert "member replace" not in output
        [stop] = re.findall("`sudo (.*?)`", output)
        cluster["c"].run(*stop.split())
        site.type(output, "snapshot rescue", FILE="c.db")
        site.change_spec(etcd={"settings": settings})
        site.type(output, "apply")
        assert "member replace SPEC b" in site.recovery.find_hint("data-differs")


def test_a_majority_that_the_check_at_start_stops(tmp_path):
    section = {"settings": {"ETCD_SNAPSHOT_COUNT": "5"} | AT_START}
    with open_site(tmp_path, "3.5", etcd=section) as site:
        cluster = site.cluster
        for number in range(10):
            cluster.etcdctl("put", "load", str(number))
        for name in "ac":
            cluster[name].stop()
        starts = cluster["b"].log.count(SERVES_PEERS)
        change_value(cluster["b"])
        eventually(lambda: cluster["b"].log.count(SERVES_PEERS) > starts, "b answers its peers")
        for name in "ac":
            cluster[name].run("systemctl", "start", "etcd")
        output = site.type("imagegen status SPEC", "status", status=1)
        [(command, name)] = {*re.findall(r"`sudo ([^`]*)` on (\w+),", output)}
        cluster[name].run(*command.split())
        site.replace(site.recovery.find_hint("unreachable", "member replace SPEC b"))
        site.check_repaired()


def test_an_upgrade_by_the_messages_keeps_both_checks(tmp_path):
    section = {"settings": FOR_3_5["settings"] | AT_START}
    with open_site(tmp_path, NEWEST_3_5, 1, etcd=section) as site:
        site.change_spec(
            install=yaml.safe_load(spec_with(real_archive(tmp_path, "3.7")[0]))["install"]
        )
        upgrade = f"imagegen upgrade SPEC --via {real_archive(tmp_path, '3.6')[0].name}"
        [(name, value)] = {
            *re.findall(r"(ETCD_FEATURE_GATES)=(\S+)", site.type(upgrade, "upgrade", status=1))
        }
        site.change_spec(etcd={"settings": {name: value}})
        site.type(site.type(upgrade, "upgrade"), "apply")
        process = "/proc/$(systemctl show --value -p MainPID etcd)"
        variables = site.cluster["a"].run("sh", "-c", f"cat {process}/environ").stdout
        assert "CompactHashCheck=true,InitialCorruptCheck=true" in variables


def test_backups_of_a_large_database_during_the_alarm(tmp_path):
    with running(BACKUP.replace("REPOSITORY", SERVER), tmp_path) as cluster:
        cluster.etcdctl("put", "key", GOOD)
        assert back_up(cluster.members[0])["reason"] == ""  # this creates the repository
        fill = "for n in $(seq 70); do yes | head -c 1000000 | etcdctl put large$n; done"
        assert cluster.shell(f"set -a; . ./etcdctl.env; {fill}").returncode == 0
        for member in cluster.members:
            append(member.folder / "etc/default/etcd", "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=5s\n")
            member.run("systemctl", "restart", "etcd")
            make_due(member)
        cluster.wait_until_healthy()
        good = cluster.find_leader()
        wrong, slow = (member for member in cluster.members if member is not good)
        change_value(wrong)
        write_until_alarm(cluster)
        assert back_up(wrong)["reason"] == "data"

        with ThreadPoolExecutor() as pool:
            slow.run("pkill", "-STOP", "--exact", "etcd")
            backup = pool.submit(back_up, good)
            has_waited = ("pgrep", "--older", "8", "--full", "endpoint hashk[v]")
            eventually(lambda: not good.run(*has_waited).returncode, "a hash takes 8 s")
            slow.run("pkill", "-CONT", "--exact", "etcd")
            assert backup.result()["reason"] == ""
