"""Boot Debian with the components of Rocky Linux 9, without SELinux."""

import json
import sys
from pathlib import Path
from typing import Any

from tests.conftest import ROOT
from tests.harness.virtual.cluster import FIRST_BOOT, VirtualCluster
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.helpers.releases import real_archive

from . import drill
from .drill import require
from .install import pin_files, serve_folder, serve_release
from .life import replaced
from .logins import prepare_ssh
from .selection import RED_HAT_LIKE, NeedsVm, Scenarios

OVER_SSH = ("spec.yaml", "--ssh", "--yes")


def red_hat(testbed: Testbed) -> str:
    """Form a cluster from a release, and maintain it over SSH."""
    folder = testbed.work / "red-hat"
    key = prepare_ssh(folder)
    (folder / "password").write_text("correct horse\n")
    options = ("--no-auth", "--listen=10.240.0.1:8000", f"--path={folder}/rest")
    backups = testbed.network.spawn("rest-server", *options, log=folder / "rest.log")
    try:
        with serve_folder(testbed, "red-hat") as (served, url):
            (old, _), (new, version) = (real_archive(served, minor) for minor in ("3.6", "3.7"))
            spec = _create_spec(testbed, key, install=pin_files(old, url=url))
            spec["backup"] = {
                "repository": "rest:http://10.240.0.1:8000/",
                "password_file": "password",
            }
            with testbed.cluster(testbed.build("red-hat", spec)) as cluster:
                figures = drill.form(cluster, seed=0, stagger=0)
                _check_guest(cluster)
                _renew_and_apply(cluster, spec)
                cluster.imagegen("backup", "now", "spec.yaml", "--ssh")
                _upgrade(cluster, spec | {"install": pin_files(new, url=url)}, version)
                _reboot(cluster)
    finally:
        end(backups)
    return f"last of 3 healthy after {max(member.healthy for member in figures):.0f} s"


def red_hat_recovery(testbed: Testbed) -> str:
    """Replace a lost member. Then rescue a member's data, and restore the cluster from it."""
    key = prepare_ssh(testbed.work / "red-hat-recovery")
    with serve_folder(testbed, "red-hat-recovery") as (served, url):
        archive, _ = real_archive(served, "3.7")
        spec = _create_spec(testbed, key, install=pin_files(archive, url=url))
        with testbed.cluster(testbed.build("red-hat-recovery", spec)) as cluster:
            drill.form(cluster, seed=0, stagger=0)
            replaced(cluster, testbed)
            _rescue_and_restore(cluster, spec)
    return "a replacement, a rescue and a restore"


def renamed_nic(testbed: Testbed) -> str:
    """Boot one member with `mac`, whose NIC the seed renames, and reboot it."""
    with serve_release(testbed, "renamed-nic", ipv4=True) as install:
        spec = testbed.example(1, distribution=testbed.image.release.distribution, install=install)
        with testbed.cluster(testbed.build("renamed-nic", spec)) as cluster:
            drill.form(cluster, seed=0, stagger=0)
            drill.reboot(cluster, testbed)
            cluster.members[0].sh("nmcli device | grep '^eth0 .* connected'")
    return "NetworkManager has eth0, also after a reboot"


def _create_spec(testbed: Testbed, key: str, *, install: dict[str, Any]) -> dict[str, Any]:
    return testbed.example(
        3,
        distribution=testbed.image.release.distribution,
        install=install,
        ssh_authorized_keys=[key],
        ssh={"user": "rocky"},
    )


def _check_guest(cluster: VirtualCluster) -> None:
    cluster.members[0].sh(
        f"python3 --version | grep -F ' 3.9.'; nmcli device | grep '^{INTERFACE} .* connected'; "
        'test ! -e /var/lib/dpkg; test -z "$(command -v apt-get)"'
    )


def _ask_each(cluster: VirtualCluster, command: str) -> set[str]:
    return {member.sh(command) for member in cluster.members}


def _renew_and_apply(cluster: VirtualCluster, spec: dict[str, Any]) -> None:
    certificates = _ask_each(cluster, "cat /etc/etcd/*.pem")
    cluster.imagegen("certs", "renew", *OVER_SSH)
    require(not certificates & _ask_each(cluster, "cat /etc/etcd/*.pem"), "no new certificates")
    spec["etcd"] = {"settings": {"ETCD_MAX_TXN_OPS": "256"}}
    (cluster.folder / "spec.yaml").write_text(json.dumps(spec))
    cluster.imagegen("apply", *OVER_SSH)
    _ask_each(cluster, "grep -z ETCD_MAX_TXN_OPS=256 /proc/$(pidof etcd)/environ")
    cluster.imagegen("diff", "spec.yaml", "--ssh", "--exit-code")


def _upgrade(cluster: VirtualCluster, spec: dict[str, Any], version: str) -> None:
    (cluster.folder / "spec.yaml").write_text(json.dumps(spec))
    cluster.imagegen("upgrade", *OVER_SSH)
    _ask_each(cluster, f"/proc/$(pidof etcd)/exe --version | grep -F {version}")


def _reboot(cluster: VirtualCluster) -> None:
    boots = _ask_each(cluster, "cat /proc/sys/kernel/random/boot_id")
    cluster.imagegen("reboot", *OVER_SSH)
    require(not boots & _ask_each(cluster, "cat /proc/sys/kernel/random/boot_id"), "no reboot")
    drill.check_membership(cluster)
    drill.check_reads(cluster, "rebooted")


def _rescue_and_restore(cluster: VirtualCluster, spec: dict[str, Any]) -> None:
    """Rescue the data of a killed etcd, which needs the etcd that sudo's PATH lacks."""
    first = cluster.members[0]
    drill.put(cluster, "rescued")
    drill.wait_for_copy(cluster, first, "rescued")
    _ask_each(cluster, "systemctl kill --signal=KILL etcd; systemctl stop etcd")
    cluster.imagegen("snapshot", "rescue", "spec.yaml", "rescued.db", "--from", first.name, "--ssh")
    (cluster.folder / "spec.yaml").write_text(json.dumps(spec | {"token": "a-new-one"}))
    cluster.imagegen("snapshot", "restore", "spec.yaml", "rescued.db", "--ssh", "--yes")
    for member in cluster.members:
        drill.wait_for_copy(cluster, member, "rescued")


def red_hat_weekly(testbed: Testbed) -> str:
    """Run the script of the weekly workflow, with this guest instead of an official image."""
    image, folder = testbed.image, testbed.work / "red-hat-weekly"
    folder.mkdir()
    archive, _ = real_archive(folder, "3.7")
    done = testbed.network.client(
        *("sh", "-c", 'cd "$0" && PATH=$1:$PATH && shift && exec "$@"', str(folder)),
        *(str(Path(sys.executable).parent), str(ROOT / ".ci/boot-red-hat")),
        *(image.release.distribution, str(image.disk), str(archive)),
        *("-accel", image.release.architecture.accelerator),
        *("-kernel", str(image.kernel), "-initrd", str(image.initrd)),
        *("-append", image.release.architecture.kernel_arguments),
        timeout=3 * FIRST_BOOT,
    )
    require(done.returncode == 0, f"{done.stdout}{done.stderr}")
    return "one member, a renewal and a reboot"


SCENARIOS = [
    Scenarios(
        "red-hat", [RED_HAT_LIKE], {"red-hat": red_hat, "red-hat-recovery": red_hat_recovery}
    ),
    Scenarios("red-hat", [RED_HAT_LIKE], {"red-hat-weekly": red_hat_weekly}, NeedsVm.DISKS),
    Scenarios("red-hat", [RED_HAT_LIKE], {"renamed-nic": renamed_nic}, NeedsVm.MAC_ADDRESSES),
]
