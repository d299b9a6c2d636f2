"""Take away a seed that is not on a disk, as docs/seeds.md describes."""

import re

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.cluster import FIRST_BOOT
from tests.harness.virtual.container import SEED
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.network import WebServer, serve_dhcp
from tests.harness.virtual.testbed import Testbed, example

from .drill import require
from .events import check_unchanged
from .later_seeds import build_next_generation, start_cluster
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios

[DISABLE] = list_shell_lines(read_section("seeds", "Remove a seed that is not on a disk"))
[ENABLE] = re.findall("`(sudo rm .*?)`", read_section("seeds", "Give a member a new seed"))
READ_IDENTITY = "hostname --all-ip-addresses; cat /etc/ssh/ssh_host_*.pub /etc/hosts"


def without_folder(testbed: Testbed) -> str:
    """Delete the seed's folder in a container, reboot, and then give the member a new seed."""
    with ContainerCluster(testbed, 1) as cluster:
        start_cluster(cluster)
        [machine] = cluster.machines
        before = machine.sh(READ_IDENTITY)
        cluster.type_on(machine.name, f"{DISABLE} && sudo rm -r {SEED}")
        cluster.reboot()
        check_unchanged(cluster)
        require((after := machine.sh(READ_IDENTITY)) == before, f"{before}\n{after}")

        build_next_generation(cluster)
        cluster.type_on(machine.name, ENABLE)
        cluster.reboot(with_new_seeds=True)
        machine.wait_for_success("ls /var/lib/imagegen/finished-*-g2")
        check_unchanged(cluster)
    return "it kept its address, host keys and /etc/hosts, and took a later seed"


def without_server(testbed: Testbed) -> str:
    """Turn off the web server of a virtual machine, whose SMBIOS still names it, and reboot."""
    spec, folder = example(1, network={"dhcp": True}), testbed.work / "served"
    flags = ("--target", "nocloud-dir", "--seed-url", "http://10.240.0.1:8080")
    output = testbed.build(folder.name, spec, *flags)
    leases = {member["mac"]: member["address"] for member in spec["members"]}
    with (
        serve_dhcp(testbed.network, leases, folder / "dhcp.log"),
        testbed.cluster(output) as cluster,
    ):
        [member] = cluster.members
        arguments = (output / "nocloud-dir" / member.name / "boot-arguments").read_text()
        member.machine.serial = re.findall("serial=(.*)", arguments)[0]
        with WebServer(testbed.network, output / "nocloud-dir", folder / "http.log", port=8080):
            member.machine.power_on()
            cluster.wait_for_state("healthy")
            before = member.sh(f"{DISABLE}; {READ_IDENTITY}")
        member.machine.shut_down()
        member.machine.power_on()
        cluster.wait(lambda: cluster.serves(member), "etcd serves", FIRST_BOOT)
        after = member.sh(f"systemctl is-system-running --wait >/dev/null || :; {READ_IDENTITY}")
        require(after == before, f"{before}\n{after}")
    return "it kept its address, host keys and /etc/hosts"


SCENARIOS = [
    Scenarios("events", [CLOUD_TRIXIE], {"without-folder": without_folder}),
    Scenarios("events", [CLOUD_TRIXIE], {"without-server": without_server}, NeedsVm.DATA_SOURCE),
]
