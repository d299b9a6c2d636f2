"""Run `imagegen member` on clusters of real etcd."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import AbstractContextManager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

from imagegen.store.record import ClusterRecord

from .lab import Lab, Member, eventually, formed
from .versions import spec_for

pytestmark = pytest.mark.etcd


def cluster_of(names: str, etcd: str, folder: Path) -> AbstractContextManager[Lab]:
    """A cluster with members a, b, c, ...; its spec is cluster.yaml."""
    return formed(spec_of(names), etcd, folder)


def spec_of(names: str) -> str:
    members = [{"name": n, "address": f"192.0.2.{ord(n) - 86}"} for n in names]
    return yaml.safe_dump({"cluster": "life", "members": members})


def write_spec(folder: Path, names: str, etcd: str) -> None:
    (folder / "cluster.yaml").write_text(spec_for(etcd, spec_of(names)))


def member(lab: Lab, name: str) -> Member:
    return next(member for member in lab.members if member.name == name)


def command(lab: Lab, *arguments: str, refused: bool = False) -> str:
    """Run imagegen and return its output; it may fail only if this is expected."""
    done = lab.imagegen("member", *arguments)
    assert "Traceback" not in done.stderr, done.stderr
    if done.returncode != int(refused):
        logs = (f"{each.name}: ... {each.log[-3000:]}" for each in lab.members if each.started)
        raise AssertionError("\n".join((done.stdout + done.stderr, *logs)))
    return done.stderr if refused else done.stdout


def listed(lab: Lab) -> dict[str, int]:
    """Return the IDs of the cluster's members by name; an election may delay the answer."""
    urls = ",".join(member.client_url for member in lab.members if member.running)
    output = lab.etcdctl("member", "list", "-w", "json", ENDPOINTS=urls, COMMAND_TIMEOUT="30s")
    report = json.loads(output)
    return {entry.get("name", ""): entry["ID"] for entry in report["members"]}


def leader_of(lab: Lab) -> Member:
    """Return the name of the leader."""
    [status, *_] = json.loads(lab.etcdctl("endpoint", "status", "-w", "json"))
    return next(m for m in lab.members if m.member_id == status["Status"]["leader"])


def record(folder: Path) -> ClusterRecord:
    return ClusterRecord.from_json((folder / "pki/life/cluster.json").read_text())


def documents(folder: Path) -> dict[str, bytes]:
    """Return all documents by member and path."""
    base = folder / "out/life/members"
    files = (path for path in base.rglob("*") if path.is_file())
    return {str(path.relative_to(base)): path.read_bytes() for path in files}


def test_a_lost_member_is_replaced_under_load(etcd, tmp_path):
    """Replace a member during writes; the others' documents stay the same, also after a build.

    The new documents are for the same target.
    """
    with cluster_of("abc", etcd, tmp_path) as lab:
        build = ("build", "cluster.yaml", "--target", "proxmox")
        shutil.rmtree(tmp_path / "out/life")
        assert lab.imagegen(*build).returncode == 0
        before, ids = documents(tmp_path), listed(lab)
        with lab.written_to():
            member(lab, "c").kill()
            plan = command(lab, "replace", "cluster.yaml", "c", "--dry-run")
            assert f"remove member {ids['c']:x}: it is lost: " in plan
            assert documents(tmp_path) == before
            assert listed(lab) == ids

            output = command(lab, "replace", "cluster.yaml", "c")
            assert "Next:" in output
            new = lab.new_machine("c")
            assert new.settings["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
            new.boot()
            assert "promoted member" in command(lab, "replace", "cluster.yaml", "c", "--wait", "1m")
            lab.wait_until_healthy()

        after = documents(tmp_path)
        assert after.keys() == before.keys()
        changed = {path for path in before if after[path] != before[path]}
        assert {path.partition("/")[0] for path in changed} == {"c"}
        assert {"c/user-data", "c/proxmox/life.c.user.yaml"} < changed
        assert listed(lab) == {**ids, "c": new.member_id}
        assert record(tmp_path).joined_members["c"].promoted
        again = lab.imagegen(*build)
        assert again.returncode == 0, again.stderr
        assert "0 changed" in again.stdout or "up to date" in again.stdout
        assert "nothing to do" in command(lab, "replace", "cluster.yaml", "c")

        assert lab.imagegen("check", "out/life").returncode == 0

        # If the member loses its data again, it must not return under its new ID either.
        new.kill()
        wiped = lab.new_machine("c")
        check = wiped.start_check()
        assert check.wait(60) == 1
        assert wiped.result["state"] == "refused"
        assert "member replace SPEC c" in wiped.result["hint"]


def test_a_machine_without_power_counts_as_lost(etcd, tmp_path):
    """Treat a member without power as lost, although the others list it as active for minutes.

    The leader notices only when its outgoing messages pile up, and the other member much later. The
    same applies to a suspended etcd, whose machine still accepts connections.
    """
    with cluster_of("abc", etcd, tmp_path) as lab:
        with member(lab, "b").paused():
            output = command(lab, "replace", "cluster.yaml", "b", "--dry-run", refused=True)
            assert "may still be running" in output
        lab.wait_until_healthy()
        leader = leader_of(lab)
        lost = next(each for each in lab.members if each is not leader)
        lost.ip("link set eth0 down")
        replace = ("replace", "cluster.yaml", lost.name, "--dry-run")
        assert "it is lost: " in command(lab, *replace)
        for number in range(60):
            lab.etcdctl("put", f"/much/{number}", "x" * 100_000, ENDPOINTS=leader.client_url)
        time.sleep(10)  # twice the leader's send timeout
        assert "it is lost: " in command(lab, *replace)


#: Ends the command like SIGKILL, before or after the Nth call of one of these functions.
KILLED = """
import os, signal, sys
from imagegen.output import build
from imagegen.live import client
from imagegen.store import store
from imagegen.cli.entry import main
moment, name, *arguments = sys.argv[1:]
owners = {"write_artifacts": build, "record_event": store.Store}
owner = owners.get(name, client.MemberClient)
whole = getattr(owner, name)
def cut(*args, **kwargs):
    if moment == "after":
        whole(*args, **kwargs)
    os.kill(os.getpid(), signal.SIGKILL)
setattr(owner, name, cut)
sys.argv = ["imagegen", "member", *arguments]
main()
"""


def killed(lab: Lab, moment: str, call: str, *arguments: str) -> None:
    done = lab.imagegen(moment, call, *arguments, script=KILLED)
    assert done.returncode == -9, done.stdout + done.stderr


def test_killed_between_every_two_steps(etcd, tmp_path):
    """Continue an interrupted replacement with the same learner."""
    replace = ("replace", "cluster.yaml", "c")
    with cluster_of("abc", etcd, tmp_path) as lab, lab.written_to():
        member(lab, "c").close()  # off, because another machine will get its address
        lab.members.remove(member(lab, "c"))
        old = listed(lab)
        killed(lab, "before", "remove_member", *replace)
        assert listed(lab) == old
        killed(lab, "after", "remove_member", *replace)
        assert listed(lab).keys() == {"a", "b"}
        killed(lab, "before", "add_learner", *replace)
        killed(lab, "after", "add_learner", *replace)
        learner = listed(lab)[""]
        killed(lab, "before", "record_event", *replace)
        assert "c" not in record(tmp_path).joined_members
        killed(lab, "after", "record_event", *replace)
        assert record(tmp_path).joined_members["c"].member_id == learner
        killed(lab, "before", "write_artifacts", *replace)
        killed(lab, "after", "write_artifacts", *replace)
        new = lab.new_machine("c")
        assert new.member_id == learner
        new.boot()
        eventually(lambda: listed(lab).get("c") == learner, "c has started")
        killed(lab, "before", "promote_member", *replace)
        killed(lab, "after", "promote_member", *replace, "--wait", "1m")
        assert not record(tmp_path).joined_members["c"].promoted
        assert "nothing to do" in command(lab, *replace)
        assert record(tmp_path).joined_members["c"].promoted
        assert listed(lab) == {**old, "c": learner}
        lab.wait_until_healthy()


def test_a_missing_learner_is_not_promoted(etcd, tmp_path):
    """Do not promote a learner that is down; if its disk is lost too, replace it by its ID."""
    replace = ("replace", "cluster.yaml", "c")
    with cluster_of("abc", etcd, tmp_path) as lab, lab.written_to():
        member(lab, "c").close()  # off, because another machine will get its address
        lab.members.remove(member(lab, "c"))
        command(lab, *replace)
        new = lab.new_machine("c")
        new.boot()
        eventually(lambda: "c" in listed(lab), "c has started")
        new.kill()
        output = command(lab, *replace, refused=True)
        assert f"replace it: imagegen member replace SPEC c --id {new.member_id:x} " in output
        command(lab, *replace, "--id", f"{new.member_id:x}")
        again = lab.new_machine("c")
        assert again.member_id != new.member_id
        again.boot()
        # Repeating the command does not remove the new learner.
        command(lab, *replace, "--id", f"{new.member_id:x}", "--wait", "1m")
        assert listed(lab)["c"] == again.member_id
        lab.wait_until_healthy()


def test_the_leader_is_replaced_in_one_call(etcd, tmp_path):
    """Transfer the leadership, and then remove the old leader."""
    with cluster_of("abc", etcd, tmp_path) as lab, lab.written_to():
        leader = leader_of(lab)
        old = leader.member_id
        output = command(lab, "replace", "cluster.yaml", leader.name, "--id", f"{old:x}")
        assert (
            output.index("is now the leader")
            < output.index("removed member")
            < output.index("as learner")
        )
        lab.new_machine(leader.name).boot()
        command(lab, "replace", "cluster.yaml", leader.name, "--id", f"{old:x}", "--wait", "1m")
        lab.wait_until_healthy()
        assert old not in listed(lab).values()
        assert len(listed(lab)) == 3


ALARM = """
import sys
from pathlib import Path
from imagegen.live.client import Caller
from tests.live.writes import raise_alarm
base, url, number, alarm = sys.argv[1:]
caller = Caller(*(Path(base, name) for name in ("ca.pem", "client.pem", "client-key.pem")))
raise_alarm(caller, url, int(number), int(alarm))
"""


def test_under_alarms(etcd, tmp_path):
    """Replace members with a full or corrupt database despite their alarms."""
    spec = "cluster.yaml"
    with cluster_of("abc", etcd, tmp_path) as lab:
        for name, alarm in (("a", "1"), ("c", "2")):
            broken = member(lab, name)
            done = lab.imagegen(
                str(lab.client), broken.client_url, str(broken.member_id), alarm, script=ALARM
            )
            assert done.returncode == 0, done.stderr
        done = lab.imagegen("status", spec, "--json")
        facts = json.loads(done.stdout)
        assert facts["facts"]["quorum"]["known"] == "good"
        assert facts["facts"]["alarms"]["why"] in (
            "NOSPACE by a; CORRUPT by c",
            "CORRUPT by c; NOSPACE by a",
        )
        [corrupt] = (p for p in facts["problems"] if p["kind"] == "alarm-corrupt")
        assert corrupt["hint"].startswith("etcdctl alarm disarm ")  # their data is the same

        saved = lab.imagegen("snapshot", "save", spec, "saved.db")
        assert saved.returncode == 0, saved.stderr
        assert "CORRUPT by c" in saved.stderr
        assert member(lab, "c").client_url not in saved.stdout

        number = f"{member(lab, 'c').member_id:x}"
        output = command(lab, "replace", spec, "c", "--id", number)
        assert "alarms that do not prevent this change" in output
        lab.new_machine("c").boot()
        command(lab, "replace", spec, "c", "--id", number, "--wait", "1m")
        command(lab, "remove", spec, "a")
        assert listed(lab).keys() == {"b", "c"}
        lab.members.remove(member(lab, "a"))
        problems = json.loads(lab.imagegen("status", spec, "--json").stdout)["problems"]
        [disarm] = (p["hint"] for p in problems if p["kind"] == "alarm-corrupt")
        assert "CORRUPT" in lab.shell(f"cd {tmp_path}; {disarm}").stdout


def test_all_members_renamed(etcd, tmp_path):
    """Do not contact any member, and give the reason."""
    with cluster_of("abc", etcd, tmp_path) as lab:
        text = (tmp_path / "cluster.yaml").read_text()
        for name in "abc":
            text = text.replace(f"name: {name}\n", f"name: new-{name}\n")
        (tmp_path / "cluster.yaml").write_text(text)
        done = lab.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        assert done.returncode == 1
        assert "the store's member list" in done.stderr
        assert "a, b, c" in done.stderr


def test_a_foreign_machine_at_the_address(etcd, tmp_path):
    """Report in status and replacement that the foreign machine has to leave first."""
    with cluster_of("abc", etcd, tmp_path) as lab:
        third = member(lab, "c")
        third.kill()
        third.start(
            ETCD_DATA_DIR=f"{third.settings['ETCD_DATA_DIR']}/other",
            ETCD_INITIAL_CLUSTER=f"c={third.peer_url}",
            ETCD_INITIAL_CLUSTER_TOKEN="other",
        )
        status = ("status", "cluster.yaml", "--json")
        eventually(
            lambda: (
                json.loads(lab.imagegen(*status).stdout)["members"][2]["state"] == "other cluster"
            ),
            "the other cluster has formed",
        )
        output = command(lab, "replace", "cluster.yaml", "c", refused=True)
        assert third.client_url in output
        third.kill()
        assert "remove member" in command(lab, "replace", "cluster.yaml", "c", "--dry-run")


def test_unsafe_changes_are_refused(etcd, tmp_path):
    """Change nothing if the member answers, quorum is at risk, or an unknown machine would join."""
    with cluster_of("abc", etcd, tmp_path) as lab:
        ids = listed(lab)
        output = command(lab, "replace", "cluster.yaml", "c", refused=True)
        assert "answers, so it is not lost" in output
        assert f"--id {ids['c']:x}" in output
        output = command(lab, "remove", "cluster.yaml", "d", refused=True)
        assert "is not a member of the cluster" in output
        assert "nothing to add" in command(lab, "add", "cluster.yaml", "c", refused=True)

        foreign = ("member", "add", "x", "--learner", "--peer-urls=https://192.0.2.99:2380")
        eventually(lambda: lab.try_etcdctl(*foreign).returncode == 0, "the cluster takes changes")
        member(lab, "c").kill()
        output = command(lab, "replace", "cluster.yaml", "c", refused=True)
        assert "another change" in output
        [stranger] = set(listed(lab).values()) - set(ids.values())
        lab.etcdctl("member", "remove", f"{stranger:x}")
        assert listed(lab) == ids

        member(lab, "b").kill()
        output = command(lab, "replace", "cluster.yaml", "c", refused=True)
        assert "quorum" in output
        assert "imagegen snapshot save SPEC FILE --from a" in output
        assert record(tmp_path).observed == ()


def test_a_cluster_of_five_tolerates_one_more_failure(etcd, tmp_path):
    """Decide by the remaining members: three of four are enough, two of four are not."""
    with cluster_of("abcde", etcd, tmp_path) as lab:
        member(lab, "d").kill()
        output = command(lab, "remove", "cluster.yaml", "e", "--dry-run")
        assert "0 can fail" in output
        # e is one of the three running members. Without it only two of four would run, so it stays.
        member(lab, "c").kill()
        output = command(lab, "remove", "cluster.yaml", "e", refused=True)
        assert "3 of 4 members" in output
        # The lost member can be removed: three of four remain.
        assert "remove member" in command(lab, "replace", "cluster.yaml", "d", "--dry-run")


def test_grow_and_shrink(etcd, tmp_path):
    """Add a fourth member and remove the leader; the others' documents stay the same."""
    with cluster_of("abc", etcd, tmp_path) as lab, lab.written_to():
        before, ids = documents(tmp_path), listed(lab)
        write_spec(tmp_path, "abcde", etcd)  # e stays planned
        built = lab.imagegen("build", "cluster.yaml", "--force")
        assert built.returncode == 0, built.stderr
        assert "imagegen member add SPEC d" in built.stdout + built.stderr

        ahead = (datetime.now(UTC) + timedelta(hours=30)).isoformat()
        refusal = command(lab, "add", "cluster.yaml", "d", "--now", ahead, refused=True)
        assert "a, b, c: would reject new certificates as not valid yet" in refusal
        command(lab, "add", "cluster.yaml", "d")
        new = lab.new_machine("d")
        new.boot()
        command(lab, "add", "cluster.yaml", "d", "--wait", "1m")
        lab.wait_until_healthy()
        assert listed(lab) == {**ids, "d": new.member_id}
        after = documents(tmp_path)
        assert {path: after[path] for path in before} == before
        assert lab.imagegen("build", "cluster.yaml").returncode == 0
        assert "nothing to do" in command(lab, "add", "cluster.yaml", "d")

        [status, *_] = json.loads(lab.etcdctl("endpoint", "status", "-w", "json"))
        leader = next(
            name for name, number in listed(lab).items() if number == status["Status"]["leader"]
        )
        assert "transfer leadership" in command(lab, "remove", "cluster.yaml", leader, "--dry-run")
        killed(lab, "before", "record_event", "remove", "cluster.yaml", leader)
        assert leader in record(tmp_path).current_members
        command(lab, "remove", "cluster.yaml", leader)
        remaining = {
            name: number for name, number in {**ids, "d": new.member_id}.items() if name != leader
        }
        lab.members.remove(member(lab, leader))
        assert listed(lab) == remaining
        assert record(tmp_path).current_members.keys() == remaining.keys()
        write_spec(tmp_path, "".join(remaining), etcd)
        built = lab.imagegen("build", "cluster.yaml", "--force")
        assert built.returncode == 0, built.stderr
        assert "not a member of the cluster" in command(
            lab, "remove", "cluster.yaml", leader, refused=True
        )


@pytest.mark.parametrize(
    ("verb", "names", "running", "wanted"),
    [("add", "abcd", "8GiB", None), ("replace", "abc", "2GiB", "512KiB")],
)
def test_a_new_member_needs_the_quota_of_the_others(etcd, tmp_path, verb, names, running, wanted):
    """Refuse before any change; the setting in the hint is sufficient."""

    def set_quota(quota: str | None) -> None:
        setting = f"etcd: {{quota: {quota}}}\n" if quota else ""
        (tmp_path / "cluster.yaml").write_text(spec_for(etcd, spec_of(names) + setting))

    with formed(f"{spec_of('abc')}etcd: {{quota: {running}}}\n", etcd, tmp_path) as lab:
        for number in range(8):
            lab.etcdctl("put", f"large-{number}", "x" * 100_000)
        ids = listed(lab)
        if verb == "replace":
            member(lab, "c").kill()
        set_quota(wanted)
        refusal = command(lab, verb, "cluster.yaml", names[-1], refused=True)
        assert ("the database has" if wanted else "the other members have 8.0 GiB") in refusal
        assert listed(lab) == ids
        assert not record(tmp_path).joined_members
        set_quota(refusal.split("`etcd.quota: ")[1].partition("`")[0])
        command(lab, verb, "cluster.yaml", names[-1])
        lab.new_machine(names[-1]).boot()
        assert "promoted" in command(lab, verb, "cluster.yaml", names[-1], "--wait", "1m")
        lab.etcdctl("put", "still", "writable")
