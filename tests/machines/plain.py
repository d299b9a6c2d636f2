"""Form clusters from seeds without the first-boot program (`first_boot: plain`)."""

import time
from functools import partial

from imagegen.documents import guest
from imagegen.on_member.common.paths import CONFIG
from tests.harness.virtual.cluster import CLOUD_INIT_DONE, FIRST_BOOT, Member, VirtualCluster
from tests.harness.virtual.testbed import Testbed

from . import drill
from .drill import require
from .install import serve_release
from .life import renewed, status
from .selection import BOOKWORM, TRIXIE, Scenarios

#: Files of the first-boot program, which these members must not have.
_OF_PROGRAM = (guest.PROGRAM, CONFIG, guest.RESULT)


def plain(testbed: Testbed, members: int = 3) -> str:
    """Form a cluster from packages, then reboot a member and renew all certificates."""
    output = testbed.build(f"plain-{members}", testbed.example(members, first_boot="plain"))
    with testbed.cluster(output) as cluster:
        took = _form(cluster)
        rebooted = drill.reboot(cluster, testbed)
        renewed(cluster, testbed)
        status(cluster, testbed)
        for member in cluster.members:
            _check_nothing_remains(member)
    return f"{members} members healthy after {took:.0f} s; {rebooted}; certificates renewed"


def plain_release(testbed: Testbed) -> str:
    """Form a cluster from a release on a web server."""
    with serve_release(testbed, "plain-release", ipv4=True) as install:
        spec = testbed.example(3, first_boot="plain", install=install)
        with testbed.cluster(testbed.build("plain-release", spec)) as cluster:
            took = _form(cluster)
            program = f"/opt/etcd/{install['release']['version']}/etcd"
            for member in cluster.members:
                actual = member.sh("readlink /proc/$(pidof etcd)/exe").strip()
                require(actual == program, f"{member.name} runs {actual}")
            rebooted = drill.reboot(cluster, testbed)
    return f"3 members healthy after {took:.0f} s; {rebooted}"


def _form(cluster: VirtualCluster) -> float:
    """Power on all members, check the cluster, and return the seconds until it was healthy."""
    begun = time.monotonic()
    cluster.power_on(seed=0, stagger=5)
    for member in cluster.members:
        member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
    cluster.wait_until_serving()
    took = time.monotonic() - begun
    drill.check_membership(cluster)
    drill.check_reads(cluster, "formed")
    for member in cluster.members:
        drill.check_cloud_init(member)
        modes = member.sh("stat -c '%U %a' /etc/etcd/*-key.pem").splitlines()
        require(set(modes) == {"etcd 400"}, f"{member.name}: {modes}")
        _check_nothing_remains(member)
    return took


def _check_nothing_remains(member: Member) -> None:
    found = member.sh(f"ls -d {' '.join(_OF_PROGRAM)} 2>/dev/null || true")
    require(not found, f"{member.name} has {found}")


SCENARIOS = [
    Scenarios("install", [TRIXIE, BOOKWORM], {"plain": plain, "plain-release": plain_release}),
    Scenarios("install", [TRIXIE], {"plain-of-five": partial(plain, members=5)}),
]
