"""Members whose image forces cloud-init to run keep their addresses without their seeds."""

from dataclasses import replace
from functools import partial

from imagegen.documents import guest
from tests.conftest import ROOT
from tests.harness.virtual.cloud_image import add_file
from tests.harness.virtual.cluster import FIRST_BOOT
from tests.harness.virtual.container import SEED
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.git import export

from . import drill
from .drill import require
from .events import check_unchanged
from .later_seeds import build_next_generation
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios

#: What Ubuntu's installer leaves in ds-identify.cfg.
FORCED = "policy: enabled\n"
#: A container does not have a CD drive. With this record, its seed counts as detachable.
_AS_ON_A_CD = {
    "write_files": [
        {
            "path": "/var/lib/cloud/scripts/per-boot/as-on-a-cd",
            "permissions": "0755",
            "content": "#!/bin/sh\necho NoCloud /dev/sr0 >/var/lib/cloud/instance/datasource\n",
        }
    ]
}


def _start(cluster: ContainerCluster, release: str = "") -> None:
    if release:
        cluster.source = export(release, cluster.folder)
    cluster.imagegen("build")
    cluster.source = ROOT
    cluster.boot(cluster.get_seed("demo-1"), files={guest.DS_IDENTIFY.lstrip("/"): FORCED})
    cluster.wait_until_healthy()
    cluster.etcdctl("put before kept")


def _reboot_without_seed(cluster: ContainerCluster) -> None:
    cluster.machines[0].sh(f"rm -r {SEED}")
    cluster.reboot()


def _take_later_seed(cluster: ContainerCluster) -> None:
    build_next_generation(cluster)
    cluster.reboot(with_new_seeds=True)
    cluster.machines[0].wait_for_success(f"ls {guest.STATE_DIRECTORY}/finished-*-g2")
    check_unchanged(cluster)


def in_container(testbed: Testbed, *, first_boot: str = "guarded", release: str = "") -> str:
    """Reboot without the seed, and then with a later one. An older member first gets `apply`."""
    with ContainerCluster(
        testbed, 1, first_boot=first_boot, extra_user_data=_AS_ON_A_CD
    ) as cluster:
        if release:  # in layout `separate`, `apply` would restart etcd to give it a CRL
            cluster.spec["pki"] = {"layout": "lab"}
        _start(cluster, release)
        if release:
            process = cluster.machines[0].sh("systemctl show --property=MainPID etcd")
            cluster.imagegen("apply --ssh --yes")
            require(process in cluster.machines[0].sh("systemctl show etcd"), "etcd has restarted")
        _reboot_without_seed(cluster)
        check_unchanged(cluster)
        _take_later_seed(cluster)
    return "it kept its address, and took a later seed"


def after_the_loss(testbed: Testbed) -> str:
    """Let a member of 0.8.0 lose its address, and bring it back as the manual says."""
    with ContainerCluster(testbed, 1, extra_user_data=_AS_ON_A_CD) as cluster:
        _start(cluster, "0.8.0")
        _reboot_without_seed(cluster)
        cluster.machines[0].wait_for_success("! grep -r 10.240.0.11 /etc/netplan")
        _take_later_seed(cluster)
        _reboot_without_seed(cluster)
        check_unchanged(cluster)
    return "a new generation brought the address back, and it stayed"


def with_a_cd(testbed: Testbed) -> str:
    """Take the CD out of a virtual machine, and later insert one with a higher generation."""
    testbed = replace(testbed, image=add_file(testbed.image, guest.DS_IDENTIFY, FORCED))
    spec = example(1, distribution=testbed.image.release.distribution)
    with testbed.cluster(testbed.build("forced", spec)) as cluster:
        [member] = cluster.members
        member.machine.bus = "scsi"
        drill.form(cluster, seed=0, stagger=0)
        member.sh("grep /dev/sr0 /var/lib/cloud/instance/datasource")
        result = drill.detached(cluster, testbed)
        member.machine.shut_down()
        spec["members"][0]["generation"] = 2
        testbed.build("forced", spec)
        member.machine.power_on()
        member.machine.wait_for_line(f"{member.name}: healthy", FIRST_BOOT)
        member.sh(f"grep g2 {guest.TAKEN}")
        drill.check_reads(cluster, "later")
    return f"without its CD, it {result}; it took a later seed"


SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_TRIXIE],
        {
            "forced": in_container,
            "forced-plain": partial(in_container, first_boot="plain"),
            "forced-older": partial(in_container, release="0.8.0"),
            "forced-lost": after_the_loss,
        },
    ),
    Scenarios("events", [CLOUD_TRIXIE], {"forced-cd": with_a_cd}, NeedsVm.DISKS),
]
