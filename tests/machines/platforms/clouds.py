"""Boot members as clouds do: with DHCP, firmware that names the cloud, and a metadata service."""

import base64
import json
import uuid
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from imagegen.targets.capabilities import VENDOR_CONFIG
from tests.harness.virtual.cluster import Member, VirtualCluster
from tests.harness.virtual.network import Network, WebServer, serve_dhcp
from tests.harness.virtual.testbed import Testbed

from ..drill import require
from . import metadata_service
from .lifecycle import boot_twice, build_for, get_address, make_cloud_spec

#: The directory in a site's folder that the metadata service reads.
PAGES = "metadata"
#: A platform's own commands. Each leaves a file.
VENDOR_COMMANDS = {"bootcmd": ["touch /run/vendor-bootcmd"], "runcmd": ["touch /var/vendor-runcmd"]}
#: Like that of Hetzner, it also has settings that would conflict with the spec's.
VENDOR_DATA = "#cloud-config\n" + yaml.safe_dump(
    {"manage_etc_hosts": True, "fqdn": "vendor-name", **VENDOR_COMMANDS}
)


@dataclass(frozen=True)
class Instance:
    """What a cloud tells one machine."""

    firmware: str
    """The system information in SMBIOS, from which cloud-init detects the cloud."""
    pages: Mapping[str, str | bytes]
    """The metadata service's answers by their paths."""


class MetadataServer(WebServer):
    """The package source of a site's folder ``work``, which is also its metadata service."""

    def __init__(self, network: Network, packages: Path, work: Path) -> None:
        super().__init__(network, packages, work / "metadata.log")
        self._pages = work / PAGES

    @property
    def arguments(self) -> tuple[str, ...]:
        """Return the arguments for Python that run the service."""
        return (metadata_service.__file__, str(self._pages), str(self._folder))


def boot_ec2(testbed: Testbed) -> str:
    """Start one member."""
    with build_for(testbed, "ec2", make_cloud_spec(1)) as cluster:
        return _boot(testbed, cluster, "Ec2", _describe_ec2)


def boot_gce(testbed: Testbed) -> str:
    """Start one member."""
    with build_for(testbed, "gce", make_cloud_spec(1)) as cluster:
        return _boot(testbed, cluster, "GCE", _describe_gce)


def boot_openstack(testbed: Testbed) -> str:
    """Start one member, whose user-data replaces the commands in vendor-data."""

    def check(member: Member) -> None:
        require("vendor-runcmd" in member.sh(f"cat {VENDOR_CONFIG}"), "vendor-data was not read")
        require(not list_vendor_files(member), "vendor-data's commands ran: correct the manual")

    with build_for(testbed, "openstack", make_cloud_spec(1)) as cluster:
        return _boot(testbed, cluster, "OpenStack", _describe_openstack, check)


def list_vendor_files(member: Member) -> list[str]:
    """Return the files that the commands of vendor-data leave."""
    return member.sh("find /run /var -maxdepth 1 -name 'vendor-*cmd'").split()


def _boot(
    testbed: Testbed,
    cluster: VirtualCluster,
    data_source: str,
    describe: Callable[[Member, Path], Instance],
    check: Callable[[Member], None] = lambda _: None,
) -> str:
    for member in cluster.members:
        create_instance(testbed, cluster, member, describe)
    with serve_addresses(testbed, cluster):
        return boot_twice(cluster, data_source, keeps_data_source=True, check=check)


def create_instance(
    testbed: Testbed,
    cluster: VirtualCluster,
    member: Member,
    describe: Callable[[Member, Path], Instance],
) -> None:
    """Give a machine the cloud's firmware, and its present documents to the metadata service."""
    instance = describe(member, cluster.output / "members" / member.name)
    member.machine.options = ("-smbios", f"type=1,{instance.firmware}")
    _publish(instance.pages, testbed.work / PAGES / f"{get_address(member)}.json")


def serve_addresses(testbed: Testbed, cluster: VirtualCluster) -> AbstractContextManager[None]:
    """Assign the members' addresses with DHCP while the context is open."""
    leases = {member.machine.mac: get_address(member) for member in cluster.members}
    return serve_dhcp(testbed.network, leases, testbed.work / "dhcp.log")


def _publish(pages: Mapping[str, str | bytes], file: Path) -> None:
    encoded = {
        path: base64.b64encode(page.encode() if isinstance(page, str) else page).decode()
        for path, page in pages.items()
    }
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(encoded))


def _describe_ec2(member: Member, folder: Path) -> Instance:
    address, mac = get_address(member), member.machine.mac
    request = json.loads((folder / "ec2/request.json").read_text())
    require(request["PrivateIpAddress"] == address, f"{member.name}: the request is {request}")
    instance = f"i-0{member.member_id}"
    nic = f"meta-data/network/interfaces/macs/{mac}"
    files = {
        "meta-data/instance-id": instance,
        "meta-data/local-hostname": f"ip-{address.replace('.', '-')}.ec2.internal",
        "meta-data/local-ipv4": address,
        "meta-data/mac": mac,
        "meta-data/placement/availability-zone": "us-east-1a",
        f"{nic}/device-number": "0",
        f"{nic}/local-ipv4s": address,
        f"{nic}/mac": mac,
        f"{nic}/subnet-ipv4-cidr-block": "10.240.0.0/24",
        "dynamic/instance-identity/document": json.dumps({"instanceId": instance}),
    }
    pages = _add_listings({f"/2021-03-23/{path}": text for path, text in files.items()})
    user_data = (folder / "ec2/user-data.gz").read_bytes()
    serial = f"ec2{str(uuid.uuid4())[3:]}"
    return Instance(
        f"manufacturer=Amazon EC2,uuid={serial},serial={serial}",
        {**pages, "/latest/api/token": "token", "/2021-03-23/user-data": user_data},
    )


def _add_listings(files: Mapping[str, str]) -> dict[str, str]:
    """Return the files, and a page for each folder that lists its entries."""
    folders: dict[str, set[str]] = {}
    for path in files:
        while path != "/":
            folder = path[: path.rindex("/", 0, -1) + 1]
            folders.setdefault(folder, set()).add(path.removeprefix(folder))
            path = folder
    return {**files, **{folder: "\n".join(sorted(names)) for folder, names in folders.items()}}


def _describe_openstack(member: Member, folder: Path) -> Instance:
    server = str(uuid.uuid4())
    link = {"id": "tap0", "type": "ovs", "ethernet_mac_address": member.machine.mac, "mtu": 1450}
    network = {"id": "network0", "type": "ipv4_dhcp", "link": "tap0", "network_id": "private"}
    documents: dict[str, Any] = {
        "meta_data": {"uuid": server, "hostname": "server.novalocal", "name": member.name},
        "network_data": {"links": [link], "networks": [network], "services": []},
        "vendor_data": {"cloud-init": VENDOR_DATA},
    }
    base = "/openstack/2018-08-27"
    return Instance(
        f"product=OpenStack Nova,uuid={server}",
        {
            "/openstack": "2018-08-27\nlatest\n",
            # Nova also answers in EC2's format, and cloud-init warns if it does not.
            **_add_listings({"/latest/meta-data/instance-id": "i-00000001"}),
            f"{base}/user_data": (folder / "openstack/user-data.gz").read_bytes(),
            **{f"{base}/{name}.json": json.dumps(value) for name, value in documents.items()},
        },
    )


def _describe_gce(member: Member, folder: Path) -> Instance:
    values = {
        "instance/id": "4711",
        "instance/zone": "projects/1/zones/europe-west1-b",
        "instance/hostname": f"{member.name}.c.project.internal",
        "instance/attributes/": json.dumps({"user-data": (folder / "gce/user-data").read_text()}),
        "project/attributes/": "{}",
    }
    pages = {f"/computeMetadata/v1/{path}": value for path, value in values.items()}
    return Instance("manufacturer=Google,product=Google Compute Engine", pages)


def describe_hetzner(member: Member, folder: Path) -> Instance:
    """Return what Hetzner tells a machine."""
    nic = {"type": "physical", "name": "eth0", "mac_address": member.machine.mac}
    metadata = {
        "instance-id": 4711,
        "hostname": "server",
        "network-config": {"version": 1, "config": [nic | {"subnets": [{"type": "dhcp"}]}]},
        "vendor_data": VENDOR_DATA,
    }
    return Instance(
        "manufacturer=Hetzner,serial=4711",
        {
            "/hetzner/v1/metadata": yaml.safe_dump(metadata),
            "/hetzner/v1/metadata/instance-id": "4711",
            "/hetzner/v1/userdata": (folder / "hetzner/user-data.gz.b64").read_bytes(),
        },
    )
