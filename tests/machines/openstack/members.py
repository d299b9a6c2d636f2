"""Boot containers from Nova's config drives, and replace members on exactly three hosts."""

import shutil
from contextlib import ExitStack

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import INTERFACE, Container
from tests.harness.virtual.host import run, wait_for
from tests.helpers.quotations import not_prose

from ..drill import require
from .cloud import Cloud, Operator, list_commands


class Hypervisor:
    """Runs a container for a server, with the config drive, the disks and the NIC from Nova."""

    def __init__(self, cloud: Cloud) -> None:
        self._cloud = cloud
        self._power: dict[str, ExitStack] = {}
        #: The newest machine of each member.
        self.machines: dict[str, Container] = {}

    def start(self, name: str) -> Container:
        cloud, drive = self._cloud, self._cloud.folder / name
        server = cloud.ask(f"server show {name}")["id"]
        shutil.rmtree(drive, ignore_errors=True)
        drive.mkdir()
        run("bsdtar", "-xf", str(cloud.folder / f"config-drive-{server}"), "-C", str(drive))
        mac = cloud.ask(f"port show {name}-0")["mac_address"]
        machine = cloud.testbed.container(drive, _imitate_vm(mac))
        for attachment in cloud.ask(f"server volume list {server}"):
            volume = cloud.folder / f"volume-{attachment['Volume ID']}"
            if volume.stat().st_size:
                machine.attach_disk(volume, attachment["Device"])
            else:
                machine.attach_blank_disk(attachment["Device"])
        self._power[name], self.machines[name] = ExitStack(), machine
        self._power[name].enter_context(machine).power_on()
        return machine

    def stop(self, name: str) -> None:
        self._power.pop(name).close()

    def close(self) -> None:
        for name in list(self._power):
            self.stop(name)


def _imitate_vm(mac: str) -> dict[str, str]:
    """Return the files that give a container the port's MAC address, and only the config drive."""
    return {
        "etc/cloud/cloud.cfg.d/99_drive.cfg": "datasource_list: [ConfigDrive]\n",
        "etc/systemd/system/cloud-init-local.service.d/mac.conf": (
            f"[Service]\nExecStartPre=ip link set {INTERFACE} address {mac}\n"
        ),
        # A veth device has no permanent address.
        f"etc/systemd/network/10-netplan-{INTERFACE}.network.d/veth.conf": (
            "[Match]\nPermanentMACAddress=\n"
        ),
    }


def _boot(operator: Operator, hypervisor: Hypervisor, *names: str) -> None:
    """Start the servers. They get their keys over SSH, because a container cannot mount an ISO."""
    machines = [hypervisor.start(name) for name in names]
    for machine in machines:
        machine.wait_for_text("private keys are missing")
        operator.imagegen(f"member send-keys cluster.yaml --member {machine.name}")
    for machine in machines:
        machine.wait_for_success("findmnt --source LABEL=etcd-data && systemctl is-active etcd")


def _count_hosts(operator: Operator) -> int:
    names = (member["name"] for member in operator.spec["members"])
    return len({operator.cloud.ask(f"server show {name}")["hostId"] for name in names})


def _remove_keys(operator: Operator, hypervisor: Hypervisor, name: str, output: str) -> None:
    """Run the commands that create-server has printed for a member."""
    cloud = operator.cloud
    [volume] = (
        attachment["Volume ID"]
        for attachment in cloud.ask(f"server volume list {name}")
        if cloud.ask(f"volume show {attachment['Volume ID']}")["size"] == 1
    )
    operator.type(*(command.replace("VOLUME", volume) for command in list_commands(output)))
    hypervisor.machines[name].detach_disk(cloud.folder / f"volume-{volume}")


def _move_member(operator: Operator, hypervisor: Hypervisor) -> None:
    """Follow "Move one member" for demo-1."""
    cloud = operator.cloud
    old = cloud.ask("server show demo-1")["id"]
    operator.type_on("demo-1", "sudo systemctl stop etcd")
    operator.spec["members"][0]["address"] = "10.240.0.41"
    [replace] = list_shell_lines(read_section("recovery", "Move one member"))
    operator.sh(f"({replace} && echo 0 >status || echo 1 >status) >steps 2>&1 &")
    steps = operator.folder / "steps"
    status = operator.folder / "status"

    def has_steps() -> bool:
        require(not status.exists(), steps.read_text())
        return "create-server" in "".join(list_commands(steps.read_text()))

    wait_for(has_steps, what="the steps of member replace", timeout=300)
    release, group, create = list_commands(steps.read_text())
    operator.type(release)
    hypervisor.stop("demo-1")
    operator.type(list_commands(operator.refuse(group, create))[0])
    output = operator.type(create)
    operator.type(release)  # the new server stays
    _boot(operator, hypervisor, "demo-1")
    wait_for(status.exists, what="the end of member replace", timeout=600)
    require(status.read_text() != "1\n", steps.read_text())
    _remove_keys(operator, hypervisor, "demo-1", output)
    require(cloud.ask(f"server show {old}")["status"] == "SHELVED_OFFLOADED", "no old server")
    require(len(cloud.ask(f"server volume list {old}")) == 2, "the old server has lost a volume")


def _replace_without_host(operator: Operator, hypervisor: Hypervisor) -> None:
    """Follow the manual for demo-2, whose host is down."""
    cloud = operator.cloud
    server = cloud.ask("server show demo-2")["id"]
    host = cloud.ask(f"server show {server}", user="admin")["OS-EXT-SRV-ATTR:host"]
    cloud.post(f"/fail/{host}")
    hypervisor.stop("demo-2")
    steps = operator.imagegen("member replace cluster.yaml demo-2")
    _, _, create = list_commands(steps)
    operator.sh("ssh-keygen -f known-hosts -R 10.240.0.12")
    operator.type(*list_shell_lines(read_section("platforms", "OpenStack")))
    cleanup = operator.type(*list_commands(operator.refuse(create)))
    require(not_prose("No valid host") in cleanup, cleanup)
    operator.type(create.replace(" --server-group demo", ""))
    _boot(operator, hypervisor, "demo-2")
    operator.imagegen("member replace cluster.yaml demo-2 --wait 10m")


def run_cluster(cloud: Cloud) -> str:
    """Create three members by the printed steps, move one, and replace one whose host is down."""
    operator, hypervisor = Operator(cloud, 3, data_disk={"device": "/dev/vdb"}), Hypervisor(cloud)
    try:
        operator.type(*list_commands(operator.imagegen("build")))
        require(_count_hosts(operator) == 3, "members share a host")
        _boot(operator, hypervisor, "demo-1", "demo-2", "demo-3")
        operator.imagegen("status --wait 5m")
        operator.etcdctl("put before kept")

        _move_member(operator, hypervisor)
        operator.imagegen("status --wait 5m")
        require(_count_hosts(operator) == 3, "the moved member shares a host")

        _replace_without_host(operator, hypervisor)
        operator.imagegen("status --wait 5m")
        require(operator.etcdctl("get before --print-value-only") == "kept", "a write is lost")
        operator.machines = list(hypervisor.machines.values())
        operator.survive_power_cut()
    finally:
        hypervisor.close()
    return "three healthy members on three hosts, one moved, and one replaced without its host"
