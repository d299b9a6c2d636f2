"""Machines that belong to another team. These are containers."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from imagegen.documents import guest
from tests.conftest import ROOT
from tests.harness.virtual.container import Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.git import export
from tests.helpers.releases import real_archive, upstream

from .drill import require
from .events import RELEASE_0_6, check_unchanged
from .install import pin_files, serve_folder
from .selection import CLOUD_TRIXIE, Scenarios

_INSTALL = "member install --ssh --yes --wait 5m"
APT = "DEBIAN_FRONTEND=noninteractive apt-get -qq --allow-change-held-packages"
_DESCRIBE = (
    "find /etc /usr/local /opt -type f -exec md5sum {} + -o -printf '%l %p\\n';"
    " systemctl list-unit-files --state=enabled --no-legend | cut -d' ' -f1; apt-mark showhold"
)
#: What the manual says stays: the user, and the package with its script for SysV init.
_STAYS = re.compile(r"/etc/(passwd|group|g?shadow)-?$|/etc/(init\.d/|rc.\.d/...)etcd$")
_ADD_VOLUME = (
    "mkdir -p /srv/volume /var/lib/etcd;"
    " echo '/srv/volume /var/lib/etcd none bind 0 0' >>/etc/fstab; systemctl daemon-reload"
)


@contextmanager
def serve_release(testbed: Testbed, cluster: ContainerCluster) -> Iterator[dict]:
    """Yield the spec's section for the release to which the package can be upgraded."""
    with serve_folder(testbed, cluster.folder.name) as (served, url):
        yield pin_files(real_archive(served, upstream("3.5"))[0], url=url)


def _install(cluster: ContainerCluster, options: str = "") -> None:
    cluster.imagegen(f"build --force {options}")
    cluster.imagegen(_INSTALL)
    cluster.etcdctl("put before kept")


def _fail(cluster: ContainerCluster, *texts: str, options: str = "") -> str:
    cluster.imagegen("build --force")
    done = cluster.try_sh(f"imagegen {_INSTALL} {options}")
    output = done.stdout + done.stderr
    require(done.returncode == 1 and all(text in output for text in texts), output)
    return done.stdout


def _reboot_and_check(cluster: ContainerCluster) -> None:
    cluster.reboot()
    check_unchanged(cluster)


def _describe(machine: Container) -> set[str]:
    return {line for line in machine.sh(_DESCRIBE).splitlines() if not _STAYS.search(line)}


def handed_back(testbed: Testbed, *, has_release: bool = False, is_older: bool = False) -> str:
    """Install with backups, uninstall, compare the machine, and make it a member again."""
    backup = {"repository": "/srv/backups", "password_file": "word"}
    with (
        ContainerCluster(testbed, 1, backup=backup, renewal={}) as cluster,
        serve_release(testbed, cluster) as release,
    ):
        (cluster.folder / "word").write_text("a password")
        cluster.boot_existing()
        [machine] = cluster.machines
        before = _describe(machine)
        if has_release:
            cluster.spec["install"] = release
        if is_older:
            cluster.source = export(RELEASE_0_6, cluster.folder)
        _install(cluster)
        cluster.source = ROOT
        if is_older:
            cluster.imagegen("apply --ssh --yes")
        cluster.imagegen("certs revoke --serial 7 --ssh --yes")
        machine.sh(f"! sh {guest.UNINSTALL_SCRIPT}")
        machine.sh(f"systemctl stop etcd; sh {guest.UNINSTALL_SCRIPT}")
        differences = before ^ _describe(machine)
        if is_older:  # it has not noted which directories it created
            differences -= set(
                machine.sh("find /etc /usr/local -type d -printf ' %p\\n'").splitlines()
            )
        require(not differences, f"these differ: {sorted(differences)}")
        cluster.reboot()
        cluster.wait_for_boots()
        machine.sh("mv /var/lib/etcd/member /root; ! pgrep -x etcd")
        cluster.spec.pop("install", None)
        _install(cluster, "--new-cluster")
        _reboot_and_check(cluster)
    return "only the user and the packages stayed"


def corrected(testbed: Testbed) -> str:
    """Meet the obstacles of an untidy machine, and fail with a release that it cannot reach."""
    with ContainerCluster(testbed, 1, data_disk={"device": "/dev/sdb"}) as cluster:
        with serve_release(testbed, cluster) as release:
            cluster.spec["install"] = release
        cluster.boot_existing()
        [machine], [member] = cluster.machines, cluster.spec["members"]
        machine.sh(
            f"{_ADD_VOLUME}; mkdir -m 700 /etc/etcd; touch /usr/local/bin/etcdctl;"
            " sysctl net.ipv4.ip_nonlocal_bind=1; cp /bin/sleep /root/etcd;"
            " systemd-run unshare --net /root/etcd 1000"
        )
        member |= {"address": "10.240.0.99", "ssh_address": member["address"]}
        _fail(cluster, "no interface", "not mounted", "`data_disk`", "cannot enter", "bin/etcdctl")
        machine.sh("mount /var/lib/etcd; chmod o+x /etc/etcd; mv /usr/local/bin/etcdctl /root")
        member["address"] = member.pop("ssh_address")
        del cluster.spec["data_disk"]
        cluster.imagegen("build --new-cluster --offline")
        _fail(cluster, "installing", options="--wait 15s")
        del cluster.spec["install"]
        _install(cluster)
        _reboot_and_check(cluster)
        machine.sh("test -d /srv/volume/member")
    return "five obstacles in one run, and a healthy member after the corrections"


def corrected_older(testbed: Testbed) -> str:
    """Correct an attempt of imagegen 0.6.0, whose mount unit hides the owner's line in fstab."""
    with ContainerCluster(testbed, 1, data_disk={"device": "/dev/sdb"}) as cluster:
        cluster.boot_existing()
        [machine] = cluster.machines
        machine.sh(f"{_ADD_VOLUME}; mount /var/lib/etcd; seq 99999 >/dev/sdb")
        cluster.source = export(RELEASE_0_6, cluster.folder)
        _fail(cluster, "expected a blank disk")
        cluster.source = ROOT
        del cluster.spec["data_disk"]
        _install(cluster)
        _reboot_and_check(cluster)
        machine.sh("test -d /srv/volume/member")
    return "the machine booted with its owner's mount"


def rejoined(testbed: Testbed) -> str:
    """Wait for a missing member. Then remove it as the command says, and add its machine again."""
    with ContainerCluster(testbed, 2) as cluster:
        cluster.boot_existing()
        progress = _fail(cluster, options="--member demo-1 --wait 45s")
        require("firewall" in progress, progress)
        _install(cluster)
        steps = cluster.imagegen("member remove cluster.yaml demo-2")
        on_machine, revoke = re.findall(r"(?m)^  ((?:sudo|imagegen) .*)", steps)
        cluster.machines[1].sh(f"{on_machine}; mv /var/lib/etcd/member /root")
        member = cluster.spec["members"].pop()
        cluster.sh(f"{revoke} --yes")
        cluster.spec["members"].append(member)
        cluster.imagegen("member add cluster.yaml demo-2")
        cluster.imagegen(_INSTALL)
        cluster.imagegen("member add cluster.yaml demo-2 --wait 5m")
        _reboot_and_check(cluster)
    return "the printed steps freed the machine, and it joined again"


def blocked(testbed: Testbed) -> str:
    """Install behind a firewall that drops the peer port. Later, install without the store."""
    rule = "INPUT --protocol tcp --dport 2380 --jump DROP"
    with ContainerCluster(testbed, 2) as cluster:
        cluster.boot_existing()
        for machine in cluster.machines:
            machine.sh(f"iptables --append {rule}")
        progress = _fail(cluster, options="--wait 90s")
        require("no answer within" in progress and "firewall" in progress, progress)
        for machine in cluster.machines:
            machine.sh(f"iptables --delete {rule}")
        _install(cluster)

        cluster.sh("mkdir right; mv pki out right")
        _fail(cluster, "is running here", "the right store")
        cluster.sh("rm -r pki out; mv right/* .")
        cluster.imagegen(_INSTALL)
        _reboot_and_check(cluster)
    return "the progress named the firewall, and the refusal named the store"


def reused(testbed: Testbed) -> str:
    """Try a release, backups and a restore. Then install the package, without an uninstallation."""
    backup = {"repository": "/srv/backups", "password_file": "word"}
    with (
        ContainerCluster(testbed, 1, backup=backup) as cluster,
        serve_release(testbed, cluster) as release,
    ):
        (cluster.folder / "word").write_text("a password")
        cluster.spec["install"] = release
        cluster.boot_existing()
        [machine] = cluster.machines
        _install(cluster)
        cluster.imagegen("snapshot save cluster.yaml trial.db")
        cluster.imagegen("snapshot restore cluster.yaml trial.db --ssh --yes")

        cluster.sh("rm -r pki out")
        del cluster.spec["install"], cluster.spec["backup"]
        machine.sh("systemctl stop etcd")
        _fail(cluster, "/var/lib/etcd/member", "has the data of an earlier member")
        machine.sh("mv /var/lib/etcd/member /root")
        _install(cluster)
        _reboot_and_check(cluster)
        machine.sh("test -d /var/lib/etcd/before-*/member")
        machine.sh("test $(readlink /proc/$(pidof etcd)/exe) = /usr/bin/etcd")
    return "the package runs, and the restore's folder is still there"


def purged_leftover(testbed: Testbed) -> str:
    """Install a release where the package once was. Let the package come back, and purge it."""
    with ContainerCluster(testbed, 1) as cluster, serve_release(testbed, cluster) as release:
        cluster.boot_existing()
        [machine] = cluster.machines
        add = f"{APT} -o Dpkg::Options::=--force-confold install etcd-server"
        machine.sh(f"{APT} update; {add}; {APT} remove etcd-server")
        machine.sh("rm -r /var/lib/etcd/* /etc/default/etcd")
        cluster.spec["install"] = release
        _fail(cluster, "apt-get purge etcd-server")
        machine.sh(f"{APT} purge etcd-server")
        _install(cluster)
        machine.sh(f"{add}; {APT} remove etcd-server; {APT} purge '~c'")
        _reboot_and_check(cluster)
    return "the data survived"


def purged(testbed: Testbed, *, has_seed: bool = False, is_older: bool = False) -> str:
    """Change from the package to a release, and purge the package."""
    with ContainerCluster(testbed, 1) as cluster, serve_release(testbed, cluster) as release:
        if is_older:
            cluster.source = export(RELEASE_0_6, cluster.folder)
        if has_seed:
            cluster.build_and_boot()
            cluster.wait_until_healthy()
            cluster.etcdctl("put before kept")
        else:
            cluster.boot_existing()
            _install(cluster)
        cluster.spec["install"] = release
        cluster.imagegen("upgrade --ssh --yes")
        if is_older:
            cluster.source = ROOT
            require("purge" in cluster.imagegen("diff --ssh"), "the risk is not named")
            cluster.imagegen("apply --ssh --yes")
        if not is_older:  # this brings back the package's scripts
            cluster.machines[0].sh(f"{APT} install --reinstall etcd-server")
        cluster.machines[0].sh(f"{APT} purge etcd-server; systemctl is-active etcd")
        _reboot_and_check(cluster)
    return "etcd kept running, and the data survived"


SCENARIOS = [
    Scenarios(
        "existing",
        [CLOUD_TRIXIE],
        {
            "handed-back": handed_back,
            "handed-back-release": partial(handed_back, has_release=True),
            "handed-back-older": partial(handed_back, is_older=True),
            "corrected": corrected,
            "corrected-older": corrected_older,
            "rejoined": rejoined,
            "blocked": blocked,
            "reused": reused,
            "purged-leftover": purged_leftover,
            "purged": purged,
            "purged-seed": partial(purged, has_seed=True),
            "purged-older": partial(purged, has_seed=True, is_older=True),
        },
    )
]
