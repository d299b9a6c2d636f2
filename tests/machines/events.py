"""Members survive what administrators do to machines. These are containers."""

from functools import partial

from imagegen.documents import guest
from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import SEED
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.git import export

from .drill import require
from .selection import CLOUD_BOOKWORM, CLOUD_TRIXIE, Scenarios

RELEASE_0_6, RELEASE_0_7 = "0.6.0", "0.7.0"
#: Each event is followed by a reboot, and happens to the machine that has had all earlier ones.
EVENTS = {
    "cloud-init clean": "cloud-init clean --logs",
    # cloud-init 22.4 lacks this option. Since 25.2, it also removes these lines.
    "cloud-init clean --configs all": "if cloud-init clean --logs --configs all;"
    " then sed -i /comment=cloudconfig/d /etc/fstab; fi",
    "a new instance-id": f"sed -i 's/^instance-id:.*/instance-id: restored/' {SEED}/meta-data",
    "packages are installed again": "apt-get -qq update; DEBIAN_FRONTEND=noninteractive apt-get -qq"
    " install --reinstall --allow-change-held-packages etcd-server libc6 systemd",
    "the seed is removed": f"mv {SEED} /root/seed",
    "cloud-init is disabled": f"mv /root/seed {SEED}; touch /etc/cloud/cloud-init.disabled",
}
#: A bind mount stands for etcd's disk. The other mount has the default options.
SITE = {
    "bootcmd": ["mkdir -p /srv/volume"],
    "mounts": [["/srv/volume", "/var/lib/etcd", "none", "bind"], ["tmpfs", "/srv/tmp", "tmpfs"]],
    "runcmd": ["echo command >>/root/runs"],
    "write_files": [{"path": "/root/runs", "append": True, "content": "file\n"}],
}
CLIENTS = [{"name": "app"}]


def change_members(cluster: ContainerCluster) -> None:
    """Give the members data, new keys, a revocation and a new setting."""
    cluster.wait_until_healthy()
    cluster.etcdctl("put before kept")
    cluster.imagegen("certs renew --new-keys --ssh --yes")
    cluster.imagegen("certs revoke --client app --ssh --yes")
    cluster.spec |= {"clients": [], "etcd": {"settings": {"ETCD_MAX_TXN_OPS": "256"}}}
    cluster.imagegen("apply --ssh --yes")


def check_unchanged(cluster: ContainerCluster) -> None:
    """Check that the members are healthy, have their data, and match the spec and the store."""
    cluster.wait_until_healthy()
    require(cluster.etcdctl("get before --print-value-only") == "kept", "the data is lost")
    cluster.imagegen("diff --ssh --exit-code")


def run_events(cluster: ContainerCluster, check: str = "true") -> str:
    """Let each event happen to the only member. ``check`` must then succeed on it."""
    [machine] = cluster.machines
    for name, script in EVENTS.items():
        print(f"  {name}", flush=True)
        machine.sh(script)
        cluster.reboot()
        check_unchanged(cluster)
        machine.sh(check)
    return f"healthy and unchanged after {len(EVENTS)} events"


def events(testbed: Testbed, *, first_boot: str, release: str = "") -> str:
    """Run all events. A member of an older release first gets the steps of the upgrade page."""
    settings = {"first_boot": first_boot, "extra_user_data": SITE, "clients": CLIENTS}
    with ContainerCluster(testbed, 1, **settings) as cluster:
        if release:
            cluster.source = export(release, cluster.folder)
        cluster.build_and_boot()
        change_members(cluster)
        if release:
            cluster.source = ROOT
            cluster.imagegen("apply --ssh --yes")
        if release == RELEASE_0_6:
            _repair_mounts(cluster)
        return run_events(cluster, 'mountpoint /srv/tmp; test "$(wc -l </root/runs)" = 2')


def events_existing(testbed: Testbed) -> str:
    """Run all events on a machine whose cloud-init belongs to its owner."""
    with ContainerCluster(testbed, 1, clients=CLIENTS) as cluster:
        cluster.boot_existing()
        cluster.imagegen("build")
        cluster.imagegen("member install --ssh --yes")
        change_members(cluster)
        return run_events(cluster, 'test "$(hostname)" != demo-1')


def _repair_mounts(cluster: ContainerCluster) -> None:
    [machine] = cluster.machines
    check, *repair = list_shell_lines(read_section("changelog", "Mounts on Debian 12"))
    is_affected = bool(machine.sh(f"{check} || true"))
    require(is_affected == (cluster.spec["distribution"] == "debian-12"), "the check is wrong")
    machine.sh("\n".join(repair))


def lost_address(testbed: Testbed) -> str:
    """Let a member of 0.6.0 on Debian 12 lose its address, and follow the upgrade page."""
    with ContainerCluster(testbed, 1, extra_user_data=SITE, clients=CLIENTS) as cluster:
        cluster.source = export(RELEASE_0_6, cluster.folder)
        cluster.build_and_boot()
        change_members(cluster)
        [machine] = cluster.machines
        # First boot writes this file for a seed on a disk, which a container cannot have.
        machine.sh(f"echo 'datasource_list: [NoCloud, ConfigDrive]' >{guest.DATASOURCES}")
        machine.sh(EVENTS["the seed is removed"])
        cluster.reboot()
        machine.wait_for_success("! grep -r 10.240.0.11 /etc/netplan")

        cluster.source = ROOT
        cluster.spec["members"][0]["generation"] = 2
        cluster.imagegen("build --force")
        cluster.reboot(with_new_seeds=True)
        check_unchanged(cluster)
        machine.sh(f"rm -r {SEED}")
        cluster.reboot()
        check_unchanged(cluster)
    return "a new generation brought the address back, and corrected the mount"


def all_stopped(testbed: Testbed) -> str:
    """Run cloud-init again on three members of 0.6.0, which stops them, and repair them."""
    with ContainerCluster(testbed, 3, clients=CLIENTS) as cluster:
        cluster.source = export(RELEASE_0_6, cluster.folder)
        cluster.build_and_boot()
        change_members(cluster)
        for machine in cluster.machines:
            machine.sh(EVENTS["cloud-init clean"])
        cluster.reboot()
        for machine in cluster.machines:
            machine.wait_for_success("test -e /run/cloud-init/result.json")
            machine.sh("! systemctl is-active etcd")
        cluster.source = ROOT
        cluster.imagegen("apply --ssh --yes")
        check_unchanged(cluster)
    return "one run of apply repaired three members"


#: Each pair of a guest, a kind of member and a release occurs, except for 0.7.0 on Debian 12.
SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_TRIXIE],
        {
            "events": partial(events, first_boot="guarded"),
            "events-older-plain": partial(events, first_boot="plain", release=RELEASE_0_6),
            "events-0.7": partial(events, first_boot="guarded", release=RELEASE_0_7),
            "events-0.7-plain": partial(events, first_boot="plain", release=RELEASE_0_7),
            "all-stopped": all_stopped,
        },
    ),
    Scenarios(
        "events",
        [CLOUD_BOOKWORM],
        {
            "events-plain": partial(events, first_boot="plain"),
            "events-older": partial(events, first_boot="guarded", release=RELEASE_0_6),
            "lost-address": lost_address,
        },
    ),
    Scenarios("existing", [CLOUD_TRIXIE], {"events-existing": events_existing}),
]
