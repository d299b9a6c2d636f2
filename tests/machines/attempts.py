"""First boots that wait or fail, and second attempts. These are containers."""

import json
import shlex

from tests.docs.pages import list_blocks, read_section
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.releases import real_archive

from .drill import require
from .install import pin_files, serve_folder
from .selection import CLOUD_BOOKWORM, CLOUD_TRIXIE, Scenarios
from .sites import ROUNDS

_HAS_ASKED_OTHERS = "grep start-check /var/lib/imagegen/result.json"
#: Stands for a firewall. Members can then answer only the operator.
_BLOCK_PEERS = "ip route add blackhole 10.240.0.8/29"
_PREPARE_MACHINE = [
    _BLOCK_PEERS.replace("add", "delete"),
    "sleep 45",
    "mkdir -p /srv/volume /var/lib/etcd",
    "echo '/srv/volume /var/lib/etcd none bind 0 0' >>/etc/fstab",
    "mount /var/lib/etcd",
]


def second_seeds(testbed: Testbed) -> str:
    """Start over with three machines that wait for each other. They get a late mount."""
    site = {"bootcmd": [f"cloud-init-per instance block {_BLOCK_PEERS}"]}
    with ContainerCluster(testbed, 3, extra_user_data=site) as cluster:
        cluster.build_and_boot()
        for machine in cluster.machines:
            machine.wait_for_success(_HAS_ASKED_OTHERS)
        site["runcmd"] = _PREPARE_MACHINE
        cluster.imagegen("build --new-cluster")
        cluster.reboot(with_new_seeds=True)
        cluster.wait_until_healthy()
        for machine in cluster.machines:
            machine.sh("test -d /srv/volume/member")
        cluster.reboot()
        cluster.wait_until_healthy()
        cluster.imagegen("diff --ssh --exit-code")
    return "three members formed their cluster on the new mounts"


def smaller_seed(testbed: Testbed) -> str:
    """Start over without the release, the timer and the directory of keys of the first attempt."""
    with serve_folder(testbed, "smaller") as (served, url), ContainerCluster(testbed, 2) as cluster:
        second = cluster.spec | {"members": cluster.spec["members"][:1]}
        archive, _ = real_archive(served, "3.6")
        cluster.spec |= {
            "install": pin_files(archive, url=url),
            "renewal": {},
            "pki": {"directory": "/etc/first"},
        }
        cluster.imagegen("build")
        machine = cluster.boot(cluster.get_seed("demo-1"))
        machine.wait_for_success(_HAS_ASKED_OTHERS)
        cluster.spec = second
        cluster.imagegen("build --new-cluster")
        cluster.reboot(with_new_seeds=True)
        cluster.wait_until_healthy()
        cluster.imagegen("diff --ssh --exit-code")
        left = machine.sh(
            "find /etc/first /usr/local/bin -mindepth 1; find /etc -name '*imagegen-renewal*'"
        )
        require(not left, f"left from the first attempt: {left}")
        machine.sh(
            "ls /opt/etcd/3.*/etcd; test $(readlink /proc/$(pidof etcd)/exe) = /usr/bin/etcd"
        )
    return "only the unused release is left of the first attempt"


def provisioner(testbed: Testbed) -> str:
    """Log in as early as possible, wait as the manual says, and install packages."""
    [(_, wait)] = list_blocks(read_section("sites", "Provisioners"))
    script = f"set -e\n{wait}sudo apt-get update\nsudo apt-get install --yes jq tree"
    for _ in range(ROUNDS):
        with ContainerCluster(testbed, 1) as cluster:
            cluster.build_and_boot()
            cluster.sh("until ssh -o BatchMode=yes debian@10.240.0.11 true; do sleep 0.2; done")
            cluster.sh(f"ssh debian@10.240.0.11 {shlex.quote(script)}")
            cluster.wait_until_healthy()
    return f"{ROUNDS} times in a row"


def site_errors(testbed: Testbed) -> str:
    """Ask for the status while a command of the site waits, and after its failure and reboot."""
    site = {
        "packages": ["no-such-package"],
        "runcmd": ["until [ -e /root/approved ]; do sleep 1; done", "false"],
        "power_state": {"mode": "reboot"},
    }
    with ContainerCluster(testbed, 1, extra_user_data=site, after_boot="scrub") as cluster:
        cluster.build_and_boot()
        [machine] = cluster.machines
        machine.wait_for_success("grep -w site /var/lib/imagegen/result.json")
        require("cloud-init" in _read_findings(cluster, "first-boot"), "the reason is missing")
        machine.sh("touch /root/approved")
        cluster.wait_until_healthy()
        errors = _read_findings(cluster, "site-error")
        require(machine.boots == 2 and "no-such-package" in errors and "scripts" in errors, errors)
        machine.sh("! grep -r 'PRIVATE KEY' /var/lib/cloud /run/cloud-init")
    return errors


def _read_findings(cluster: ContainerCluster, kind: str) -> str:
    problems = json.loads(cluster.try_sh("imagegen status --ssh --json").stdout)["problems"]
    return "; ".join(problem["what"] for problem in problems if problem["kind"] == kind)


SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_TRIXIE, CLOUD_BOOKWORM],
        {"second-seeds": second_seeds, "smaller-seed": smaller_seed, "site-errors": site_errors},
    ),
    Scenarios("events", [CLOUD_TRIXIE], {"provisioner": provisioner}),
]
