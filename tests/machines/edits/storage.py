"""Change the data disk and the directories in the spec, and then upgrade or give a new seed."""

from imagegen.documents import guest
from tests.harness.virtual.container import DATA_DISK
from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds

from ..borrowed import serve_release
from ..drill import require
from ..hints import list_findings, type_hint
from ..selection import CLOUD_TRIXIE, Scenarios
from .cluster import APPLY, UPGRADE, EditedCluster

DISK = {"device": DATA_DISK}
SAME_DIRECTORY = {"data_directory": "/var/lib/etcd/data"}
_READ_UNITS = f"systemctl cat etcd; readlink /proc/$(pidof etcd)/exe; ls {guest.ETCD_UNIT}*"


def kept_storage(testbed: Testbed) -> str:
    """Take the data disk out of the spec in two ways, and give a member a new directory."""
    with EditedCluster(testbed, data_disk=DISK) as cluster, serve_release(testbed, cluster) as new:
        cluster.build_and_boot()
        with cluster.writing():
            del cluster.spec["data_disk"]
            cluster.spec["etcd"] = SAME_DIRECTORY
            comparison = str(cluster.compare())
            require("`data_disk`" in comparison and "render" not in comparison, comparison)
            cluster.spec["install"] = new
            for etcd in (SAME_DIRECTORY, {}):
                cluster.spec["etcd"] = etcd
                require("`data_disk`" in cluster.refuse(UPGRADE, "other-directory"), "wrong hint")
            cluster.spec["data_disk"] = DISK
            cluster.imagegen(UPGRADE)
            cluster.imagegen("build --refresh")

            cluster.spec["data_disk"] = DISK | {"label": "etcd2"}
            cluster.imagegen("build --refresh")
            _build_with_warning(cluster)
            cluster.spec["data_disk"], cluster.spec["members"][2]["generation"] = DISK, 1
            cluster.imagegen("build --force")
            _boot_despite_warning(cluster)
            cluster.check_no_differences()
    return cluster.result


def _build_with_warning(cluster: EditedCluster) -> None:
    cluster.spec["members"][2]["generation"] = 2
    output = cluster.sh("imagegen build --force 2>&1")
    require("other-directory" in list_kinds(output), output)


def _boot_despite_warning(cluster: EditedCluster) -> None:
    """Let a member take a seed with another directory, and follow `diff` after the undo."""
    cluster.spec["etcd"] = {"data_directory": "/var/lib/etcd/other"}
    _build_with_warning(cluster)
    cluster.reboot_with(cluster.get_seed("demo-3"), 2)
    cluster.machines[2].wait_for_text("used to contain data")
    del cluster.spec["etcd"]
    remedies = cluster.list_remedies("setting")
    require("`generation`" in remedies["demo-3"], f"{remedies}")
    cluster.spec["members"][2]["generation"] = 3
    cluster.imagegen("build --force")
    cluster.reboot_with(cluster.get_seed("demo-3"), 2)
    cluster.wait_until_healthy()


def failed_upgrade(testbed: Testbed) -> str:
    """Upgrade with a disk that the members lack, and with a log that a release cannot write."""
    with EditedCluster(testbed) as cluster, serve_release(testbed, cluster) as release:
        cluster.build_and_boot()
        with cluster.writing():
            cluster.read_everywhere("install -d -o etcd /var/log/etcd")
            cluster.spec["etcd"] = {"settings": {"ETCD_LOG_OUTPUTS": "/var/log/etcd/etcd.log"}}
            cluster.imagegen(APPLY)
            units = cluster.read_everywhere(_READ_UNITS)

            cluster.spec |= {"install": release, "data_disk": DISK}
            require("`data_disk`" in cluster.refuse(UPGRADE, "other-directory"), "wrong hint")
            del cluster.spec["data_disk"]
            cluster.fail(UPGRADE, "rolled-back")
            require(cluster.read_everywhere(_READ_UNITS) == units, "a unit was not restored")
            del cluster.spec["etcd"]
            cluster.imagegen(APPLY)
            cluster.imagegen(UPGRADE)
            cluster.check_no_differences()
    return cluster.result


def damaged_mount(testbed: Testbed) -> str:
    """Let a release upgrade without the data disk. One member reboots before the repair."""
    with EditedCluster(testbed, data_disk=DISK) as cluster, serve_release(testbed, cluster) as new:
        with cluster.using_damaging_release():
            cluster.build_and_boot()
            cluster.wait_until_healthy()
        require(not cluster.list_remedies("mount"), "a sound member is reported")
        with cluster.using_damaging_release():
            del cluster.spec["data_disk"]
            cluster.spec["install"] = new
            cluster.imagegen(UPGRADE)
        with cluster.writing():
            cluster.reboot_with(None, 2)
            cluster.machines[2].wait_for_text("the data disk is not mounted")
            findings = list_findings(cluster)
            require("/var/lib/etcd" in findings[0]["what"], f"{findings}")
            remedies = cluster.list_remedies("mount")
            require(len(remedies) == 3, f"{remedies}")
            for name, remedy in remedies.items():
                type_hint(cluster, name, remedy)
            cluster.wait_until_healthy()
            cluster.spec["data_disk"] = DISK
            cluster.imagegen(APPLY)
            cluster.check_no_differences()
    return cluster.result


SCENARIOS = [
    Scenarios(
        "edits",
        [CLOUD_TRIXIE],
        {
            "kept-storage": kept_storage,
            "failed-upgrade": failed_upgrade,
            "damaged-mount": damaged_mount,
        },
    )
]
