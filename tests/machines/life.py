"""Run imagegen's day 2 commands on a cluster while a client writes.

Like the drills in :mod:`tests.machines.drill`, each needs a healthy cluster and leaves it healthy.
The commands run on the members' network, as on an operator's machine.
"""

import dataclasses
import json
import re

from tests.harness.virtual.cluster import FIRST_BOOT, LATER_BOOT, Member, VirtualCluster
from tests.harness.virtual.testbed import Testbed
from tests.machines.writes import check_nothing_lost, writing

from . import drill
from .drill import require


def status(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Check that `imagegen status` reports no problems and the right members."""
    report = json.loads(cluster.try_imagegen("status", "spec.yaml", "--json").stdout)
    require(report["healthy"], f"not healthy: {report['problems']}")
    ids = {member["name"]: member["status"]["member_id"] for member in report["members"]}
    require(ids == {m.name: m.member_id for m in cluster.members}, f"members: {ids}")
    return f"revision {report['highest']['now']['revision']}, {len(ids)} members"


def replaced(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Replace a member with a lost disk during writes, without losing an acknowledged write."""
    lost = cluster.members[-1]
    output = cluster.client.parent
    with writing(cluster, testbed.work / "replaced.log") as writer:
        lost.machine.power_off()
        lost.machine.reset_disks()
        before = len(writer.writes().acknowledged)
        cluster.wait(
            lambda: len(writer.writes().acknowledged) > before + 3, "writes go on", LATER_BOOT
        )
        plan = cluster.imagegen("member", "replace", "spec.yaml", lost.name, "--dry-run")
        require("remove" in plan, f"the plan: {plan}")
        cluster.imagegen("member", "replace", "spec.yaml", lost.name)
        lost.machine.power_on()
        lost.machine.wait_for_line(rf"{lost.state_line('starting')} .*is a learner", FIRST_BOOT)
        cluster.imagegen("member", "replace", "spec.yaml", lost.name, "--wait", "5m")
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


def authenticated(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Check status and replace a member while etcd's authentication is enabled."""
    for command in (
        *(("user", "add", user, "--no-password") for user in ("root", "client")),
        *(("user", "grant-role", user, "root") for user in ("root", "client")),
        ("auth", "enable"),
    ):
        done = cluster.etcdctl(*command)
        require(done.returncode == 0, f"{' '.join(command)}: {done.stderr}")
    status(cluster, testbed)
    saw = replaced(cluster, testbed)
    done = cluster.etcdctl("auth", "disable")
    require(done.returncode == 0, f"auth disable: {done.stderr}")
    return saw


def renewed(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Renew all certificates of members without a restart or a lost request."""
    before = _read_serials(cluster)
    started = [_read_start_time(member) for member in cluster.members]
    with writing(cluster, testbed.work / "renewed.log") as writer:
        cluster.imagegen("certs", "renew", "spec.yaml")
        cluster.run_scripts("renew")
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


def rotated(cluster: VirtualCluster, testbed: Testbed) -> str:
    """Replace the CA with a rolling restart that always keeps a quorum."""
    old = (cluster.client / "ca.pem").read_text()
    with writing(cluster, testbed.work / "rotated.log") as writer:
        for step in (1, 2, 3):
            output = cluster.imagegen("certs", "rotate-ca", "spec.yaml", *(["--next"] * (step > 1)))
            require(f"-> step {step} of 3" in output, output)
            order = re.findall(r"rotate-ca/([^/]+)/apply\.sh", output)
            # Clients first: the writer reads its files for each write.
            cluster.imagegen("build", "spec.yaml", "--force")
            cluster.run_scripts("rotate-ca", order=order)
        last_output = cluster.imagegen("certs", "rotate-ca", "spec.yaml", "--next")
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


def _read_serials(cluster: VirtualCluster) -> set[str]:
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
