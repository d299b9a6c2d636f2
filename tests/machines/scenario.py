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
from tests.harness.virtual.container import INTERFACE, Container
from tests.harness.virtual.machine import Machine
from tests.harness.virtual.network import WebServer, router, serve_dhcp
from tests.harness.virtual.testbed import EXAMPLE, Testbed, example
from tests.helpers.quotations import not_prose, quote

from . import drill
from .backup import backed_up
from .drill import require
from .existing import existing
from .golden import golden, golden_package, golden_release
from .install import (
    bundle,
    bundle_faults,
    pin_files,
    release,
    release_archive,
    release_faults,
    serve_release,
    upgrade_cut,
    upgraded,
)
from .next_debian import next_debian
from .plain import plain, plain_release
from .renewal import fetched
from .selection import ARM_TRIXIE, BOOKWORM, FORKY, HARDENED, TRIXIE, UBUNTU_LIKE, Scenarios

NETWORKS = EXAMPLE.with_name("networks.yaml")


def attachments(testbed: Testbed) -> str:
    """Provide seeds as SCSI CD, IDE CD and directory, without DNS, NTP or a default route."""
    spec = example(3, network={"prefix": 24})
    with testbed.cluster(testbed.build("attachments", spec)) as cluster:
        scsi, ide, directory = cluster.members
        scsi.machine.bus, ide.machine.bus = "scsi", "ide"
        _write_seed_into_image(testbed, directory)
        figures = drill.form(cluster, seed=0, stagger=0)
        for member in cluster.members:
            routes = member.sh("ip route show default; ip -6 route show default")
            require(not routes, f"{member.name} has a default route: {routes}")
            servers = member.sh("cat /etc/resolv.conf 2>/dev/null | grep ^nameserver || true")
            require(not servers, f"{member.name} has a name server: {servers}")
            clock = member.sh("timedatectl show --property=NTPSynchronized")
            require("no" in clock, f"{member.name} has a time server: {clock}")
        source = directory.sh("cat /var/lib/cloud/instance/datasource")
        require("/var/lib/cloud/seed/nocloud" in source, f"it took {source}")
        drill.reboot(cluster, testbed)  # for the member whose seed is a directory
    return "; ".join(f"{f.member} healthy after {f.healthy:.0f} s" for f in figures)


def _write_seed_into_image(testbed: Testbed, member: Member) -> None:
    """Write the seed into the member's image, as an image builder would."""
    assert member.machine.seed
    documents = member.machine.seed.parent
    files = {
        f"/var/lib/cloud/seed/nocloud/{name}": (documents / name).read_bytes()
        for name in ("user-data", "meta-data", "network-config")
    }
    member.machine.image = testbed.image.with_files(files, testbed.work / "baked")
    member.machine.seed = None
    member.machine.reset_disks()


def advertised(testbed: Testbed) -> str:
    """Announce additional IPv6 addresses, which members must not use: no certificate has them."""
    with serve_release(testbed, "advertised") as install:
        spec = example(3, network={"prefix": 64}, install=install)
        for number, plan in enumerate(spec["members"], 11):
            plan["address"] = f"fd00:240::{number}"
        with (
            testbed.cluster(testbed.build("advertised", spec)) as cluster,
            router(testbed.network, testbed.work / "router.log"),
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
    with testbed.cluster(testbed.build("late", example(3))) as cluster:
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
        with Machine(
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
    with testbed.cluster(testbed.build("source-down", example(1))) as cluster:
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
            member.machine.console.begin_boot()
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
    spec = example(1, network={"prefix": 24, "gateway": "10.241.0.254", "dns": [gateway]})
    spec["members"][0]["address"] = address
    with (
        testbed.cluster(testbed.build("wrong-gateway", spec)) as cluster,
        testbed.network.gateway(gateway, [address]),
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
        spec = example(members, token=None)
        spec["members"][0].update(interface=INTERFACE, mac=None)
        return testbed.build("start-over", spec, *flags) / "members" / spec["members"][0]["name"]

    with Container(testbed, build(3)) as machine:
        machine.wait_for_success("grep start-check /var/lib/imagegen/result.json")
        machine.reboot(build(1, "--new-cluster", "--offline"))
        machine.wait_for_text(": healthy:")
        machine.reboot(build(1, "--new-cluster", "--offline"))
        machine.wait_for_text("skipped seed")
        machine.wait_for_success("systemctl is-active etcd", boot=3)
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

        member.machine.console.begin_boot()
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
        member.machine.wait(member.machine.agent.answers, "answers", LATER_BOOT)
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
    with testbed.cluster(testbed.build("scrub", example(1, after_boot="scrub"))) as cluster:
        (member,) = cluster.members
        member.machine.power_on()
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
        _check_keys(cluster, member)
        before = drill.identity(member), member.result()
        drill.put(cluster, "kept")
        member.machine.console.begin_boot()
        member.machine.reboot()
        cluster.wait_until_serving()
        require(
            (drill.identity(member), member.result()) == before,
            "the identity of the machine has changed",
        )
        drill.wait_for_copy(cluster, member, "kept")
        _check_keys(cluster, member)
        status = member.machine.agent.run("cloud-init", "status").stdout
        require("status: disabled" in status, f"cloud-init: {status}")
        spared = member.result()["hint"]
    return f"the key is only in /etc/etcd, before and after a reboot; hint: {spared}"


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
    spec = example(3, secrets="split")
    output = testbed.build("split", spec)
    with testbed.cluster(output) as cluster:
        early, second, late = cluster.members
        label, right = _get_label(late), late.machine.keys
        assert right
        late.machine.keys = None
        cluster.power_on(seed=0, stagger=0)
        waiting = quote(rf"{late.state_line('waiting')} .*private keys")
        late.machine.wait_for_line(f"{waiting} are missing: .*{label}", FIRST_BOOT)
        late.machine.wait(lambda: _waits_for_keys(late), "waits for its keys", LATER_BOOT)
        drill.check_given_up(late)
        files_with_keys = late.sh(
            "grep -rlsF 'PRIVATE KEY-----' /etc/etcd /etc/imagegen /var/lib/cloud /run || true"
        )
        require(not files_with_keys, f"{late.name} has a key: {files_with_keys}")

        wrong = testbed.work / "wrong-keys.iso"
        files = {file.name: file.content for file in read_seed(_read_keys(early)).files}
        wrong.write_bytes(build_image(files, when=datetime.now(UTC), label=label))
        late.machine.plug(wrong, "wrong")
        late.machine.wait_for_line(f"{waiting}: .* does not match ", LATER_BOOT)
        late.machine.unplug("wrong")
        late.machine.plug(right, "keys")
        late.machine.keys = right
        cluster.wait_for_state("healthy")
        for member in cluster.members:
            taken = rf"{member.state_line('starting')} .* from {_get_label(member)}"
            line = member.machine.wait_for_line(taken, 1)
            require("detach" in line.text, f"{member.name}: {line.text}")
            member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
            drill.check_first_boot(member)
            member.machine.unplug("keys")
            member.machine.keys = None
        drill.check_membership(cluster)
        drill.check_reads(cluster, "split")
        drill.reboot(cluster, testbed)
        require(second.result()["state"] == "healthy", f"{second.result()}")
    return f"keys copied from {label} and two other disks; a wrong key was rejected"


def _read_keys(member: Member) -> bytes:
    assert member.machine.keys
    return member.machine.keys.read_bytes()


def _get_label(member: Member) -> str:
    """Return the label of the disk with a member's keys."""
    return read_seed(_read_keys(member)).label


def _waits_for_keys(member: Member) -> bool:
    """Tell whether first boot has ended and systemd is waiting for the keys."""
    states = member.sh("systemctl is-active imagegen-firstboot.service imagegen-keys.path || true")
    return states.split() == ["inactive", "active"]


def external(testbed: Testbed) -> str:
    """Let the operator copy the private keys to the members, at first the wrong ones."""
    spec = example(3, secrets="external", pki={"layout": "separate"})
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
        first.machine.console.begin_boot()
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
    member.machine.agent.write(f"/etc/etcd/{name}", key.read_text())


def http(testbed: Testbed) -> str:
    """Serve the documents over HTTP, and provide the private keys on a disk."""
    spec = example(3, network={"dhcp": True})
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


SCENARIOS = [
    Scenarios(
        "scenarios",
        [TRIXIE, BOOKWORM],
        {
            "attachments": attachments,
            "advertised": advertised,
            "source-down": source_down,
            "wrong-gateway": wrong_gateway,
            "start-over": start_over,
            "power-cuts": power_cuts,
        },
    ),
    Scenarios("netplan", [TRIXIE], {"rented": rented, "existing": existing}),
    Scenarios("losses", [TRIXIE, BOOKWORM], {"late": late, "twins": twins}),
    Scenarios("disks", [TRIXIE, BOOKWORM], {"data-disk": data_disk, "scrub": scrub}),
    Scenarios("payloads", [TRIXIE, BOOKWORM], {"split": split, "external": external, "http": http}),
    Scenarios("install", [TRIXIE, BOOKWORM, FORKY], {"release": release, "bundle": bundle}),
    Scenarios("arm64", [ARM_TRIXIE], {"release-alone": partial(release, members=1)}),
    Scenarios(
        "faults",
        [TRIXIE, BOOKWORM],
        {"release-faults": release_faults, "bundle-faults": bundle_faults},
    ),
    Scenarios("upgrade", [TRIXIE, BOOKWORM], {"upgraded": upgraded, "upgrade-cut": upgrade_cut}),
    Scenarios(
        "plain",
        [TRIXIE, BOOKWORM],
        {
            "plain": plain,
            "plain-of-five": partial(plain, members=5),
            "plain-release": plain_release,
        },
    ),
    Scenarios("next", [BOOKWORM], {"next-debian": next_debian}),
    Scenarios("timers", [TRIXIE, BOOKWORM], {"backed-up": backed_up, "fetched": fetched}),
    Scenarios("golden", [TRIXIE, BOOKWORM], {"golden": golden, "golden-release": golden_release}),
    Scenarios("packer", [TRIXIE], {"golden-one": partial(golden, count=1)}),
    Scenarios("ubuntu", [UBUNTU_LIKE], {"golden-package": golden_package}),
    Scenarios("hardened", [HARDENED], {"golden-release": golden_release}),
]
