"""Form clusters with other seeds, disks, networks and accidents.

Each scenario has its own cluster, which is as small as possible.
"""

import re
import shlex
import time
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import yaml

from imagegen.lab.machine import create_disk
from imagegen.media.iso_reader import read_seed
from imagegen.media.iso_writer import build_image
from tests.harness.virtual.cluster import (
    CLOUD_INIT_DONE,
    FIRST_BOOT,
    LATER_BOOT,
    Member,
    VirtualCluster,
)
from tests.harness.virtual.network import WebServer, router, serve_dhcp
from tests.harness.virtual.testbed import EXAMPLE, Testbed, example
from tests.harness.virtual.vm import VirtualMachine
from tests.helpers.quotations import not_prose, quote

from . import drill
from .drill import require
from .install import pin_files, release_archive, serve_release
from .selection import BOOKWORM, FORKY, TRIXIE, NeedsVm, Scenarios

NETWORKS = EXAMPLE.with_name("networks.yaml")


def attachments(testbed: Testbed, bus: str) -> str:
    """Provide the seed as a CD, without DNS, NTP or a default route."""
    spec = example(1, network={"prefix": 24})
    with testbed.cluster(testbed.build("attachments", spec)) as cluster:
        (member,) = cluster.members
        member.machine.bus = bus
        (figures,) = drill.form(cluster, seed=0, stagger=0)
        routes = member.sh("ip route show default; ip -6 route show default")
        require(not routes, f"{member.name} has a default route: {routes}")
        servers = member.sh("cat /etc/resolv.conf 2>/dev/null | grep ^nameserver || true")
        require(not servers, f"{member.name} has a name server: {servers}")
        clock = member.sh("timedatectl show --property=NTPSynchronized")
        require("no" in clock, f"{member.name} has a time server: {clock}")
    return f"healthy after {figures.healthy:.0f} s"


def advertised(testbed: Testbed) -> str:
    """Announce additional IPv6 addresses, which members must not use: no certificate has them."""
    with serve_release(testbed, "advertised") as install:
        spec = testbed.example(3, network={"prefix": 64}, install=install)
        for number, plan in enumerate(spec["members"], 11):
            plan["address"] = f"fd00:240::{number}"
        with (
            router(testbed.network, testbed.work / "router.log"),
            testbed.cluster(testbed.build("advertised", spec)) as cluster,
        ):
            figures = drill.form(cluster, seed=0, stagger=0)
            for member in cluster.members:
                addresses = member.sh(
                    "ip -6 -brief address show scope global | grep -o 'fd00:[^/]*'"
                )
                expected = member.client_url.partition("[")[2].partition("]")[0]
                require(addresses.split() == [expected], f"{member.name} has {addresses.split()}")
    return f"last of three healthy after {max(f.healthy for f in figures):.0f} s"


def rented(testbed: Testbed) -> str:
    """Use single addresses, a router outside every network, and a bond, as in the example."""
    spec = yaml.safe_load(NETWORKS.read_text())
    router, hosts = spec["network"]["gateway"], [plan["address"] for plan in spec["members"]]
    with (
        testbed.network.gateway(router, hosts),
        testbed.cluster(testbed.build("rented", spec)) as cluster,
    ):
        figures = drill.form(cluster, seed=0, stagger=0)
        for member in cluster.members:
            output = member.sh("ip -4 route show; ip -4 -brief address show scope global")
            require(
                not_prose(f"default via {router} ") in output and "/32" in output,
                f"{member.name}: {output}",
            )
        require("bond0" in output, f"{member.name} has no bond: {output}")
    return f"last of three healthy after {max(f.healthy for f in figures):.0f} s"


def late(testbed: Testbed) -> str:
    """Delay one machine, wipe another and slow down a third, without losing a write.

    With the rule "a majority has answered", these cases would create a second cluster.
    """
    output = testbed.build("late", testbed.example(3))
    with testbed.cluster(output, no_power_cut="one member stays refused") as cluster:
        lost, slow, behind = cluster.members
        for member in (lost, slow):
            member.machine.power_on()
        for member in (lost, slow):
            member.machine.wait_for_line(_waits_for(member, behind), FIRST_BOOT)
        drill.check_not_started(lost)
        for member in (lost, slow):
            member.sh(f"/usr/local/lib/imagegen/firstboot without {behind.name}")
        cluster.wait_for_state("healthy", [lost, slow])
        drill.put(cluster, "acknowledged", [lost, slow])

        for member in (lost, slow):
            member.machine.power_off()
        lost.machine.reset_disks()
        for member in (lost, behind):
            member.machine.power_on()
        for member in (lost, behind):
            member.machine.wait_for_line(_waits_for(member, slow), FIRST_BOOT)
            drill.check_not_started(member)
        slow.machine.power_on()
        cluster.wait_for_state("refused", [lost])
        drill.check_refused(lost)
        # A refused member still answers; otherwise this one would wait forever.
        cluster.wait_for_state("healthy", [behind])
        drill.wait_for_copy(cluster, behind, "acknowledged")
        drill.put(cluster, "life goes on", [slow, behind])
    return "two started without the third; one was wiped and refused; the third one joined"


def _waits_for(member: Member, other: Member) -> str:
    return quote(rf"{member.state_line('waiting')} .*waiting for {other.name}; ")


def twins(testbed: Testbed) -> str:
    """Start two machines with the same seed: both wait and report each other."""
    # On the seed, because with a shared address a download would be unreliable.
    spec = example(1, install=pin_files(release_archive(testbed), bundle=True))
    # With a MAC address in the seed, the clone's NIC would not match.
    del spec["members"][0]["mac"]
    spec["members"][0]["interface"] = "ens3"
    with testbed.cluster(testbed.build("twins", spec)) as cluster:
        (member,) = cluster.members
        mac = "52:54:00:00:00:02"
        seed = member.machine.seed
        with VirtualMachine(
            testbed.work / "twin", testbed.image, testbed.network, mac=mac, seed=seed
        ) as clone:
            twin = replace(member, machine=clone)
            for machine in (member, twin):
                machine.machine.power_on()
            macs = {
                machine.machine.wait_for_line(
                    rf"{machine.state_line('waiting')} .*another machine .*MAC address ",
                    FIRST_BOOT,
                ).text.split("MAC address ")[1][:17]
                for machine in (member, twin)
            }
            require(mac in macs and len(macs) == 2, f"they name {macs}")
            for machine in (member, twin):
                drill.check_not_started(machine)
            clone.power_off()
            cluster.wait_for_state("healthy")
            drill.check_membership(cluster)
    return "both waited and reported each other; one started when the other was off"


def source_down(testbed: Testbed) -> str:
    """Power on the members while the package source is down, and start it later."""
    with testbed.cluster(testbed.build("source-down", testbed.example(1))) as cluster:
        (member,) = cluster.members
        testbed.source.switch_off()
        try:
            member.machine.power_on()
            _wait_for_apt_error(member)
            testbed.source.switch_on()
            begun = time.monotonic()
            cluster.wait_for_state("healthy")
            running = time.monotonic() - begun
            drill.check_first_boot(member)

            testbed.source.switch_off()
            member.machine.power_off()
            member.machine.reset_disks()
            member.machine.power_on()
            _wait_for_apt_error(member)
            member.machine.reboot()
            _wait_for_apt_error(member)
        finally:
            testbed.source.switch_on()
        begun = time.monotonic()
        cluster.wait_for_state("healthy")
        rebooted = time.monotonic() - begun
        drill.check_membership(cluster)
        drill.check_reads(cluster, "installed")
    return f"healthy {running:.0f} s after the source was back, and {rebooted:.0f} s after a reboot"


def wrong_gateway(testbed: Testbed) -> str:
    """Boot with a wrong gateway, correct the spec, and follow the printed steps."""
    address, gateway = "10.241.0.11", "10.241.0.1"  # the package source is in another network
    spec = testbed.example(1, network={"prefix": 24, "gateway": "10.241.0.254", "dns": [gateway]})
    spec["members"][0]["address"] = address
    with (
        testbed.network.gateway(gateway, [address]),
        testbed.cluster(testbed.build("wrong-gateway", spec)) as cluster,
    ):
        (member,) = cluster.members
        member.machine.power_on()
        _wait_for_apt_error(member)

        spec["network"]["gateway"] = gateway
        (cluster.folder / "spec.yaml").write_text(yaml.safe_dump(spec))
        output = cluster.imagegen("build", "spec.yaml", "--force")
        [command] = re.findall(r"(?m)^ +imagegen (build .*)", output)
        require(quote("remove `token`") in output, output)  # the example sets it
        (cluster.folder / "spec.yaml").write_text(yaml.safe_dump(spec | {"token": None}))
        cluster.imagegen(*shlex.split(command))
        member.machine.shut_down()
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        cluster.imagegen("status", "spec.yaml")
    return f"healthy after `imagegen {command}` and one boot"


def start_over(testbed: Testbed) -> str:
    """Give new seeds to a container: first while it waits for other members, then with data."""

    def build(members: int, *flags: str) -> Path:
        spec = testbed.example(members, token=None)
        return testbed.build("start-over", spec, *flags) / "members" / spec["members"][0]["name"]

    with testbed.container(build(3)) as machine:
        machine.power_on()
        machine.wait_for_success("grep start-check /var/lib/imagegen/result.json")
        for text in (": healthy:", "skipped seed"):
            machine.add_seed(build(1, "--new-cluster", "--offline"))
            machine.reboot()
            machine.wait_for_text(text)
        machine.wait_for_success("systemctl is-active etcd")
    return "took the new seed without data, and skipped the next one with data"


def _wait_for_apt_error(member: Member) -> None:
    """Check that the console and the result contain apt's error."""
    member.machine.wait_for_line(rf"{member.state_line('installing')} .*[EW]: ", FIRST_BOOT)
    result = member.result()
    require(result["state"] == "installing", f"{member.name}: {result}")
    require("10.240.0.1" in result["reason"], f"{member.name}: {result}")
    require(result["hint"], f"{member.name}: {result}")


def power_cuts(testbed: Testbed) -> str:
    """Cut the power at each step of first boot, and wait until the member becomes healthy.

    Each time, the guest loses what it has not yet written to its disk.
    """
    with testbed.cluster(testbed.build("power-cuts", example(1))) as cluster:
        (member,) = cluster.members
        moments = ["Cloud-init v.* running 'init'", "Cloud-init v.* running 'modules:config'"]
        moments += map(member.state_line, ("waiting", "installing", "starting"))
        began_again = 0
        for moment in moments:
            member.machine.power_on()
            member.machine.wait_for_line(moment, FIRST_BOOT)
            began_again += bool(member.machine.console.find("cloud-init starts again"))
            member.machine.power_off()
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        drill.put(cluster, "acknowledged")
        member.machine.power_off()
        member.machine.power_on()
        cluster.wait_until_serving()
        drill.wait_for_copy(cluster, member, "acknowledged")
    require(began_again, "no power cut was early enough for cloud-init to start again")
    return f"healthy after {len(moments)} power cuts; cloud-init started again {began_again} times"


def data_disk(testbed: Testbed) -> str:
    """Format a data disk once, reuse it on a new machine, and do not start etcd without it."""
    disk = testbed.work / "data.qcow2"
    create_disk(disk)
    plan = {"device": "/dev/disk/by-id/virtio-data"}
    spec = example(1, data_disk=plan)
    with testbed.cluster(testbed.build("data-disk", spec)) as cluster:
        (member,) = cluster.members
        member.machine.power_on()
        member.machine.wait_for_line(
            rf"{member.state_line('waiting')} .*{plan['device']} is missing", FIRST_BOOT
        )
        drill.check_given_up(member)

        member.machine.shut_down()
        member.machine.data_disk = disk
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        file_system = _check_file_system(member)
        drill.put(cluster, "on the disk")

        member.machine.reboot()
        cluster.wait_until_serving()
        require(
            _check_file_system(member) == file_system,
            "the file system has changed during the reboot",
        )
        drill.wait_for_copy(cluster, member, "on the disk")

        member.machine.shut_down()
        spec["members"][0]["generation"] = 2
        testbed.build("data-disk", spec)
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        instance = member.result()["instance_id"]
        require(instance.endswith("-g2"), f"first boot has the old instance-id {instance}")
        require(
            _check_file_system(member) == file_system,
            "the disk was formatted again in the second generation",
        )
        drill.wait_for_copy(cluster, member, "on the disk")

        member.machine.shut_down()
        member.machine.data_disk = None
        member.machine.power_on()
        member.machine.wait_for_line(not_prose("Dependency failed for .*etcd"), LATER_BOOT)
        member.machine.wait(member.machine.answers, "answers", LATER_BOOT)
        drill.check_given_up(member)
    return f"file system {file_system.split()[0]} from the first start to the second generation"


def _check_file_system(member: Member) -> str:
    """Check that etcd's data is on the data disk, which was mounted before etcd started."""
    label, uuid = member.sh("findmnt -no LABEL,UUID --target /var/lib/etcd/data/member").split()
    require(label == "etcd-data", f"the data is on {label}")
    times = member.sh(
        "systemctl show --value -p ActiveEnterTimestampMonotonic var-lib-etcd.mount; "
        "systemctl show --value -p ExecMainStartTimestampMonotonic etcd.service"
    )
    mounted, started = (int(word) for word in times.split())
    require(0 < mounted < started, f"mounted at {mounted} µs, etcd started at {started} µs")
    return uuid


def scrub(testbed: Testbed) -> str:
    """Remove all other copies of the keys with ``after_boot: scrub``, and reboot."""
    spec = testbed.example(1, after_boot="scrub")
    with testbed.cluster(testbed.build("scrub", spec)) as cluster:
        (member,) = cluster.members
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        _check_keys(cluster, member)
        before = drill.identity(member), member.result()
        drill.put(cluster, "kept")
        member.machine.reboot()
        cluster.wait_until_serving()
        require(
            (drill.identity(member), member.result()) == before,
            "the identity of the machine has changed",
        )
        drill.wait_for_copy(cluster, member, "kept")
        _check_keys(cluster, member)
        status = member.machine.run("cloud-init", "status").stdout
        require("status: disabled" in status, f"cloud-init: {status}")
        hint = member.result()["hint"]
        require(hint.startswith("detach the seed"), f"the hint is {hint!r}")
    return "the key is only in /etc/etcd, before and after a reboot"


def _check_keys(cluster: VirtualCluster, member: Member) -> None:
    """Check that only etcd's directory contains the key, in all files newer than the image."""
    (key,) = member.sh("ls /etc/etcd/*-key.pem").split()
    # The third line is unique to this key, and is not in the arguments of any other program.
    files = member.sh(
        f"line=$(sed -n 3p {shlex.quote(key)}); test ${{#line}} -gt 30; "
        "find / /run /dev/shm /tmp -xdev -type f -newer /etc/.updated -print0 | "
        'xargs -0 grep -lF -e "$line" | sort -u'
    )
    require(files.split() == [key], f"{member.name}: the key is also in {files}")


def split(testbed: Testbed) -> str:
    """Provide private keys on a separate disk that is attached later."""
    spec = example(1, secrets="split")
    (stranger,) = testbed.build("stranger", spec).glob("members/*/keys.iso")
    with testbed.cluster(testbed.build("split", spec)) as cluster:
        (member,) = cluster.members
        right, member.machine.keys = member.machine.keys, None
        label = read_seed(right.read_bytes()).label
        member.machine.power_on()
        waiting = quote(rf"{member.state_line('waiting')} .*private keys")
        member.machine.wait_for_line(f"{waiting} are missing: .*{label}", FIRST_BOOT)
        member.machine.wait(lambda: _waits_for_keys(member), "waits for its keys", LATER_BOOT)
        drill.check_given_up(member)
        files_with_keys = member.sh(
            "grep -rlsF 'PRIVATE KEY-----' /etc/etcd /etc/imagegen /var/lib/cloud /run || true"
        )
        require(not files_with_keys, f"{member.name} has a key: {files_with_keys}")

        wrong = testbed.work / "wrong-keys.iso"
        files = {file.name: file.content for file in read_seed(stranger.read_bytes()).files}
        wrong.write_bytes(build_image(files, when=datetime.now(UTC), label=label))
        member.machine.plug(wrong, "wrong")
        member.machine.wait_for_line(f"{waiting}: .* does not match ", LATER_BOOT)
        member.machine.unplug("wrong")
        member.machine.plug(right, "keys")
        cluster.wait_for_state("healthy")
        line = member.machine.wait_for_line(rf"{member.state_line('starting')} .* from {label}", 1)
        require("detach" in line.text, f"{member.name}: {line.text}")
        member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
        drill.check_first_boot(member)
        member.machine.unplug("keys")
        drill.check_membership(cluster)
        drill.check_reads(cluster, "split")
        drill.reboot(cluster, testbed)
    return f"keys copied from {label}; a wrong key was rejected"


def _waits_for_keys(member: Member) -> bool:
    """Tell whether first boot has ended and systemd is waiting for the keys."""
    states = member.sh("systemctl is-active imagegen-firstboot.service imagegen-keys.path || true")
    return states.split() == ["inactive", "active"]


def external(testbed: Testbed) -> str:
    """Let the operator copy the private keys to the members, at first the wrong ones."""
    spec = testbed.example(3, secrets="external", pki={"layout": "separate"})
    output = testbed.build("external", spec)
    with testbed.cluster(output) as cluster:
        first, *remaining = cluster.members
        cluster.power_on(seed=0, stagger=0)
        for member in cluster.members:
            waits = rf"{member.state_line('waiting')} .* no /etc/etcd/server-key.pem"
            member.machine.wait_for_line(waits, FIRST_BOOT)
            member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
            member.machine.wait(
                lambda m=member: _waits_for_keys(m), "waits for its keys", LATER_BOOT
            )  # type: ignore[misc]
            drill.check_given_up(member)
        first.machine.reboot()
        first.machine.wait(lambda: _waits_for_keys(first), "waits again", LATER_BOOT)

        waits = quote(rf"{first.state_line('waiting')} .*private keys: /etc/etcd/peer-key.pem ")
        _copy_key(output, first, first.name, "server-key.pem")
        first.machine.wait_for_line(f"{waits}is missing", LATER_BOOT)
        _copy_key(output, first, remaining[0].name, "peer-key.pem")
        first.machine.wait_for_line(f"{waits}does not match", LATER_BOOT)
        for member in cluster.members:
            _copy_key(output, member, member.name, "server-key.pem")
            _copy_key(output, member, member.name, "peer-key.pem")
        cluster.wait_for_state("healthy")
        for member in cluster.members:
            member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
            drill.check_first_boot(member)
            modes = member.sh("stat -c '%U %a' /etc/etcd/*-key.pem").splitlines()
            require(modes == ["etcd 400"] * 2, f"{member.name}: {modes}")
        drill.check_membership(cluster)
        drill.check_reads(cluster, "external")
    return "waited for the keys, also after a reboot; missing and wrong keys were reported"


def _copy_key(output: Path, member: Member, owner: str, name: str) -> None:
    key = output / "members" / owner / "keys" / name
    member.machine.write(f"/etc/etcd/{name}", key.read_text())


def http(testbed: Testbed) -> str:
    """Serve the documents over HTTP, and provide the private keys on a disk."""
    spec = example(1, network={"dhcp": True})
    folder = testbed.work / "http"
    flags = ("--target", "nocloud-dir", "--seed-url", "http://10.240.0.1:8080")
    output = testbed.build("http", spec, *flags)
    served = output / "nocloud-dir"
    for document in served.glob("*/*-data"):
        require(b"PRIVATE KEY-----" not in document.read_bytes(), f"{document} has a key")
    leases = {member["mac"]: member["address"] for member in spec["members"]}
    with (
        WebServer(testbed.network, served, folder / "http.log", port=8080),
        serve_dhcp(testbed.network, leases, folder / "dhcp.log"),
        testbed.cluster(output) as cluster,
    ):
        for member in cluster.members:
            arguments = (served / member.name / "boot-arguments").read_text().splitlines()
            # This form works in Debian 12's cloud-init, but is deprecated in later versions.
            serials = [line.partition("serial=")[2] for line in arguments if "serial=" in line]
            member.machine.serial = serials[testbed.image.release.codename == "bookworm"]
        figures = drill.form(cluster, seed=0, stagger=0)
        source = cluster.members[0].sh("cat /var/lib/cloud/instance/datasource")
        require("http://10.240.0.1:8080" in source, f"it took {source}")
        for member in cluster.members:
            member.machine.keys = None
        drill.reboot(cluster, testbed)
    return "; ".join(f"{f.member} healthy after {f.healthy:.0f} s" for f in figures)


def restored(testbed: Testbed) -> str:
    """Restore a cluster's snapshot in a new cluster on new machines."""
    spec = example(1)
    with testbed.cluster(testbed.build("restored", spec)) as cluster:
        drill.form(cluster, seed=0, stagger=0)
        for number in range(20):
            drill.put(cluster, f"kept {number}")
        old = cluster.cluster_id
        cluster.imagegen("snapshot", "save", "spec.yaml", "before.db")
        drill.put(cluster, "after the snapshot")
    spec["token"] = "a-new-one"
    output = testbed.build("restored", spec, "--new-cluster", "--from-snapshot", "before.db")
    with testbed.cluster(output) as cluster:
        require(cluster.cluster_id != old, "the new cluster has the old one's ID")
        for member in cluster.members:
            member.machine.extra = output / "snapshot.iso"
        cluster.power_on(seed=0, stagger=0)
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        for member in cluster.members:
            drill.wait_for_copy(cluster, member, "kept 19")
        drill.check_reads(cluster, "a new life")
    return f"cluster {old} lives on as {cluster.cluster_id}"


SCENARIOS = [
    Scenarios(
        "scenarios",
        [TRIXIE, BOOKWORM],
        {
            "advertised": advertised,
            "source-down": source_down,
            "wrong-gateway": wrong_gateway,
            "start-over": start_over,
            "late": late,
            "scrub": scrub,
            "external": external,
        },
    ),
    Scenarios("scenarios", [TRIXIE], {"ide-cd": partial(attachments, bus="ide")}, NeedsVm.DISKS),
    Scenarios(
        "scenarios", [BOOKWORM], {"scsi-cd": partial(attachments, bus="scsi")}, NeedsVm.DISKS
    ),
    Scenarios("scenarios", [FORKY], {"restored": restored}, NeedsVm.DISKS),
    Scenarios("scenarios", [TRIXIE], {"rented": rented, "twins": twins}, NeedsVm.MAC_ADDRESSES),
    Scenarios("scenarios", [TRIXIE], {"data-disk": data_disk}, NeedsVm.UDEV),
    Scenarios("scenarios", [TRIXIE], {"split": split}, NeedsVm.HOTPLUG),
    Scenarios("scenarios", [TRIXIE, BOOKWORM], {"http": http}, NeedsVm.DATA_SOURCE),
    Scenarios("scenarios", [TRIXIE, BOOKWORM], {"power-cuts": power_cuts}, NeedsVm.PAGE_CACHE),
]
