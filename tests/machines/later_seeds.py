"""Members meet wrong, old and new seeds. These are containers."""

import base64
import gzip
import json
import random
import re
from functools import partial
from pathlib import Path

from imagegen.documents import guest
from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines, read_named_section, read_section
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.git import export

from .drill import require
from .events import CLIENTS, RELEASE_0_6, RELEASE_0_7, SITE, change_members, check_unchanged
from .hints import list_findings, type_hint, wait_for_cause
from .selection import CLOUD_BOOKWORM, CLOUD_TRIXIE, Scenarios

_DESCRIBE = "sha256sum /etc/etcd/* /etc/default/etcd /etc/passwd; readlink /etc/localtime"
_OTHER_USE = {
    "packages": ["restic"],
    "write_files": [{"path": "/root/web-file", "content": "x"}],
    "runcmd": ["touch /root/web-command"],
}
_OTHER_SITE = {
    "timezone": "Asia/Tokyo",
    "users": ["default", "eve"],
    "bootcmd": ["useradd mallory"],
}


def start_cluster(cluster: ContainerCluster) -> None:
    """Boot the members, and give them data."""
    cluster.build_and_boot()
    cluster.wait_until_healthy()
    cluster.etcdctl("put before kept")


def build_next_generation(cluster: ContainerCluster) -> None:
    """Raise the generation of each member."""
    for member in cluster.spec["members"]:
        member["generation"] = member.get("generation", 1) + 1
    cluster.imagegen("build --force")


def _take_next_generation(cluster: ContainerCluster) -> None:
    build_next_generation(cluster)
    cluster.reboot(with_new_seeds=True)
    check_unchanged(cluster)
    generation = cluster.spec["members"][0]["generation"]
    cluster.machines[0].wait_for_success(f"ls /var/lib/imagegen/finished-*-g{generation}")


def _build_other_seed(cluster: ContainerCluster, address: str = "10.240.0.21") -> Path:
    member = cluster.spec["members"][0] | {"name": "other-1", "address": address}
    spec = cluster.spec | {"cluster": "other", "members": [member], "extra_user_data": _OTHER_SITE}
    (cluster.folder / "other.json").write_text(json.dumps(spec))
    cluster.sh(
        "rm -rf other; mkdir other; cd other; mv ../other.json a.yaml; imagegen build a.yaml"
    )
    return cluster.folder / "other/out/other/members/other-1"


def write_seed(cluster: ContainerCluster, name: str, config: dict) -> Path:
    """Return a seed that imagegen has not built, with the first member's network."""
    cluster.sh(f"cp -r {cluster.get_seed('demo-1')} {name}")
    (cluster.folder / name / "user-data").write_text(f"#cloud-config\n{json.dumps(config)}")
    (cluster.folder / name / "meta-data").write_text(f"instance-id: {name}\n")
    return cluster.folder / name


def _check_skipped(cluster: ContainerCluster, seed: Path, index: int = 0) -> None:
    machine = cluster.machines[index]
    before = machine.sh(_DESCRIBE), machine.read_console().count("skipped seed") + 1
    cluster.reboot_with(seed, index)
    machine.wait_for_success("systemctl is-active cloud-config")
    after = machine.sh(_DESCRIBE), machine.read_console().count("skipped seed")
    require(before == after, f"{before} became {after}")


def _another_cluster(cluster: ContainerCluster) -> None:
    seed = _build_other_seed(cluster)
    for script in ("true", "cloud-init clean"):
        cluster.machines[0].sh(script)
        _check_skipped(cluster, seed)
        cluster.reboot(with_new_seeds=True)
        check_unchanged(cluster)
        cluster.machines[0].sh('test "$(hostname)" = demo-1')


def _start_over_and_undo(cluster: ContainerCluster) -> None:
    generation = cluster.sh("basename $(readlink pki/demo/current)").strip()
    cluster.imagegen("build --new-cluster --offline --force")
    _check_skipped(cluster, cluster.get_seed("demo-1"))
    cluster.wait_for_boots()
    status = cluster.try_sh("imagegen status --json").stdout
    require("abandoned-cluster" in status and "store use" in status, status)
    cluster.sh(f"imagegen store use {generation} cluster.yaml; imagegen build --force")
    check_unchanged(cluster)


def _newer_then_older(cluster: ContainerCluster) -> None:
    cluster.sh(f"cp -r {cluster.get_seed('demo-1')} older")
    _take_next_generation(cluster)
    _check_skipped(cluster, cluster.folder / "older")
    check_unchanged(cluster)


def _older_revocations(cluster: ContainerCluster) -> None:
    build_next_generation(cluster)
    cluster.imagegen("certs revoke --serial 7 --ssh --yes")
    _check_skipped(cluster, cluster.get_seed("demo-1"))
    check_unchanged(cluster)


def _written_by_hand(cluster: ContainerCluster) -> None:
    settings = {"path": guest.ETCD_DEFAULTS, "content": "ETCD_LOG_OUTPUTS=/mine\n"}
    cluster.reboot_with(write_seed(cluster, "mine", {"write_files": [settings]}))
    cluster.machines[0].wait_for_success(f"grep mine {guest.ETCD_DEFAULTS}")
    _take_next_generation(cluster)


def _built_by_0_6(cluster: ContainerCluster) -> None:
    cluster.source = export(RELEASE_0_6, cluster.folder)
    cluster.reboot_with(_build_other_seed(cluster))
    cluster.source = ROOT
    cluster.machines[0].wait_for_success(f"grep other-1 {guest.ETCD_DEFAULTS}")
    if cluster.spec["first_boot"] == "plain":
        section = read_section("seeds", "If the wrong seed has replaced the member's files")
        cluster.machines[0].sh("\n".join(list_shell_lines(section)))
    _take_next_generation(cluster)


def _unmounted_then_emptied(cluster: ContainerCluster) -> None:
    [machine] = cluster.machines
    machine.sh("systemctl stop etcd; umount /var/lib/etcd; sed -i 's,^/srv/volume,#&,' /etc/fstab")
    status = cluster.try_sh("imagegen status --ssh --json").stdout
    require("needs a mount at /var/lib/etcd" in status, status)
    cluster.imagegen("build --new-cluster --offline --force")
    _check_skipped(cluster, cluster.get_seed("demo-1"))
    machine.sh("sed -i 's,^#/srv,/srv,' /etc/fstab; rm -r /srv/volume/member")
    cluster.reboot()
    cluster.wait_until_healthy()


def _other_use(cluster: ContainerCluster) -> None:
    [machine] = cluster.machines
    cluster.imagegen("apply --ssh --yes")
    machine.sh("test ! -e /usr/bin/restic; cloud-init clean")
    cluster.reboot_with(write_seed(cluster, "web", _OTHER_USE))
    machine.wait_for_success("ls /usr/bin/restic /root/web-file /root/web-command")


def _uninstalled(cluster: ContainerCluster) -> None:
    [machine] = cluster.machines
    machine.sh(f"systemctl stop etcd; sh {guest.UNINSTALL_SCRIPT}")
    cluster.reboot()
    cluster.wait_for_boots()
    left = machine.sh("find /etc/etcd /usr/local/lib -type f; find /etc/systemd -name '*imagegen*'")
    require(not left, f"these files are left: {left}")
    machine.sh("ls /etc/hosts /srv/volume/member; ! systemctl is-enabled etcd")


#: Each event happens to the machine that has had all earlier ones.
SEED_EVENTS = {
    "another cluster's seed, then its own": _another_cluster,
    "a new cluster at the same address, then the undo": _start_over_and_undo,
    "a higher generation, then the older one": _newer_then_older,
    "a higher generation with older revocations": _older_revocations,
    "user-data that overwrites etcd's settings": _written_by_hand,
    "a wrong seed of 0.6.0": _built_by_0_6,
    "a new cluster while the mount is missing, and once it is empty": _unmounted_then_emptied,
    "unrelated user-data after apply": _other_use,
    "the uninstall script": _uninstalled,
}


def later_seeds(testbed: Testbed, *, first_boot: str) -> str:
    """Run all events."""
    settings = {"first_boot": first_boot, "extra_user_data": SITE, "clients": CLIENTS}
    reason = "its last event uninstalls the member"
    with ContainerCluster(testbed, 1, no_power_cut=reason, **settings) as cluster:
        cluster.build_and_boot()
        change_members(cluster)
        for name, event in SEED_EVENTS.items():
            print(f"  {name}", flush=True)
            event(cluster)
    return f"{len(SEED_EVENTS)} events"


def older_member(testbed: Testbed, *, release: str) -> str:
    """Give a member of an older release `apply`, a wrong seed, and a new generation."""
    with ContainerCluster(testbed, 1, clients=CLIENTS) as cluster:
        cluster.source = export(release, cluster.folder)
        cluster.build_and_boot()
        change_members(cluster)
        cluster.source = ROOT
        cluster.imagegen("apply --ssh --yes")
        _another_cluster(cluster)
        _take_next_generation(cluster)
    return "it kept its files, and took its own newer seed"


def never_applied(testbed: Testbed) -> str:
    """Give a plain member of 0.6.0 its rebuilt seed, and then a new generation."""
    with ContainerCluster(testbed, 1, first_boot="plain") as cluster:
        cluster.source = export(RELEASE_0_6, cluster.folder)
        start_cluster(cluster)
        cluster.source = ROOT
        cluster.imagegen("build --force")
        cluster.machines[0].sh("rm /var/lib/cloud/instance/obj.pkl")  # an ISO is never cached
        cluster.reboot(with_new_seeds=True)
        cluster.wait_until_healthy()
        cluster.machines[0].sh(f"test ! -e {guest.SEED_SCRIPT}")
        _take_next_generation(cluster)
    return "only the new generation was applied"


def without_script(testbed: Testbed, *, first_boot: str, padding: int) -> str:
    """Boot as on EC2, from user-data that 0.12.0 has fitted into the limit without seed.sh."""
    noise = base64.b64encode(random.Random(1).randbytes(padding)).decode()
    site = {"write_files": [{"path": "/root/noise", "content": noise}]}
    settings = {"first_boot": first_boot, "extra_user_data": site, "clients": CLIENTS}
    with ContainerCluster(testbed, 1, **settings) as cluster:
        cluster.source = export("0.12.0", cluster.folder)
        cluster.imagegen("build")
        seed = write_seed(cluster, "i-123", {})
        cluster.imagegen(f"render --member demo-1 --encoding gzip >{seed}/user-data")
        cluster.source = ROOT
        require(b"offer()" not in gzip.decompress((seed / "user-data").read_bytes()), "it has room")
        machine = cluster.boot(seed)
        cluster.wait_until_healthy()
        require(guest.SEED_SCRIPT in cluster.imagegen("diff --ssh"), "the gap is not reported")
        change_members(cluster)
        machine.sh("cloud-init clean")
        cluster.reboot()
        check_unchanged(cluster)
    return "apply added the protection"


def hidden_data(testbed: Testbed, *, first_boot: str) -> str:
    """Give three members a new generation, whose mount hides their data."""
    with ContainerCluster(testbed, 3, first_boot=first_boot, token="a/b$c") as cluster:
        start_cluster(cluster)
        cluster.spec["extra_user_data"] = SITE
        build_next_generation(cluster)
        cluster.reboot(with_new_seeds=True)
        for machine in cluster.machines:
            machine.wait_for_text("used to contain data")
            machine.sh("test ! -e /var/lib/etcd/member")
        _check_skipped(cluster, _build_other_seed(cluster))
        cluster.reboot_with(cluster.get_seed("demo-1"))
        for machine in cluster.machines:
            [hint, *_] = (f["hint"] for f in list_findings(cluster) if f["where"] == machine.name)
            type_hint(cluster, machine.name, hint)
        check_unchanged(cluster)
    return "all three refused, and served once the data was moved"


def swapped_seed(testbed: Testbed) -> str:
    """Boot demo-3 with the seed of demo-2, which reboots meanwhile."""
    with ContainerCluster(testbed, 3) as cluster:
        start_cluster(cluster)
        _check_skipped(cluster, cluster.get_seed("demo-2"), 2)
        cluster.reboot_with(None, 1)
        cluster.machines[1].wait_for_text("another machine uses")
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        check_unchanged(cluster)
    return "both members came back without a command"


def kept_disk(testbed: Testbed) -> str:
    """Give a new machine a member's data and a wrong seed, and then the right one."""
    with ContainerCluster(testbed, 1) as cluster:
        start_cluster(cluster)
        old = cluster.machines.pop()
        data = old.sh("systemctl stop etcd; tar -cJ /var/lib/etcd | base64")
        old.sh("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff")
        machine = cluster.boot(write_seed(cluster, "new", {}))
        machine.wait_for_success(f"echo '{data}' | base64 -d | tar -xJ -C /")
        cluster.reboot_with(_build_other_seed(cluster, cluster.spec["members"][0]["address"]))
        machine.wait_for_text("other-1: refused")
        steps = read_named_section(wait_for_cause(cluster, "refused-start", "demo-1")["hint"])
        [seed] = re.findall(r"Attach .*`(\S+)/seed.iso`", steps)
        cluster.reboot_with(cluster.folder / seed)
        cluster.sh("\n".join(list_shell_lines(steps)))
        check_unchanged(cluster)
    return "the data's own seed made it the member"


def interrupted(testbed: Testbed, *, first_boot: str) -> str:
    """Kill a machine before `runcmd`, and empty some files. Then let the site reboot it."""
    lost = f"/etc/etcd/ca.pem {guest.ETCD_DEFAULTS} {guest.SEED_SCRIPT}"
    script = f"#!/bin/sh\nmkdir /root/cut || exit 0\ntruncate -s 0 {lost}\n"
    script += "kill -STOP $PPID\nreboot -ff\n"
    cut = {"path": "/var/lib/cloud/scripts/per-boot/cut", "permissions": "0755", "content": script}
    site = {
        "write_files": [cut],
        "runcmd": ["echo >>/root/runs"],
        "power_state": {"mode": "reboot"},
    }
    with ContainerCluster(testbed, 1, first_boot=first_boot, extra_user_data=site) as cluster:
        cluster.build_and_boot()
        [machine] = cluster.machines
        machine.wait_for_success("test /root/runs -ot /run/systemd/system -a -s /root/runs")
        cluster.wait_until_healthy()
        machine.sh(f'test -s {guest.SEED_SCRIPT}; test "$(wc -l </root/runs)" = 1')
        require(machine.boots == 3, f"it booted {machine.boots} times")
    return "cloud-init wrote the files again, and the site's command ran once"


SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_BOOKWORM],
        {
            "later-seeds-plain": partial(later_seeds, first_boot="plain"),
            "without-script": partial(without_script, first_boot="guarded", padding=1000),
        },
    ),
    Scenarios(
        "events",
        [CLOUD_TRIXIE],
        {
            "later-seeds": partial(later_seeds, first_boot="guarded"),
            "without-script-plain": partial(without_script, first_boot="plain", padding=12800),
            "later-seeds-0.6": partial(older_member, release=RELEASE_0_6),
            "later-seeds-0.7": partial(older_member, release=RELEASE_0_7),
            "never-applied": never_applied,
            "hidden-data": partial(hidden_data, first_boot="guarded"),
            "hidden-data-plain": partial(hidden_data, first_boot="plain"),
            "swapped-seed": swapped_seed,
            "kept-disk": kept_disk,
            "interrupted": partial(interrupted, first_boot="guarded"),
            "interrupted-plain": partial(interrupted, first_boot="plain"),
        },
    ),
]
