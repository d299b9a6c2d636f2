"""Break members in containers, and follow the first hint of `status --ssh`."""

import json
import re
from functools import partial

from tests.harness.virtual.container import INTERFACE, Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import BootError, TimedOutError, wait_for
from tests.harness.virtual.testbed import Testbed

from .drill import require


def wait_for_cause(cluster: ContainerCluster, kind: str) -> dict[str, str]:
    """Return the first finding, once it is of this kind."""
    findings = []

    def is_first() -> bool:
        findings[:] = json.loads(cluster.try_sh("imagegen status --ssh --json").stdout)["problems"]
        return bool(findings) and findings[0]["kind"] == kind

    try:
        wait_for(is_first, what=kind, timeout=90)
    except TimedOutError:
        raise BootError(f"the first finding is not {kind}: {findings}") from None
    require("old-store" not in str(findings), f"{findings}")
    return findings[0]


def run_hint(machine: Container, finding: dict[str, str]) -> None:
    """Run the commands of a hint that are for the member."""
    (command,) = re.findall(r"`(sudo .*?)`", finding["hint"])
    machine.sh(command)


def boot_with_files(cluster: ContainerCluster, name: str, files: dict[str, str]) -> Container:
    """Start a member from an image that has these files."""
    return cluster.boot(cluster.get_seed(name), files=files)


def fewer_modules(testbed: Testbed, **settings: object) -> str:
    """Boot an image whose cloud-init does not run a seed's commands."""
    with ContainerCluster(testbed, 1, **settings) as cluster:
        cluster.imagegen("build")
        modules = {"etc/cloud/cloud.cfg.d/99-few.cfg": "cloud_config_modules: [apt_configure]"}
        machine = boot_with_files(cluster, "demo-1", modules)
        cluster.wait_for_boots()
        run_hint(machine, finding := wait_for_cause(cluster, "never-started"))
        cluster.wait_until_healthy()
    return finding["what"]


def second_address(testbed: Testbed) -> str:
    """Boot images that give the NIC another address before the seed's."""
    with ContainerCluster(testbed, 3) as cluster:
        cluster.imagegen("build")
        for n in (1, 2, 3):
            nics = {INTERFACE: {"addresses": [f"10.240.0.20{n}/24"]}}
            config = json.dumps({"network": {"version": 2, "ethernets": nics}})
            boot_with_files(cluster, f"demo-{n}", {"etc/netplan/00-image.yaml": config})
        for machine in cluster.machines:
            machine.wait_for_success("command -v etcd")
        finding = wait_for_cause(cluster, "source-address")
        for machine in cluster.machines:
            machine.sh("rm /etc/netplan/00-image.yaml")
        cluster.reboot()
        cluster.wait_until_healthy()
    return finding["what"]


def scrubbed_and_replaced(testbed: Testbed) -> str:
    """Boot the emptied machine of a scrubbed member with the seed of its replacement."""
    with ContainerCluster(testbed, 3, after_boot="scrub") as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        machine = cluster.machines[2]
        machine.sh("systemctl stop etcd; rm -r /var/lib/etcd/member")
        cluster.imagegen("member replace cluster.yaml demo-3")
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        run_hint(machine, finding := wait_for_cause(cluster, "ignored-seed"))
        cluster.reboot_with(None, 2)
        cluster.imagegen("member replace cluster.yaml demo-3 --wait 3m")
        cluster.wait_until_healthy()
    return finding["what"]


def cloned_for_new_member(testbed: Testbed, **settings: object) -> str:
    """Boot a copy of a member's disk with the seed of an added member."""
    with ContainerCluster(testbed, 3, **settings) as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        member = {"name": "demo-4", "address": "10.240.0.14", "interface": INTERFACE}
        cluster.spec["members"].append(member)
        cluster.imagegen("member add cluster.yaml demo-4")
        clone = cluster.boot(cluster.get_seed("demo-4"), original=cluster.machines[2])
        clone.wait_for_success("true")
        run_hint(clone, finding := wait_for_cause(cluster, "foreign-data"))
        cluster.reboot_with(None, 3)
        cluster.imagegen("member add cluster.yaml demo-4 --wait 3m")
        cluster.wait_until_healthy()
    return finding["what"]


def rolled_back(testbed: Testbed) -> str:
    """Return a follower's data to an earlier state."""
    with ContainerCluster(testbed, 3) as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        machine = cluster.machines[2]
        cluster.etcdctl("put key old")
        machine.sh("systemctl stop etcd; cp -a /var/lib/etcd/member /old; systemctl start etcd")
        for number in range(5):
            cluster.etcdctl(f"put key {number}")
        machine.sh("systemctl stop etcd; rm -r /var/lib/etcd/member; mv /old /var/lib/etcd/member")
        cluster.reboot_with(None, 2)
        run_hint(machine, finding := wait_for_cause(cluster, "old-disk"))
        rescue, replacement = re.findall(r"`(imagegen .*?)`", finding["hint"])
        cluster.sh(f"{rescue} --ssh; {replacement}".replace("SPEC", "cluster.yaml"))
        run_hint(machine, wait_for_cause(cluster, "old-disk"))
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        cluster.imagegen("member replace cluster.yaml demo-3 --wait 3m")
        cluster.wait_until_healthy()
        require(cluster.etcdctl("get key --print-value-only") == "4", "a write is lost")
    return finding["what"]


CAUSES = {
    "fewer-modules": fewer_modules,
    "fewer-modules-plain": partial(fewer_modules, first_boot="plain"),
    "second-address": second_address,
    "scrubbed-replaced": scrubbed_and_replaced,
    "cloned": cloned_for_new_member,
    "cloned-plain": partial(cloned_for_new_member, first_boot="plain"),
    "rolled-back": rolled_back,
}
