"""Make a member of a machine that a provider has set up."""

import json
from datetime import UTC, datetime

from imagegen.media.iso_writer import build_image
from tests.harness.virtual.cluster import CLOUD_INIT_DONE, FIRST_BOOT, LATER_BOOT
from tests.harness.virtual.container import INTERFACE
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .logins import prepare_ssh
from .selection import TRIXIE, Scenarios

_ADDRESS = "10.240.0.77"
_SERVICE = "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n"
#: Prints what belongs to the machine's owner.
_DESCRIBE = """
    hostname; hostname --all-ip-addresses; systemctl is-active shop
    grep -v ^etcd: /etc/passwd /etc/group /etc/shadow
    find /etc/hostname /etc/hosts /etc/netplan /etc/ssh /etc/apt /etc/cloud /home/ops/.ssh \\
        /var/lib/cloud/data/instance-id -type f -exec sha256sum {} + | sort
"""
_READ_SERVICE_START = "systemctl show --property=InvocationID shop"


def _build_provider_seed(key: str) -> bytes:
    user = {"name": "ops", "sudo": "ALL=(ALL) NOPASSWD:ALL", "ssh_authorized_keys": [key]}
    config = {
        "users": [user],
        "write_files": [{"path": "/etc/systemd/system/shop.service", "content": _SERVICE}],
        "runcmd": ["systemctl enable --now shop"],
    }
    nic = {"addresses": [f"{_ADDRESS}/24"]}
    documents = {
        "user-data": f"#cloud-config\n{json.dumps(config)}",
        "meta-data": json.dumps({"instance-id": "droplet-7", "local-hostname": "rented"}),
        "network-config": json.dumps({"version": 2, "ethernets": {INTERFACE: nic}}),
    }
    files = {name: text.encode() for name, text in documents.items()}
    return build_image(files, when=datetime.now(UTC), label="cidata")


def existing(testbed: Testbed) -> str:
    """Boot with a provider's seed, install the member, and reboot."""
    folder = testbed.work / "existing"
    seed = _build_provider_seed(prepare_ssh(folder))
    spec = {
        "cluster": "rent",
        "members": [{"name": "rent-1", "address": _ADDRESS}],
        "distribution": testbed.image.release.distribution,
        "targets": ["existing"],
        "ssh": {"user": "ops"},
    }
    with testbed.cluster(testbed.build(folder.name, spec)) as cluster:
        [member] = cluster.members
        member.machine.seed = folder / "provider.iso"
        member.machine.seed.write_bytes(seed)
        member.machine.power_on()
        member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
        before, service = member.sh(_DESCRIBE), member.sh(_READ_SERVICE_START)

        cluster.imagegen("member", "install", "spec.yaml", "--ssh", "--yes")
        require(member.sh(_READ_SERVICE_START) == service, "the owner's service was restarted")
        require(member.sh(_DESCRIBE) == before, "the installation has changed the machine")
        member.machine.reboot()
        member.machine.wait_for_line(CLOUD_INIT_DONE, LATER_BOOT)
        cluster.wait_until_serving()
        require(member.sh(_DESCRIBE) == before, "the reboot has changed the machine")
    return "healthy before and after a reboot, with the owner's files and service unchanged"


SCENARIOS = [Scenarios("existing", [TRIXIE], {"provided": existing})]
