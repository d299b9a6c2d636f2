"""Boot Debian with Ubuntu's components, and its hardened variant.

The recipes for firewalls come from the manual.
"""

import json
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from imagegen.documents import guest
from imagegen.lab.debian_image import find_mirror
from imagegen.lab.network import BRIDGE
from tests.conftest import ROOT
from tests.docs.pages import list_blocks
from tests.harness.virtual.cloud_image import build_cloud_image
from tests.harness.virtual.cluster import CLOUD_INIT_DONE, FIRST_BOOT, Member, VirtualCluster
from tests.harness.virtual.image import get_cache_directory
from tests.harness.virtual.network import WebServer
from tests.harness.virtual.testbed import Testbed
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import quote

from . import drill
from .drill import require
from .logins import prepare_ssh
from .selection import HARDENED, UBUNTU_LIKE, NeedsVm, Scenarios

#: Settings that images of companies and clouds have, and that once kept a cluster from working.
UNUSUAL_FILES = {
    "/etc/systemd/system.conf.d/proxy.conf": b"[Manager]\n"
    b"DefaultEnvironment=https_proxy=http://10.240.0.1:9 HTTPS_PROXY=http://10.240.0.1:9\n",
    # As on Google Cloud.
    "/etc/cloud/cloud.cfg.d/90_hostname.cfg": b"create_hostname_file: false\n",
    # As on Oracle Cloud.
    "/etc/iptables/rules.v4": b"""*filter
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp --dport 22 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
COMMIT
""",
}
#: After an update of libc6, systemd executes itself again, and apt does not wait for that. If apt's
#: run of needrestart cannot reach systemd, it restarts nothing, whatever its settings are.
REINSTALL_LIBC = """export DEBIAN_FRONTEND=noninteractive
apt-get -qq install --reinstall libc6
until systemctl show --property=Version; do sleep 1; done
needrestart 2>&1
"""


def ubuntu(testbed: Testbed) -> str:
    """Form a cluster, update libc6 without a restart of etcd, renew, and reboot where required."""
    image = testbed.image.with_files(UNUSUAL_FILES, testbed.work / "unusual-image")
    spec = _compose_spec(testbed, "ubuntu", 3) | read_recipe("netfilter-persistent")
    with replace(testbed, image=image).cluster(testbed.build("ubuntu", spec)) as cluster:
        figures = drill.form(cluster, seed=0, stagger=0)
        first, second, third = cluster.members
        first.sh("hostnamectl --transient set-hostname from-dhcp || true")
        started = [_read_start(member) for member in cluster.members]
        first.sh(REINSTALL_LIBC)
        cluster.imagegen("certs", "renew", "spec.yaml", "--ssh", "--yes")
        require(started == list(map(_read_start, cluster.members)), "etcd was restarted")

        # Without imagegen's setting, as on members of earlier versions, needrestart restarts etcd.
        log = second.sh(f"rm {guest.NEEDRESTART}; {REINSTALL_LIBC}")
        require(_read_start(second) != started[1], f"needrestart did not restart etcd:\n{log}")
        cluster.wait_until_serving()
        cluster.imagegen("apply", "spec.yaml", "--member", second.name, "--ssh", "--yes")
        second.sh(f"test -s {guest.NEEDRESTART}")

        boots = list(map(_read_boot, cluster.members))
        cluster.imagegen("reboot", "spec.yaml", "--if-required", "--ssh", "--yes")
        rebooted = [m for m in cluster.members if _read_boot(m) not in boots]
        require(rebooted == [first], f"rebooted: {[member.name for member in rebooted]}")
        require(_read_start(third) == started[2], f"{third.name} was restarted")
        drill.check_membership(cluster)
        drill.check_reads(cluster, "rebooted")
    return f"last of 3 healthy after {max(member.healthy for member in figures):.0f} s"


def early_address(testbed: Testbed) -> str:
    """Boot one member with `mac`, whose NIC has an address before cloud-init runs."""
    spec = _compose_spec(testbed, "early-address", 1)
    with testbed.cluster(testbed.build("early-address", spec)) as cluster:
        (member,) = cluster.members
        member.machine.power_on()
        member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
        member.sh("systemctl is-active early-address")
        # The address alone proves little: without a DHCP server, a later renaming succeeds.
        member.sh("! grep 'Error renaming' /var/log/cloud-init.log")
        nic, _, *addresses = member.sh("ip -4 -brief address show scope global").split()
        require(nic.startswith("en") and addresses == ["10.240.0.11/24"], f"{nic}: {addresses}")
        cluster.wait_for_state("healthy")
        drill.detached(cluster, testbed)
    return f"healthy on {nic}, also without its seed"


def hardened(testbed: Testbed) -> str:
    """Boot one member with the recipe for ufw, and change a setting over SSH."""
    spec = _compose_spec(testbed, "hardened", 1) | read_recipe("ufw")
    output = testbed.build("hardened", spec)
    with testbed.cluster(output, no_power_cut="it closes the client port") as cluster:
        (figures,) = drill.form(cluster, seed=0, stagger=0)
        (member,) = cluster.members
        member.sh("ufw status | grep 'Status: active'; findmnt --options noexec /tmp")
        spec["etcd"] = {"settings": {"ETCD_MAX_TXN_OPS": "256"}}
        (cluster.folder / "spec.yaml").write_text(json.dumps(spec))
        cluster.imagegen("apply", "spec.yaml", "--ssh", "--yes")
        member.sh("grep -z ETCD_MAX_TXN_OPS=256 /proc/$(pidof etcd)/environ")

        member.sh("ufw prepend deny 2379/tcp")
        started = _read_start(member)
        refused = cluster.try_imagegen("apply", "spec.yaml", "--restart", "--ssh", "--yes")
        require("no-forwarding" in list_kinds(refused.stderr), refused.stderr)
        require(_read_start(member) == started, "etcd was restarted")
    return f"healthy after {figures.healthy:.0f} s"


def firewalled(testbed: Testbed) -> str:
    """Boot two members without the recipe: their consoles and `status` name the firewall."""
    spec = _compose_spec(testbed, "firewalled", 2)
    output = testbed.build("firewalled", spec)
    with testbed.cluster(output, no_power_cut="its members never start") as cluster:
        cluster.power_on(seed=0, stagger=0)
        # "No answer" is not the error for a machine that is off: that would be "No route to host".
        waiting = quote("no answer within .* firewall must allow ports 2379 and 2380")
        for member in cluster.members:
            member.machine.wait_for_line(waiting, FIRST_BOOT)
        _check_status_names_firewall(cluster)
    return "both consoles and status name the firewall"


def _check_status_names_firewall(cluster: VirtualCluster) -> None:
    problems = json.loads(cluster.try_imagegen("status", "spec.yaml", "--json").stdout)["problems"]
    named = {problem["where"] for problem in problems if "ports 2379 and 2380" in problem["hint"]}
    require(named == set(cluster.names), f"status: {problems}")


def weekly(testbed: Testbed) -> str:
    """Run the script of the weekly workflow, with this guest instead of an official image."""
    release = testbed.image.release
    image = build_cloud_image(release, find_mirror(), get_cache_directory())
    folder = Path(tempfile.mkdtemp(dir=testbed.work))
    # The lab's forwarder needs a default route. It leads nowhere.
    testbed.network.lan.run_ip_commands([f"route replace default via 10.240.0.254 dev {BRIDGE}"])
    # Each image trusts only the key of its own archive.
    archive = WebServer(testbed.network, image.packages, folder / "packages.log")
    with testbed.source.switched_off(), archive:
        done = testbed.network.client(
            *("sh", "-c", 'cd "$0" && PATH=$1:$PATH && shift && exec "$@"', str(folder)),
            *(str(Path(sys.executable).parent), str(ROOT / ".ci/boot-image")),
            *(release.distribution, str(image.disk)),
            timeout=3 * FIRST_BOOT,
        )
    require(done.returncode == 0, f"{done.stdout}{done.stderr}")
    consoles = [
        path.read_text(errors="replace") for path in folder.glob("consoles/*-first-boot.log")
    ]
    require(len(consoles) == 3 and all("formatting" in text for text in consoles), f"{consoles}")
    require((folder / "consoles/keeper.log").exists(), "the lab's log was not saved")
    return "three members with CDs and data disks, two drills, a renewal, and an update of libc6"


def read_recipe(program: str) -> dict[str, Any]:
    """Return the settings with which the manual opens a firewall that uses this program."""
    blocks = list_blocks((ROOT / "docs/network.md").read_text())
    settings = (block for _, block in blocks if block.startswith("extra_user_data:"))
    [recipe] = (block for block in settings if program in block)
    return dict(yaml.safe_load(recipe))


def _compose_spec(testbed: Testbed, name: str, members: int) -> dict[str, Any]:
    return testbed.example(
        members,
        distribution=testbed.image.release.distribution,
        ssh_authorized_keys=[prepare_ssh(testbed.work / name)],
        ssh={"user": "ubuntu"},
    )


def _read_start(member: Member) -> str:
    return member.sh("systemctl show --value --property=InvocationID etcd")


def _read_boot(member: Member) -> str:
    return member.sh("cat /proc/sys/kernel/random/boot_id")


SCENARIOS = [
    Scenarios("ubuntu", [UBUNTU_LIKE], {"ubuntu": ubuntu}),
    Scenarios("ubuntu", [HARDENED], {"hardened": hardened, "firewalled": firewalled}),
    Scenarios("ubuntu", [UBUNTU_LIKE], {"early-address": early_address}, NeedsVm.UDEV),
    Scenarios("lab", [UBUNTU_LIKE], {"weekly": weekly}, NeedsVm.LAB),
]
