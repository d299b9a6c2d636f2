"""Restore and change members in containers that differ from their spec, as the hints say."""

import re

from tests.harness.virtual.container import DATA_DISK, SEED
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .hints import check_repaired, follow_cause, list_findings
from .later_seeds import start_cluster
from .selection import CLOUD_TRIXIE, Scenarios

RESTORE = "imagegen snapshot restore cluster.yaml saved.db --yes"


def _save_and_delete(cluster: ContainerCluster) -> None:
    start_cluster(cluster)
    cluster.imagegen("snapshot save cluster.yaml saved.db")
    cluster.etcdctl("del before")
    cluster.etcdctl("put unsaved write")


def _run_restore_script(cluster: ContainerCluster, name: str) -> str:
    """Copy a member's folder with the snapshot, and run its script. Return the output."""
    folder = f"out/demo/restore/{name}"
    cluster.sh(f"cp saved.db {folder}/snapshot.db; tar -C {folder} -cf script.tar .")
    cluster.type_on(name, "mkdir -p restore; tar -C restore -x", stdin="script.tar")
    return cluster.type_on(name, "cd restore; sudo sh apply.sh 2>&1 || :")


def other_wal_by_hand(testbed: Testbed) -> str:
    """Run the scripts of a restore whose spec has gained a WAL directory."""
    with ContainerCluster(testbed, 3) as cluster:
        _save_and_delete(cluster)
        cluster.spec["etcd"] = {"wal_directory": "/var/lib/etcd/wal"}
        cluster.sh(RESTORE)
        process = cluster.machines[0].sh("pidof etcd")
        refusal = _run_restore_script(cluster, "demo-1")
        require(cluster.machines[0].sh("pidof etcd") == process, "etcd was stopped")
        require("remove `etcd.wal_directory`" in refusal, refusal)
        del cluster.spec["etcd"]
        [command] = re.findall("imagegen snapshot restore .*", list_findings(cluster)[0]["hint"])
        cluster.sh(command.replace("SPEC", "cluster.yaml").replace("--ssh", "--yes"))
        for machine in cluster.machines:
            _run_restore_script(cluster, machine.name)
        check_repaired(cluster)
        cluster.imagegen("diff --ssh --exit-code")
    return "the script refused before it stopped etcd, and the hint finished the restore"


def other_disk_in_outage(testbed: Testbed) -> str:
    """Restore stopped members whose spec has gained a data disk. Then roll one machine back."""
    with ContainerCluster(testbed, 3) as cluster:
        _save_and_delete(cluster)
        cluster.spec["data_disk"] = {"device": DATA_DISK}
        for machine in cluster.machines:
            machine.sh("systemctl stop etcd")
        state = "/var/lib/etcd /var/lib/imagegen /etc/imagegen /etc/default/etcd"
        cluster.machines[2].sh(f"tar -Pcf /earlier.tar {state}")
        refusal = cluster.try_sh(f"{RESTORE} --ssh").stderr
        require("`data_disk`" in refusal, refusal)
        del cluster.spec["data_disk"]
        cluster.sh(f"{RESTORE} --ssh")
        check_repaired(cluster)

        cluster.machines[2].sh(f"systemctl stop etcd; rm -r {state}; tar -Pxf /earlier.tar")
        finding = follow_cause(cluster, "abandoned-cluster", "demo-3")
        for command in re.findall(r"`(imagegen .*?)`", finding["hint"]):
            cluster.sh(f"{command} --ssh".replace("SPEC", "cluster.yaml"))
        follow_cause(cluster, "abandoned-cluster", "demo-3")
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        cluster.imagegen("member replace cluster.yaml demo-3 --wait 3m")
        check_repaired(cluster)
    return finding["what"]


def read_only_seed(testbed: Testbed) -> str:
    """Apply a setting to members whose seed is a folder that their host shares."""
    with ContainerCluster(testbed, 3) as cluster:
        start_cluster(cluster)
        for machine in cluster.machines:
            machine.sh(f"mount -o bind,ro {SEED} {SEED}")
        cluster.spec["etcd"] = {"quota": "3GiB"}
        output = cluster.imagegen("apply --ssh --yes")
        require("hide_seed" in output, output)
        cluster.imagegen("diff --ssh --exit-code")
        check_repaired(cluster)
    return "apply warned, and changed all members"


SCENARIOS = [
    Scenarios(
        "hints",
        [CLOUD_TRIXIE],
        {
            "other-wal": other_wal_by_hand,
            "other-disk": other_disk_in_outage,
            "read-only-seed": read_only_seed,
        },
    )
]
