"""Check what members must do on every platform."""

import json
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from tests.harness.virtual.cluster import CLOUD_INIT_DONE, LATER_BOOT, Member, VirtualCluster
from tests.harness.virtual.host import run
from tests.harness.virtual.testbed import Testbed, example

from .. import drill
from ..drill import require

_KEY_COMMENT = "operator@example.org"


def build_for(testbed: Testbed, target: str, spec: dict[str, Any], *flags: str) -> VirtualCluster:
    """Build a spec with an SSH key for one target, and return its machines."""
    key = testbed.work / f"{target}.key"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", _KEY_COMMENT, "-f", str(key))
    spec = spec | {
        "distribution": testbed.image.release.distribution,
        "ssh_authorized_keys": [key.with_suffix(".key.pub").read_text().strip()],
    }
    return testbed.cluster(testbed.build(target, spec, "--target", target, *flags))


def make_cloud_spec(members: int, **changes: object) -> dict[str, Any]:
    """Return the example's spec without network settings, because clouds assign the addresses."""
    spec = example(members, **changes)
    del spec["network"]
    spec["members"] = [
        {key: entry[key] for key in ("name", "address")} for entry in spec["members"]
    ]
    return spec


def get_address(member: Member) -> str:
    """Return a member's IP address."""
    return str(urlsplit(member.client_url).hostname)


def boot_twice(
    cluster: VirtualCluster,
    data_source: str,
    *,
    keeps_data_source: bool,
    remove_keys: Callable[[Member], None] | None = None,
    check: Callable[[Member], None] = lambda _: None,
) -> str:
    """Form the cluster and write, then reboot all members without their keys and read again.

    Without ``keeps_data_source``, the keys are in the seed, and the second boot has no seed.
    ``check`` runs after each boot in which cloud-init had its data source.
    """
    figures = drill.form(cluster, seed=0, stagger=0)
    for member in cluster.members:
        check_data_source(member, data_source)
        _check_identity(member)
        check(member)
    drill.put(cluster, "before the reboot")

    for member in cluster.members:
        member.machine.shut_down()
        member.machine.keys = None
        if not keeps_data_source:
            member.machine.seed = None
        if remove_keys:
            remove_keys(member)
    cluster.power_on(seed=0, stagger=0)
    cluster.wait_until_serving()
    for member in cluster.members:
        drill.wait_for_copy(cluster, member, "before the reboot")
        if keeps_data_source:
            member.machine.wait_for_line(CLOUD_INIT_DONE, LATER_BOOT)
            drill.check_cloud_init(member)
            check_data_source(member, data_source)
            check(member)
        _check_identity(member)
    drill.check_membership(cluster)
    healthy = max(member.healthy for member in figures)
    return (
        f"{len(figures)} healthy after {healthy:.0f} s through data source {data_source}; "
        "the write is there after a reboot without the keys"
    )


def check_data_source(member: Member, name: str) -> None:
    """Check that cloud-init has used this data source."""
    used = json.loads(member.sh("cat /run/cloud-init/result.json"))["v1"]["datasource"]
    require(used.startswith(f"DataSource{name}"), f"{member.name}: cloud-init has used {used}")


def _check_identity(member: Member) -> None:
    """Check that the spec has decided the host name, /etc/hosts and who may log in."""
    name = member.sh("hostname").strip()
    require(name == member.name, f"{member.name}: the host name is {name}")
    hosts = member.sh("cat /etc/hosts")
    require(get_address(member) in hosts.split(), f"{member.name}: /etc/hosts has\n{hosts}")
    keys = member.sh("cat /home/debian/.ssh/authorized_keys")
    require(_KEY_COMMENT in keys, f"{member.name}: the spec's SSH key is not installed")
