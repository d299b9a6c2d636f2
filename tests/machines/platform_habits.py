"""Boot members in containers with a cloud's unzeroed disk, and with a site's other networks."""

import json
import os
import re

from tests.harness.virtual.container import DATA_DISK, INTERFACE
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed

from .causes import boot_with_files
from .drill import require
from .selection import CLOUD_TRIXIE, Scenarios

#: A container cannot have an NVMe disk, so this stands in for its entry in sysfs.
_REPORT_EBS = f"""
    mount -t tmpfs tmpfs /sys/class/block
    folder=/sys/class/block/$(basename {DATA_DISK})/device
    mkdir -p $folder
    printf '%-40s\\n' 'Amazon Elastic Block Store' >$folder/model
"""
#: A second NIC with a carrier, but without a DHCP server.
_IDLE_NIC = {
    "etc/systemd/network/00-idle.netdev": "[NetDev]\nName=idle\nKind=veth\n[Peer]\nName=switch\n",
    "etc/systemd/network/00-switch.network": "[Match]\nName=switch\n[Link]\nRequiredForOnline=no\n",
}


def random_disk(testbed: Testbed) -> str:
    """Give a member a disk of random bytes, which at first does not report that it is from EBS."""
    with ContainerCluster(testbed, 1, data_disk={"device": DATA_DISK}) as cluster:
        cluster.imagegen("build")
        (disk := testbed.work / "random-disk").write_bytes(os.urandom(512 << 20))
        machine = cluster.boot(cluster.get_seed("demo-1"), data_disk=disk)
        machine.wait_for_text("found data without a signature")
        machine.sh(f"{_REPORT_EBS}\nsystemctl restart --no-block imagegen-firstboot")
        cluster.wait_until_healthy()
        machine.sh("findmnt --types ext4 /var/lib/etcd")
    return "it was refused, and formatted once it had the model of EBS"


def _write_netplan(name: str, nic: str, **settings: object) -> dict[str, str]:
    content = json.dumps({"network": {"version": 2, "ethernets": {nic: settings}}})
    return {"path": f"/etc/netplan/{name}.yaml", "permissions": "0600", "content": content}


def site_networks(testbed: Testbed) -> str:
    """Overwrite the seed's file for netplan, first with DHCP and then with the spec's address."""

    site = {"write_files": [_write_netplan("50-cloud-init", INTERFACE, dhcp4=True)]}
    with ContainerCluster(testbed, 1, extra_user_data=site) as cluster:
        require(cluster.try_sh("imagegen build").returncode == 1, "the build accepts the file")
        site["write_files"] = [
            _write_netplan("50-cloud-init", INTERFACE, addresses=["${imagegen.address}/24"]),
            _write_netplan("60-storage", "storage", dhcp4=True, optional=True),
        ]
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        cluster.reboot()
        cluster.wait_until_healthy()
    return "the build refused the first file, and the member kept its address with the others"


def idle_nic(testbed: Testbed) -> str:
    """Boot and reboot a member whose second NIC gets no answer to DHCP."""
    network = {"prefix": 24, "gateway": "10.240.0.1", "renderer": "netplan"}
    with ContainerCluster(testbed, 1, network=network) as cluster:
        cluster.spec["members"][0]["nics"] = [{"interface": "idle", "dhcp": True}]
        cluster.imagegen("build")
        machine = boot_with_files(cluster, "demo-1", _IDLE_NIC)
        waits = []
        for is_last in (False, True):
            cluster.wait_until_healthy()
            require("configuring" in machine.sh("networkctl list idle"), "the NIC does not wait")
            unit = machine.sh("systemctl show systemd-networkd-wait-online")
            start, end = map(
                int, re.findall(r"ExecMain(?:Start|Exit)TimestampMonotonic=(\d+)", unit)
            )
            require("\nResult=success" in unit, "the boot has waited for the NIC in vain")
            waits.append(f"{(end - start) / 1e6:.0f} s")
            if not is_last:
                cluster.reboot()
    return f"the two boots waited {' and '.join(waits)} for the network"


SCENARIOS = [
    Scenarios(
        "hints",
        [CLOUD_TRIXIE],
        {"random-disk": random_disk, "site-networks": site_networks, "idle-nic": idle_nic},
    )
]
