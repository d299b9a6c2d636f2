"""Break members in containers, and follow the first hint of `status --ssh`."""

import json
import re
from functools import partial

from imagegen.documents import guest
from tests.harness.virtual.container import DATA_DISK, INTERFACE, Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .hints import check_repaired, follow_cause, type_hint, wait_for_cause
from .later_seeds import build_next_generation, start_cluster
from .selection import CLOUD_TRIXIE, Scenarios


def _follow_first_hint(cluster: ContainerCluster, kind: str) -> dict[str, str]:
    finding = wait_for_cause(cluster, kind)
    type_hint(cluster, finding["where"], finding["hint"])
    return finding


def boot_with_files(cluster: ContainerCluster, name: str, files: dict[str, str]) -> Container:
    """Start a member from an image that has these files."""
    return cluster.boot(cluster.get_seed(name), files=files)


def fewer_modules(testbed: Testbed, **settings: object) -> str:
    """Boot an image whose cloud-init does not run a seed's commands."""
    with ContainerCluster(testbed, 1, **settings) as cluster:
        cluster.imagegen("build")
        modules = {"etc/cloud/cloud.cfg.d/99-few.cfg": "cloud_config_modules: [apt_configure]"}
        boot_with_files(cluster, "demo-1", modules)
        cluster.wait_for_boots()
        finding = _follow_first_hint(cluster, "never-started")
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
        finding = _follow_first_hint(cluster, "ignored-seed")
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
        finding = _follow_first_hint(cluster, "foreign-data")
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
        finding = _follow_first_hint(cluster, "old-disk")
        rescue, replacement = re.findall(r"`(imagegen .*?)`", finding["hint"])
        cluster.sh(f"{rescue} --ssh; {replacement}".replace("SPEC", "cluster.yaml"))
        _follow_first_hint(cluster, "old-disk")
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        cluster.imagegen("member replace cluster.yaml demo-3 --wait 3m")
        cluster.wait_until_healthy()
        require(cluster.etcdctl("get key --print-value-only") == "4", "a write is lost")
    return finding["what"]


def edited_directory(testbed: Testbed) -> str:
    """Change the data directory in the spec, then on all members, and reboot them together."""
    with ContainerCluster(testbed, 3) as cluster:
        start_cluster(cluster)
        cluster.spec["data_disk"] = {"device": DATA_DISK}
        check_repaired(cluster)
        require("on the member" not in cluster.imagegen("diff --ssh").lower(), "it advises an edit")
        edit = "sudo sed -i '/^ETCD_DATA_DIR=/s,$,/data,' /etc/default/etcd"
        cluster.type_on("demo-1", edit)
        follow_cause(cluster, "unsafe-setting", "demo-1")
        check_repaired(cluster)
        for machine in cluster.machines:
            cluster.type_on(machine.name, edit)
        cluster.reboot()
        for machine in cluster.machines:
            machine.wait_for_text("ETCD_DATA_DIR is not")
            machine.sh("test ! -e /var/lib/etcd/data")
        for machine in cluster.machines:
            finding = follow_cause(cluster, "unsafe-setting", machine.name)
        check_repaired(cluster)
    return finding["what"]


def restored_plain(testbed: Testbed) -> str:
    """Restore plain members over SSH, apply a guarded spec, and take their data out of sight."""
    settings = {"first_boot": "plain", "token": "first", "pki": {"layout": "lab"}}
    with ContainerCluster(testbed, 3, **settings) as cluster:
        start_cluster(cluster)
        cluster.imagegen("snapshot save cluster.yaml saved.db")
        cluster.spec["token"] = "second"
        cluster.imagegen("snapshot restore cluster.yaml saved.db --ssh --yes")
        cluster.sh("imagegen build --force; imagegen diff --ssh --exit-code")
        check_repaired(cluster)

        cluster.spec["first_boot"] = "guarded"
        cluster.imagegen("apply --ssh --yes")
        hide = "sudo systemctl stop etcd; sudo mv /var/lib/etcd/member /var/lib/hidden"
        for machine in cluster.machines:
            cluster.type_on(machine.name, f"{hide}; sudo systemctl start --no-block etcd")
            machine.wait_for_text("used to contain data")
            cluster.type_on(machine.name, "sudo mv -T /var/lib/hidden /var/lib/etcd/member")
        for machine in cluster.machines:
            follow_cause(cluster, "unreachable", machine.name)
        check_repaired(cluster)

        require("`generation`" in cluster.imagegen("diff --ssh"), "the conversion is not named")
        build_next_generation(cluster)
        cluster.reboot(with_new_seeds=True)
        check_repaired(cluster)
        # A plain spec has files for Prometheus. A guarded one without timers does not.
        revoke = cluster.imagegen("diff --ssh").partition("revoke it: imagegen ")[2].splitlines()[0]
        cluster.imagegen(f"{revoke} --yes")
        cluster.imagegen("diff --ssh --exit-code")
    return "they kept their start check, and a new generation made them guarded"


def damaged_start_check(testbed: Testbed) -> str:
    """Break the files of etcd's start check, and follow the remedies of `diff --ssh`."""
    with ContainerCluster(testbed, 1) as cluster:
        start_cluster(cluster)
        [machine] = cluster.machines
        cluster.imagegen("diff --ssh --exit-code")

        machine.sh(f"chmod -x {guest.PROGRAM}")
        require("imagegen apply" in cluster.imagegen("diff --ssh"), "the mode is not reported")
        cluster.imagegen("apply --ssh --yes")
        cluster.reboot()
        check_repaired(cluster)

        machine.sh(f"rm {guest.CONFIG}")
        require("`generation`" in cluster.imagegen("diff --ssh"), "the lost file is not reported")
        build_next_generation(cluster)
        cluster.reboot(with_new_seeds=True)
        check_repaired(cluster)
        cluster.imagegen("diff --ssh --exit-code")
    return "`apply` made the program executable, and a new seed brought member.json back"


SCENARIOS = [
    Scenarios(
        "hints",
        [CLOUD_TRIXIE],
        {
            "damaged-start-check": damaged_start_check,
            "edited-directory": edited_directory,
            "restored-plain": restored_plain,
            "fewer-modules": fewer_modules,
            "fewer-modules-plain": partial(fewer_modules, first_boot="plain"),
            "second-address": second_address,
            "scrubbed-replaced": scrubbed_and_replaced,
            "cloned": cloned_for_new_member,
            "cloned-plain": partial(cloned_for_new_member, first_boot="plain"),
            "rolled-back": rolled_back,
        },
    )
]
