"""Run imagegen's day 2 commands on a cluster while a client writes.

Like the drills in :mod:`tests.machines.drill`, each needs a healthy cluster and leaves it healthy.
The commands run on the members' network, as on an operator's machine.
"""

import dataclasses
import json
import re
import subprocess
import sys
from collections.abc import Callable

from . import drill
from .cluster import FIRST_BOOT, LATER_BOOT, Cluster, Member
from .drill import require
from .host import BootError
from .site import Site, example
from .writer import check_nothing_lost, writing


def imagegen(cluster: Cluster, site: Site, *argv: str, folder: str = "") -> str:
    """Run imagegen on the LAN in the cluster's build folder, and return its output."""
    work = site.work / folder if folder else cluster.client.parents[2]
    command = (sys.executable, "-m", "imagegen", *argv)
    done: subprocess.CompletedProcess[str] = cluster.network.client(
        "sh", "-c", 'cd "$0" && exec "$@"', str(work), *command, timeout=900
    )
    if done.returncode:
        raise BootError(f"imagegen {' '.join(argv)}: exit {done.returncode}\n{done.stderr}")
    return done.stdout


def status(cluster: Cluster, site: Site) -> str:
    """Check that `imagegen status` reports no problems and the right members."""
    report = json.loads(imagegen(cluster, site, "status", "spec.yaml", "--json"))
    require(report["healthy"], f"not healthy: {report['problems']}")
    ids = {member["name"]: member["status"]["member_id"] for member in report["members"]}
    require(ids == {m.name: m.member_id for m in cluster.members}, f"members: {ids}")
    return f"revision {report['highest']['now']['revision']}, {len(ids)} members"


def replaced(cluster: Cluster, site: Site) -> str:
    """Replace a member with a lost disk during writes, without losing an acknowledged write."""
    lost = cluster.members[-1]
    output = cluster.client.parent
    with writing(cluster, site.work / "replaced.log") as writer:
        lost.machine.power_off()
        lost.machine.reset_disks()
        before = len(writer.writes().acknowledged)
        cluster.wait(
            lambda: len(writer.writes().acknowledged) > before + 3, "writes go on", LATER_BOOT
        )
        plan = imagegen(cluster, site, "member", "replace", "spec.yaml", lost.name, "--dry-run")
        require("remove" in plan, f"the plan: {plan}")
        imagegen(cluster, site, "member", "replace", "spec.yaml", lost.name)
        lost.machine.power_on()
        lost.machine.wait_for_line(rf"{lost.state_line('starting')} .*is a learner", FIRST_BOOT)
        imagegen(cluster, site, "member", "replace", "spec.yaml", lost.name, "--wait", "5m")
        cluster.wait_for_state("healthy", [lost])
        cluster.pause(5)
    writes = writer.writes()
    manifest = json.loads((output / "manifest.json").read_text())
    # The cluster now lists this member under another ID.
    [entry] = [e for e in manifest["members"] if e["name"] == lost.name]
    require(entry["member_id"] != lost.member_id, "it came back under its old ID")
    cluster.members[-1] = dataclasses.replace(lost, member_id=entry["member_id"])
    drill.check_membership(cluster)
    drill.check_first_boot(cluster.members[-1])
    check_nothing_lost(cluster, writes)
    return str(writes)


def authenticated(cluster: Cluster, site: Site) -> str:
    """Check status and replace a member while etcd's authentication is enabled."""
    for command in (
        *(("user", "add", user, "--no-password") for user in ("root", "client")),
        *(("user", "grant-role", user, "root") for user in ("root", "client")),
        ("auth", "enable"),
    ):
        done = cluster.etcdctl(*command)
        require(done.returncode == 0, f"{' '.join(command)}: {done.stderr}")
    status(cluster, site)
    saw = replaced(cluster, site)
    done = cluster.etcdctl("auth", "disable")
    require(done.returncode == 0, f"auth disable: {done.stderr}")
    return saw


def renewed(cluster: Cluster, site: Site) -> str:
    """Renew all certificates of members without a restart or a lost request."""
    before = _read_serials(cluster)
    started = [_read_start_time(member) for member in cluster.members]
    with writing(cluster, site.work / "renewed.log") as writer:
        imagegen(cluster, site, "certs", "renew", "spec.yaml")
        apply_all(cluster, "renew")
        cluster.pause(5)
    writes = writer.writes()
    after = _read_serials(cluster)
    require(not before & after, f"still served: {before & after}")
    require(
        started == [_read_start_time(member) for member in cluster.members], "etcd was restarted"
    )
    require(not writes.failed, f"{writes}")
    check_nothing_lost(cluster, writes)
    drill.check_membership(cluster)
    return str(writes)


def rotated(cluster: Cluster, site: Site) -> str:
    """Replace the CA with a rolling restart that always keeps a quorum."""
    old = (cluster.client / "ca.pem").read_text()
    with writing(cluster, site.work / "rotated.log") as writer:
        for step in (1, 2, 3):
            output = imagegen(
                cluster, site, "certs", "rotate-ca", "spec.yaml", *(["--next"] * (step > 1))
            )
            require(f"-> step {step} of 3" in output, output)
            order = re.findall(r"rotate-ca/([^/]+)/apply\.sh", output)
            # Clients first: the writer reads its files for each write.
            imagegen(cluster, site, "build", "spec.yaml", "--force")
            apply_all(cluster, "rotate-ca", order)
        last_output = imagegen(cluster, site, "certs", "rotate-ca", "spec.yaml", "--next")
        require("->" not in last_output, last_output)
        cluster.pause(5)
    writes = writer.writes()
    new = (cluster.client / "ca.pem").read_text()
    require(new.count("BEGIN CERTIFICATE") == 1, "callers still trust two CAs")
    require(new != old, "it is the old CA")
    drill.check_membership(cluster)
    check_nothing_lost(cluster, writes)
    require(not writes.failed, f"{writes}")
    return str(writes)


def apply_all(cluster: Cluster, kind: str, order: list[str] | None = None) -> None:
    """Run each member's script on it, in the order of the command's output."""
    members = {member.name: member for member in cluster.members}
    for name in order or members:
        member = members[name]
        script = (cluster.client.parent / kind / name / "apply.sh").read_text()
        member.machine.agent.write("/root/apply.sh", script)
        done = member.machine.agent.run("/bin/sh", "/root/apply.sh", timeout=LATER_BOOT)
        output = done.stdout + done.stderr
        if done.returncode:
            output += member.sh("journalctl --boot --unit etcd --lines 20 --no-pager --output cat")
        require(done.returncode == 0 and ": done" in output, f"{name}: {output}")


def _read_serials(cluster: Cluster) -> set[str]:
    """Return the serial numbers of the certificates that members use on both ports."""
    serials = set()
    for member in cluster.members:
        client = member.client_url.removeprefix("https://")
        for port in (client, client.replace(":2379", ":2380")):
            result = cluster.network.client(
                "sh", "-c", 'openssl s_client -connect "$0" </dev/null 2>/dev/null '
                "| openssl x509 -noout -serial", port,
            )  # fmt: skip
            require(result.stdout.startswith("serial="), f"{port}: {result.stderr}")
            serials.add(result.stdout.strip())
    return serials


def _read_start_time(member: Member) -> str:
    return member.sh("systemctl show --value -p ExecMainStartTimestampMonotonic etcd.service")


def restored(site: Site) -> str:
    """Restore a cluster's snapshot in a new cluster on new machines."""
    spec = example(3)
    with site.cluster(site.build("restored", spec)) as cluster:
        drill.form(cluster, seed=0, stagger=0)
        for number in range(20):
            drill.put(cluster, f"kept {number}")
        old = cluster.cluster_id
        imagegen(cluster, site, "snapshot", "save", "spec.yaml", "before.db", folder="restored")
        drill.put(cluster, "after the snapshot")
    spec["token"] = "a-new-one"
    output = site.build("restored", spec, "--new-cluster", "--from-snapshot", "before.db")
    with site.cluster(output) as cluster:
        require(cluster.cluster_id != old, "the new cluster has the old one's ID")
        for member in cluster.members:
            member.machine.extra = output / "snapshot.iso"
        cluster.power_on(seed=0, stagger=0)
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        for member in cluster.members:
            drill.wait_for_copy(cluster, member, "kept 19")
        drill.check_reads(cluster, "a new life")
    return f"cluster {old} lives on as {cluster.cluster_id}"


LIFE: dict[str, Callable[[Cluster, Site], str]] = {
    "status": status,
    "replaced": replaced,
    "authenticated": authenticated,
    "renewed": renewed,
    "rotated": rotated,
}
