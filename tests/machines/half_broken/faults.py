"""Cause faults of the network, of a disk, and of etcd's process."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from imagegen.lab.network import BRIDGE
from imagegen.store.store import Store
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.host import run, wait_for
from tests.harness.virtual.network import end

from .cluster import BusyCluster, get_address


def cut_link(cluster: BusyCluster, first: int, second: int) -> AbstractContextManager[None]:
    ends = f"{{ {get_address(first)}, {get_address(second)} }}"
    return _filter(cluster, f"ip saddr {ends} ip daddr {ends} drop")


def drop_new_connections(cluster: BusyCluster) -> AbstractContextManager[None]:
    """Act as a stateful firewall between the members that lacks the peer port."""
    ends = f"{{ {', '.join(map(get_address, (1, 2, 3)))} }}"
    return _filter(cluster, f"ip saddr {ends} tcp dport 2380 tcp flags & (syn | ack) == syn drop")


def drop_large_packets(cluster: BusyCluster) -> AbstractContextManager[None]:
    for machine in cluster.machines:  # a veth device would pass segments that are not cut yet
        machine.sh(f"ip link set {INTERFACE} gso_max_segs 1")
    return _filter(cluster, "ip length > 1400 drop")


@contextmanager
def _filter(cluster: BusyCluster, rule: str) -> Iterator[None]:
    enter = cluster.testbed.network.lan.enter_command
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


def expire_peer_certificate(cluster: BusyCluster, number: int) -> None:
    """Give one member a certificate that differs from its own only in its dates."""
    machine, path = cluster.get_machine(number), "/etc/etcd/peer.pem"
    present = x509.load_pem_x509_certificate(machine.sh(f"cat {path}").encode())
    expiry = datetime.now(UTC) - timedelta(minutes=1)
    builder = x509.CertificateBuilder(
        issuer_name=present.issuer,
        subject_name=present.subject,
        public_key=present.public_key(),
        serial_number=present.serial_number,
        not_valid_before=expiry - timedelta(days=1),
        not_valid_after=expiry,
        extensions=list(present.extensions),
    )
    ca = Store(cluster.folder / "pki", "demo").load_existing().pki.peer_ca
    key = serialization.load_pem_private_key(ca.key_pem.encode(), None)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    machine.sh(f"printf %s '{pem}' >{path}")
