"""Boot members with a site's own cloud-config. IMAGEGEN_ROUNDS sets how often each race is run."""

import os
import re
from collections.abc import Callable
from functools import partial

import yaml

from imagegen.lab.machine import create_disk
from tests.docs.pages import list_blocks, read_section
from tests.harness.virtual.cluster import FIRST_BOOT
from tests.harness.virtual.container import Container
from tests.harness.virtual.testbed import EXAMPLE, Testbed
from tests.helpers.quotations import quote

from . import drill
from .drill import require
from .logins import prepare_ssh
from .selection import TRIXIE, NeedsVm, Scenarios

ROUNDS = int(os.environ.get("IMAGEGEN_ROUNDS", "5"))
HEALTHY, ETCD_IS_READY = ": healthy:", "systemctl is-active etcd"
#: Leaves two traces each time that cloud-init does its work.
_COUNTED = """
write_files: [{path: /root/runs, append: true, content: "file\\n"}]
runcmd:
  - echo command >>/root/runs
"""
_EARLY_REBOOT = """
bootcmd: [cloud-init-per once kernel touch /run/reboot-required]
packages: [tree]
package_reboot_if_required: true
"""
#: Reboots while dpkg unpacks etcd.
_LATE_REBOOT = """
  - until [ -e /usr/bin/etcd.dpkg-new ]; do sleep 0.02; done
  - reboot
"""
_TWO_PACKAGES = """
runcmd:
  - apt-get update
  - apt-get install -y tree
  - sleep 2
  - apt-get update
  - apt-get install -y jq
  - dpkg --status etcd-server && touch /root/had-etcd
"""
_LATE_MOUNT = """
runcmd:
  - sleep 45
  - mkdir -p /srv/volume /var/lib/etcd
  - echo '/srv/volume /var/lib/etcd none bind 0 0' >>/etc/fstab
  - mount /var/lib/etcd
"""
_ABSENT_DISK = "mounts: [[LABEL=etcd, /var/lib/etcd, xfs, 'defaults,nofail']]"


def _check_packages(machine: Container) -> None:
    machine.wait_for_text(HEALTHY)
    machine.sh("command -v tree; command -v jq; test ! -e /root/had-etcd")
    require(
        quote("cloud-init failed") in machine.read_console(), "the last command's failure is hidden"
    )


def _check_volume(machine: Container) -> None:
    machine.wait_for_success(ETCD_IS_READY)
    machine.sh(
        "test -d /srv/volume/member; mount --bind / /mnt; test ! -e /mnt/var/lib/etcd/member"
    )
    machine.reboot()
    machine.wait_for_success(ETCD_IS_READY)


def _attach_disk(machine: Container) -> None:
    """Let a directory stand for the disk, because a container cannot have one."""
    machine.sh(
        "test ! -e /var/lib/etcd/member; mkdir /srv/volume;"
        " echo /srv/volume /var/lib/etcd none bind,nofail >/etc/fstab; systemctl daemon-reload"
    )


def _check_late_disk(machine: Container) -> None:
    machine.wait_for_text(quote("is not mounted"))
    _attach_disk(machine)
    _check_volume(machine)


def _check_late_disk_of_plain(machine: Container) -> None:
    machine.wait_for_success("test -e /run/cloud-init/result.json")
    _attach_disk(machine)
    machine.sh("systemctl start etcd")
    _check_volume(machine)


def _check_one_reboot(machine: Container) -> None:
    machine.wait_for_text(HEALTHY)
    runs = machine.sh("cloud-init status --wait >/dev/null || true; cat /root/runs").split()
    require((machine.boots, runs) == (2, ["file", "command"]), f"{machine.boots} boots: {runs}")


def _check_recipe(machine: Container) -> None:
    machine.wait_for_text(HEALTHY)
    machine.wait_for_success("test -e /var/lib/etcd-setup.done")


def _read_recipe() -> str:
    [(_, recipe)] = list_blocks(read_section("sites", "Commands that need etcd"))
    return recipe.removeprefix("extra_user_data:")


def _boot(base: str, check: Callable[[Container], None], testbed: Testbed, **settings: str) -> str:
    spec = testbed.example(1, extra_user_data=yaml.safe_load(base), **settings)
    seed = testbed.build("site", spec) / "members" / spec["members"][0]["name"]
    for _ in range(ROUNDS):
        with testbed.container(seed) as machine:
            machine.power_on()
            check(machine)
    return f"{ROUNDS} times in a row"


def shared_base(testbed: Testbed) -> str:
    """Boot the example's first member, and renew it as the base's user."""
    examples, folder = EXAMPLE.with_name("site"), testbed.work / "shared-base"
    base = re.sub(r"ssh-ed25519 \S+", prepare_ssh(folder), (examples / "base.yaml").read_text())
    (folder / "base.yaml").write_text(base)
    spec = yaml.safe_load((examples / "east.yaml").read_text())
    del spec["members"][1:]
    with testbed.cluster(testbed.build(folder.name, spec)) as cluster:
        for member in cluster.members:
            member.machine.data_disk = folder / f"{member.name}.qcow2"
            create_disk(member.machine.data_disk)
        cluster.power_on(seed=0, stagger=0)
        cluster.wait_for_state("healthy", timeout=2 * FIRST_BOOT)
        drill.check_membership(cluster)
        for member in cluster.members:
            name = f"{member.name}.east.example.org"
            facts = member.sh(
                f"hostname -f; grep -c {name} /etc/motd; stat -c %m /srv/etcd/member;"
                " journalctl --list-boots --quiet | wc -l; ufw status | grep -ow active;"
                " openssl verify /usr/local/share/ca-certificates/* | grep -o OK"
            )
            require(facts.split() == [name, "1", "/srv", "2", "active", "OK"], facts)
        cluster.imagegen("certs", "renew", "spec.yaml", "--ssh", "--yes")
        cluster.imagegen("diff", "spec.yaml", "--ssh", "--exit-code")
    return "the member rebooted once, became healthy and was renewed"


SCENARIOS = [
    Scenarios(
        "sites",
        [TRIXIE],
        {
            "site-apt": partial(_boot, _TWO_PACKAGES, _check_packages),
            "site-late-mount": partial(_boot, _LATE_MOUNT, _check_volume),
            "site-late-disk": partial(_boot, _ABSENT_DISK, _check_late_disk),
            "site-late-disk-plain": partial(
                _boot, _ABSENT_DISK, _check_late_disk_of_plain, first_boot="plain"
            ),
            "site-recipe": partial(_boot, _read_recipe(), _check_recipe),
            "site-reboot": partial(_boot, _COUNTED + "  - reboot", _check_one_reboot),
            "site-power-state": partial(
                _boot, _COUNTED + "power_state: {mode: reboot}", _check_one_reboot
            ),
            "site-early-reboot": partial(_boot, _COUNTED + _EARLY_REBOOT, _check_one_reboot),
            "site-late-reboot": partial(_boot, _COUNTED + _LATE_REBOOT, _check_one_reboot),
        },
    ),
    Scenarios("sites", [TRIXIE], {"shared-base": shared_base}, NeedsVm.UDEV),
]
