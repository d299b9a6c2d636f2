"""Boot members on a site whose router, time service, dpkg or firewall has a policy of its own."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from imagegen.documents import guest
from imagegen.lab.network import BRIDGE
from tests.docs.pages import read_section
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.network import HOST, end
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .half_broken.cluster import BusyCluster
from .half_broken.faults import take_address
from .hints import list_findings
from .selection import CLOUD_TRIXIE, Scenarios

RESTART = "apply --ssh --yes --restart --member demo-1"
#: Answers each probe for a member's address with the gateway's MAC address.
_ANSWER_PROBES = f"""
import socket
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
wire.bind(("{BRIDGE}", 0x0806))
while frame := wire.recv(42):
    mac = wire.getsockname()[4]  # a bridge changes it with its ports
    if frame[21] == 1 and frame[28:32] == bytes(4) and frame[41] in (11, 12, 13):
        print(frame[41], flush=True)
        wire.send(frame[6:12] + mac + frame[12:21] + b"\\2" + mac + frame[38:42] + frame[22:32])
"""
#: A container may not read the state of the kernel's clock, so this stands in for systemd's unit.
_WAIT_FOR_TIME = """
cat >/etc/systemd/system/systemd-time-wait-sync.service <<END
[Unit]
DefaultDependencies=no
Before=time-sync.target shutdown.target
Wants=time-sync.target
Conflicts=shutdown.target
[Service]
Type=oneshot
ExecStart=sleep infinity
[Install]
WantedBy=sysinit.target
END
systemctl enable systemd-time-wait-sync
"""


@contextmanager
def _answer_probes(cluster: ContainerCluster) -> Iterator[None]:
    log = cluster.folder / "router.log"
    router = cluster.testbed.network.spawn(sys.executable, "-c", _ANSWER_PROBES, log=log)
    try:
        yield
        require({*log.read_text().split()} == {"11", "12", "13"}, log.read_text())
    finally:
        end(router)


def proxy_arp(testbed: Testbed) -> str:
    """Let the gateway answer for the members, alone and beside a machine that has their address."""
    with BusyCluster(testbed, 3, network={"prefix": 24, "gateway": HOST}) as cluster:
        refuse = partial(cluster.fail, f"imagegen {RESTART}", "duplicate-address")
        with _answer_probes(cluster):
            cluster.build_and_boot()
            cluster.wait_until_healthy()
            cluster.imagegen(RESTART)
            cluster.survive_power_cut()  # the neighbour tables are then empty
            with take_address(cluster, 1):
                refuse()
            routes = cluster.machines[0].sh("ip route delete default; sleep 1; ip route")
            require("default" not in routes, routes)
            refuse()  # this is now just another machine
        with take_address(cluster, 1):
            refuse()
        cluster.imagegen(RESTART)
    return "only the default gateway was ignored"


def no_time_server(testbed: Testbed) -> str:
    """Reboot without a time server: with today's unit, that of 0.11.0, and the migrated one."""
    with ContainerCluster(testbed, 1) as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        [machine] = cluster.machines
        machine.sh(_WAIT_FOR_TIME)
        cluster.reboot()
        cluster.imagegen("status --wait 2m")
        machine.sh(f"sed -i s/time-set/time-sync/ {guest.ETCD_DROPIN}")
        cluster.imagegen("diff --ssh --exit-code")
        cluster.reboot()
        hints = " ".join(finding["hint"] for finding in list_findings(cluster))
        require("firewall" not in hints and "rescue" not in hints, hints)
        [command] = re.findall(r"`(sudo systemctl stop .*?)`", hints)
        cluster.type_on("demo-1", command)
        cluster.wait_until_healthy()
        process = machine.sh("pidof etcd")
        cluster.imagegen("apply --ssh --yes")
        require(machine.sh("pidof etcd") == process, "the migration has restarted etcd")
        cluster.imagegen("diff --ssh --exit-code")
        cluster.reboot()
        cluster.imagegen("status --wait 2m")
        # The power cut at the end waits until this boot has finished.
        machine.sh("systemctl disable --now systemd-time-wait-sync")
    return command


def new_conffiles(testbed: Testbed, **settings: object) -> str:
    """Let dpkg prefer the package's configuration files."""
    site = {"apt": {"conf": 'Dpkg::Options { "--force-confnew"; };'}}
    with ContainerCluster(testbed, 1, extra_user_data=site, **settings) as cluster:
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        cluster.imagegen("diff --ssh --exit-code")
    return "the member has kept its settings"


def closed_exit(testbed: Testbed) -> str:
    """Deny outgoing traffic, and add the manual's rules."""
    rules = re.findall(r"- (ufw .*)", read_section("network", "Firewalls in the image"))
    policy = ["ufw default deny outgoing", "ufw allow out http", "ufw allow ssh"]
    site = {"packages": ["ufw"], "runcmd": [*policy, rules[0], "ufw --force enable"]}
    with ContainerCluster(testbed, 3, extra_user_data=site) as cluster:
        require("outgoing" in cluster.imagegen("check 2>&1"), "the note is missing")
        site["runcmd"].insert(-1, rules[1])
        require("outgoing" not in cluster.imagegen("check 2>&1"), "the note stays")
        cluster.build_and_boot()
        cluster.wait_until_healthy()
        status = cluster.machines[0].sh("ufw status verbose")
        require("deny (outgoing)" in status, status)
    return rules[1]


SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_TRIXIE],
        {
            "proxy-arp": proxy_arp,
            "no-time-server": no_time_server,
            "new-conffiles": new_conffiles,
            "new-conffiles-plain": partial(new_conffiles, first_boot="plain"),
            "closed-exit": closed_exit,
        },
    )
]
