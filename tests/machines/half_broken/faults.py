"""Cause faults of the network, of a disk, and of etcd's process."""

from collections.abc import Iterator
from contextlib import contextmanager

from imagegen.lab.network import BRIDGE
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.host import run, wait_for
from tests.harness.virtual.network import end

from .cluster import BusyCluster, get_address


@contextmanager
def cut_link(cluster: BusyCluster, first: int, second: int) -> Iterator[None]:
    enter = cluster.testbed.network.lan.enter_command
    ends = f"{{ {get_address(first)}, {get_address(second)} }}"
    rule = f"ip saddr {ends} ip daddr {ends} drop"
    chain = f"chain rules {{ type filter hook forward priority 0; {rule}; }}"
    run(*enter("nft", f"table bridge fault {{\n{chain}\n}}"))
    try:
        yield
    finally:
        run(*enter("nft", "delete table bridge fault"))


def set_switch_mtu(cluster: BusyCluster, mtu: int) -> None:
    """Set the MTU of the members' ports. A veth device would pass segments that are not cut yet."""
    for machine in cluster.machines:
        machine.sh(f"ip link set {INTERFACE} gso_max_segs 1")
    ports = (f"link set vb-{machine.name} mtu {mtu}" for machine in cluster.machines)
    cluster.testbed.network.lan.run_ip_commands(ports)


def lower_mtu(cluster: BusyCluster) -> None:
    """Follow the manual's steps on each member."""
    for machine in cluster.machines:
        for command in list_shell_lines(read_section("troubleshooting", "Large packets are lost")):
            cluster.type_on(machine.name, command.replace("eth0", INTERFACE))
    cluster.spec["network"]["mtu"] = 1500


@contextmanager
def take_address(cluster: BusyCluster, number: int) -> Iterator[None]:
    """Start a second machine with a member's address.

    It lacks a route, so it answers only probes for duplicates, and the member keeps serving.
    """
    network = cluster.testbed.network
    twin = network.spawn(
        *("unshare", "--net", "sh", "-ec"),
        "sysctl net.ipv4.conf.all.rp_filter=1"
        "; ip link add eth0 type veth peer name twin netns 1"  # the LAN's first process
        f"; ip address add {get_address(number)}/32 dev eth0; ip link set eth0 up; exec sleep inf",
        log=cluster.folder / "twin.log",
    )
    plug_in = ("ip", "link", "set", "twin", "master", BRIDGE, "up")
    try:
        wait_for(lambda: not network.client(*plug_in).returncode, what="a twin", timeout=60)
        yield
        network.lan.run_ip_commands(["link delete twin"])
    finally:
        end(twin)


@contextmanager
def freeze_disk(cluster: BusyCluster, number: int) -> Iterator[None]:
    machine = cluster.get_machine(number)
    point = machine.sh("findmnt --noheadings --output TARGET --source LABEL=etcd-data").strip()
    machine.sh(f"fsfreeze --freeze {point}")
    try:
        yield
    finally:
        machine.sh(f"fsfreeze --unfreeze {point}")


def crash_three_times(cluster: BusyCluster, number: int) -> None:
    """Kill a member's etcd after each start, as the kernel does if it lacks memory."""
    machine = cluster.get_machine(number)
    for count in (1, 2, 3):
        machine.sh("systemctl kill --signal=KILL etcd")
        machine.wait_for_success(
            f"systemctl show --property=NRestarts etcd | grep ={count}; systemctl is-active etcd"
        )
