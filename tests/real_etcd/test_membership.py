"""Run `imagegen member` on clusters of real etcd."""

import json
import shutil
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from imagegen.store.record import ClusterRecord
from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.real_etcd.clusters import cluster_of
from tests.real_etcd.specs import spec_of, write_spec

pytestmark = pytest.mark.etcd


def command(cluster: NamespaceCluster, *arguments: str, refused: bool = False) -> str:
    """Run imagegen and return its output; it may fail only if this is expected."""
    done = cluster.try_imagegen("member", *arguments)
    assert "Traceback" not in done.stderr, done.stderr
    if done.returncode != int(refused):
        logs = (f"{each.name}: ... {each.log[-3000:]}" for each in cluster.members if each.started)
        raise AssertionError("\n".join((done.stdout + done.stderr, *logs)))
    return done.stderr if refused else done.stdout


def listed(cluster: NamespaceCluster) -> dict[str, int]:
    """Return the IDs of the cluster's members by name; an election may delay the answer."""
    urls = ",".join(member.client_url for member in cluster.members if member.running)
    output = cluster.etcdctl("member", "list", "-w", "json", ENDPOINTS=urls, COMMAND_TIMEOUT="30s")
    report = json.loads(output)
    return {entry.get("name", ""): entry["ID"] for entry in report["members"]}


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
    with cluster_of("abc", etcd, tmp_path) as cluster:
        build = ("build", "cluster.yaml", "--target", "proxmox")
        shutil.rmtree(tmp_path / "out/life")
        assert cluster.try_imagegen(*build).returncode == 0
        before, ids = documents(tmp_path), listed(cluster)
        with cluster.written_to():
            cluster["c"].kill()
            plan = command(cluster, "replace", "cluster.yaml", "c", "--dry-run")
            assert f"{ids['c']:x}" in plan
            assert documents(tmp_path) == before
            assert listed(cluster) == ids

            command(cluster, "replace", "cluster.yaml", "c")
            new = cluster.new_machine("c")
            assert new.settings["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
            new.boot()
            command(cluster, "replace", "cluster.yaml", "c", "--wait", "1m")
            cluster.wait_until_healthy()

        after = documents(tmp_path)
        assert after.keys() == before.keys()
        changed = {path for path in before if after[path] != before[path]}
        assert {path.partition("/")[0] for path in changed} == {"c"}
        assert {"c/user-data", "c/proxmox/life.c.user.yaml"} < changed
        assert listed(cluster) == {**ids, "c": new.member_id}
        assert record(tmp_path).joined_members["c"].promoted
        again = cluster.try_imagegen(*build)
        assert again.returncode == 0, again.stderr
        command(cluster, "replace", "cluster.yaml", "c")
        assert documents(tmp_path) == after
        assert listed(cluster)["c"] == new.member_id

        assert cluster.try_imagegen("check", "out/life").returncode == 0

        # If the member loses its data again, it must not return under its new ID either.
        new.kill()
        wiped = cluster.new_machine("c")
        check = wiped.start_check()
        assert check.wait(60) == 1
        assert wiped.result["state"] == "refused"
        assert "member replace SPEC c" in wiped.result["hint"]


def test_a_machine_without_power_counts_as_lost(etcd, tmp_path):
    """Treat a member without power as lost, although the others list it as active for minutes.

    The leader notices only when its outgoing messages pile up, and the other member much later. The
    same applies to a suspended etcd, whose machine still accepts connections.
    """
    with cluster_of("abc", etcd, tmp_path) as cluster:
        with cluster["b"].paused():
            output = command(cluster, "replace", "cluster.yaml", "b", "--dry-run", refused=True)
            assert "not-lost" in list_kinds(output)
        cluster.wait_until_healthy()
        leader = cluster.find_leader()
        lost = next(each for each in cluster.members if each is not leader)
        lost.ip("link set eth0 down")
        replace = ("replace", "cluster.yaml", lost.name, "--dry-run")
        command(cluster, *replace)
        for number in range(60):
            cluster.etcdctl("put", f"/much/{number}", "x" * 100_000, ENDPOINTS=leader.client_url)
        time.sleep(10)  # twice the leader's send timeout
        command(cluster, *replace)


#: Ends the command like SIGKILL, before or after the Nth call of one of these functions.
KILLED = """
import os, signal, sys
from imagegen.session import session
from imagegen.client import client
from imagegen.store import store
from imagegen.cli.entry import main
moment, name, *arguments = sys.argv[1:]
owners = {"write_artifacts": session, "record_event": store.Store}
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


def killed(cluster: NamespaceCluster, moment: str, call: str, *arguments: str) -> None:
    done = cluster.try_imagegen(moment, call, *arguments, script=KILLED)
    assert done.returncode == -9, done.stdout + done.stderr


def test_killed_between_every_two_steps(etcd, tmp_path):
    """Continue an interrupted replacement with the same learner."""
    replace = ("replace", "cluster.yaml", "c")
    with cluster_of("abc", etcd, tmp_path) as cluster, cluster.written_to():
        old = listed(cluster)  # a request during an election can be lost
        cluster["c"].close()  # off, because another machine will get its address
        cluster.members.remove(cluster["c"])
        killed(cluster, "before", "remove_member", *replace)
        assert listed(cluster) == old
        killed(cluster, "after", "remove_member", *replace)
        assert listed(cluster).keys() == {"a", "b"}
        killed(cluster, "before", "add_learner", *replace)
        killed(cluster, "after", "add_learner", *replace)
        learner = listed(cluster)[""]
        killed(cluster, "before", "record_event", *replace)
        assert "c" not in record(tmp_path).joined_members
        killed(cluster, "after", "record_event", *replace)
        assert record(tmp_path).joined_members["c"].member_id == learner
        killed(cluster, "before", "write_artifacts", *replace)
        killed(cluster, "after", "write_artifacts", *replace)
        new = cluster.new_machine("c")
        assert new.member_id == learner
        new.boot()
        eventually(lambda: listed(cluster).get("c") == learner, "c has started")
        killed(cluster, "before", "promote_member", *replace)
        killed(cluster, "after", "promote_member", *replace, "--wait", "1m")
        assert not record(tmp_path).joined_members["c"].promoted
        command(cluster, *replace)
        assert record(tmp_path).joined_members["c"].promoted
        assert listed(cluster) == {**old, "c": learner}
        cluster.wait_until_healthy()


def test_a_missing_learner_is_not_promoted(etcd, tmp_path):
    """Do not promote a learner that is down; if its disk is lost too, replace it by its ID."""
    replace = ("replace", "cluster.yaml", "c")
    with cluster_of("abc", etcd, tmp_path) as cluster, cluster.written_to():
        cluster["c"].close()  # off, because another machine will get its address
        cluster.members.remove(cluster["c"])
        command(cluster, *replace)
        new = cluster.new_machine("c")
        new.boot()
        eventually(lambda: "c" in listed(cluster), "c has started")
        new.kill()
        output = command(cluster, *replace, refused=True)
        assert f"imagegen member replace cluster.yaml c --id {new.member_id:x} " in output
        command(cluster, *replace, "--id", f"{new.member_id:x}")
        again = cluster.new_machine("c")
        assert again.member_id != new.member_id
        again.boot()
        # Repeating the command does not remove the new learner.
        command(cluster, *replace, "--id", f"{new.member_id:x}", "--wait", "1m")
        assert listed(cluster)["c"] == again.member_id
        cluster.wait_until_healthy()


def test_the_leader_is_replaced_in_one_call(etcd, tmp_path):
    """Transfer the leadership, and then remove the old leader."""
    with cluster_of("abc", etcd, tmp_path) as cluster, cluster.written_to():
        leader = cluster.find_leader()
        old = leader.member_id
        output = command(cluster, "replace", "cluster.yaml", leader.name, "--id", f"{old:x}")
        assert (
            output.index("is now the leader")
            < output.index("removed member")
            < output.index("as learner")
        )
        cluster.new_machine(leader.name).boot()
        command(cluster, "replace", "cluster.yaml", leader.name, "--id", f"{old:x}", "--wait", "1m")
        cluster.wait_until_healthy()
        assert old not in listed(cluster).values()
        assert len(listed(cluster)) == 3


ALARM = """
import sys
from pathlib import Path
from imagegen.client.client import Caller
from tests.health.writes import raise_alarm
base, url, number, alarm = sys.argv[1:]
caller = Caller(*(Path(base, name) for name in ("ca.pem", "client.pem", "client-key.pem")))
raise_alarm(caller, url, int(number), int(alarm))
"""


def test_under_alarms(etcd, tmp_path):
    """Replace members with a full or corrupt database despite their alarms."""
    spec = "cluster.yaml"
    with cluster_of("abc", etcd, tmp_path) as cluster:
        for name, alarm in (("a", "1"), ("c", "2")):
            broken = cluster[name]
            done = cluster.try_imagegen(
                str(cluster.client), broken.client_url, str(broken.member_id), alarm, script=ALARM
            )
            assert done.returncode == 0, done.stderr
        done = cluster.try_imagegen("status", spec, "--json")
        facts = json.loads(done.stdout)
        assert facts["facts"]["quorum"]["known"] == "good"
        assert {"alarm-nospace", "alarm-corrupt"} <= {p["kind"] for p in facts["problems"]}
        [corrupt] = (p for p in facts["problems"] if p["kind"] == "alarm-corrupt")
        assert corrupt["hint"].startswith(
            not_prose("etcdctl alarm disarm ")
        )  # their data is the same

        saved = cluster.try_imagegen("snapshot", "save", spec, "saved.db")
        assert saved.returncode == 0, saved.stderr
        assert "CORRUPT" in saved.stderr
        assert cluster["c"].client_url not in saved.stdout

        number = f"{cluster['c'].member_id:x}"
        command(cluster, "replace", spec, "c", "--id", number)
        cluster.new_machine("c").boot()
        command(cluster, "replace", spec, "c", "--id", number, "--wait", "1m")
        command(cluster, "remove", spec, "a")
        assert listed(cluster).keys() == {"b", "c"}
        cluster.members.remove(cluster["a"])
        problems = json.loads(cluster.try_imagegen("status", spec, "--json").stdout)["problems"]
        [disarm] = (p["hint"] for p in problems if p["kind"] == "alarm-corrupt")
        assert "CORRUPT" in cluster.shell(f"cd {tmp_path}; {disarm}").stdout


def test_all_members_renamed(etcd, tmp_path):
    """Do not contact any member, and give the reason."""
    with cluster_of("abc", etcd, tmp_path) as cluster:
        text = (tmp_path / "cluster.yaml").read_text()
        for name in "abc":
            text = text.replace(f"name: {name}\n", f"name: new-{name}\n")
        (tmp_path / "cluster.yaml").write_text(text)
        done = cluster.try_imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        assert done.returncode == 1
        assert "members-differ" in list_kinds(done.stderr)
        assert "a, b, c" in done.stderr


def test_a_foreign_machine_at_the_address(etcd, tmp_path):
    """Report in status and replacement that the foreign machine has to leave first."""
    with cluster_of("abc", etcd, tmp_path) as cluster:
        third = cluster["c"]
        third.kill()
        third.start(
            ETCD_DATA_DIR=f"{third.settings['ETCD_DATA_DIR']}/other",
            ETCD_INITIAL_CLUSTER=f"c={third.peer_url}",
            ETCD_INITIAL_CLUSTER_TOKEN="other",
        )
        status = ("status", "cluster.yaml", "--json")
        eventually(
            lambda: (
                json.loads(cluster.try_imagegen(*status).stdout)["members"][2]["state"]
                == "other cluster"
            ),
            "the other cluster has formed",
        )
        output = command(cluster, "replace", "cluster.yaml", "c", refused=True)
        assert third.client_url in output
        third.kill()
        command(cluster, "replace", "cluster.yaml", "c", "--dry-run")


def test_unsafe_changes_are_refused(etcd, tmp_path):
    """Change nothing if the member answers, quorum is at risk, or an unknown machine would join."""
    with cluster_of("abc", etcd, tmp_path) as cluster:
        ids = listed(cluster)
        output = command(cluster, "replace", "cluster.yaml", "c", refused=True)
        assert "not-lost" in list_kinds(output)
        assert f"--id {ids['c']:x}" in output
        output = command(cluster, "remove", "cluster.yaml", "d", refused=True)
        assert "not-a-member" in list_kinds(output)
        assert "already-a-member" in list_kinds(
            command(cluster, "add", "cluster.yaml", "c", refused=True)
        )

        foreign = ("member", "add", "x", "--learner", "--peer-urls=https://192.0.2.99:2380")
        eventually(
            lambda: cluster.try_etcdctl(*foreign).returncode == 0, "the cluster takes changes"
        )
        cluster["c"].kill()
        output = command(cluster, "replace", "cluster.yaml", "c", refused=True)
        assert "change-in-progress" in list_kinds(output)
        [stranger] = set(listed(cluster).values()) - set(ids.values())
        cluster.etcdctl("member", "remove", f"{stranger:x}")
        assert listed(cluster) == ids

        cluster["b"].kill()
        output = command(cluster, "replace", "cluster.yaml", "c", refused=True)
        assert "quorum" in output
        assert "imagegen snapshot save cluster.yaml FILE --from a" in output
        assert record(tmp_path).observed == ()


def test_a_cluster_of_five_tolerates_one_more_failure(etcd, tmp_path):
    """Decide by the remaining members: three of four are enough, two of four are not."""
    with cluster_of("abcde", etcd, tmp_path) as cluster:
        cluster["d"].kill()
        command(cluster, "remove", "cluster.yaml", "e", "--dry-run")
        # e is one of the three running members. Without it only two of four would run, so it stays.
        cluster["c"].kill()
        output = command(cluster, "remove", "cluster.yaml", "e", refused=True)
        assert "3 of 4 members" in output
        # The lost member can be removed: three of four remain.
        command(cluster, "replace", "cluster.yaml", "d", "--dry-run")


def test_grow_and_shrink(etcd, tmp_path):
    """Add a fourth member and remove the leader; the others' documents stay the same."""
    with cluster_of("abc", etcd, tmp_path) as cluster, cluster.written_to():
        before, ids = documents(tmp_path), listed(cluster)
        write_spec(tmp_path, "abcde", etcd)  # e stays planned
        built = cluster.try_imagegen("build", "cluster.yaml", "--force")
        assert built.returncode == 0, built.stderr
        assert "imagegen member add cluster.yaml d" in built.stdout + built.stderr

        ahead = (datetime.now(UTC) + timedelta(hours=30)).isoformat()
        refusal = command(cluster, "add", "cluster.yaml", "d", "--now", ahead, refused=True)
        assert "clock" in list_kinds(refusal)
        command(cluster, "add", "cluster.yaml", "d")
        new = cluster.new_machine("d")
        new.boot()
        command(cluster, "add", "cluster.yaml", "d", "--wait", "1m")
        cluster.wait_until_healthy()
        assert listed(cluster) == {**ids, "d": new.member_id}
        after = documents(tmp_path)
        assert {path: after[path] for path in before} == before
        assert cluster.try_imagegen("build", "cluster.yaml").returncode == 0
        command(cluster, "add", "cluster.yaml", "d")

        [status, *_] = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))
        leader = next(
            name for name, number in listed(cluster).items() if number == status["Status"]["leader"]
        )
        assert "transfer leadership" in command(
            cluster, "remove", "cluster.yaml", leader, "--dry-run"
        )
        killed(cluster, "before", "record_event", "remove", "cluster.yaml", leader)
        assert leader in record(tmp_path).current_members
        command(cluster, "remove", "cluster.yaml", leader)
        remaining = {
            name: number for name, number in {**ids, "d": new.member_id}.items() if name != leader
        }
        cluster.members.remove(cluster[leader])
        assert listed(cluster) == remaining
        assert record(tmp_path).current_members.keys() == remaining.keys()
        write_spec(tmp_path, "".join(remaining), etcd)
        built = cluster.try_imagegen("build", "cluster.yaml", "--force")
        assert built.returncode == 0, built.stderr
        assert "not-a-member" in list_kinds(
            command(cluster, "remove", "cluster.yaml", leader, refused=True)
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

    with formed(f"{spec_of('abc')}etcd: {{quota: {running}}}\n", etcd, tmp_path) as cluster:
        for number in range(8):
            cluster.etcdctl("put", f"large-{number}", "x" * 100_000)
        ids = listed(cluster)
        if verb == "replace":
            cluster["c"].kill()
        set_quota(wanted)
        refusal = command(cluster, verb, "cluster.yaml", names[-1], refused=True)
        assert "quota-too-small" in list_kinds(refusal)
        assert listed(cluster) == ids
        assert not record(tmp_path).joined_members
        set_quota(refusal.split("`etcd.quota: ")[1].partition("`")[0])
        command(cluster, verb, "cluster.yaml", names[-1])
        cluster.new_machine(names[-1]).boot()
        command(cluster, verb, "cluster.yaml", names[-1], "--wait", "1m")
        cluster.etcdctl("put", "still", "writable")
