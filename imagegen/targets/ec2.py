"""Amazon EC2: user-data, the other parameters of RunInstances, and a script that sends them.

EC2 accepts 16 KB of user-data before base64 (docs.aws.amazon.com, EC2 User Guide, "Work
with instance user data"), so it is compressed. It cannot be part of the JSON request: the
AWS CLI encodes ``UserData`` there a second time (botocore, ``base64_encode_user_data``), JSON
cannot contain binary data, and cloud-init 22.4 does not decode twice. The script passes it
as ``--user-data fileb://``.

User-data without private keys that is still too large is uploaded to an S3 bucket. EC2 then gets
``#include-once`` with a URL that expires after an hour. cloud-init (22.4 to 26.2,
user_data.py) downloads it at the first boot and reads its own copy at later boots. That copy
must be text, or later boots fail, so the file in the bucket is not compressed. cloud-init
does not sync its files: a power failure within half a minute may leave the copy empty, and
then the instance must be created again.

Any process in the guest can read user-data from the metadata service. The request requires
session tokens and allows one network hop, which excludes containers and open proxies.
EC2 creates the meta-data with its own instance-id, and does not accept imagegen's meta-data
and network-config. The spec's addresses are therefore assigned to the network interfaces.

A disk with private keys is an EBS volume. EC2 creates volumes from snapshots, whose blocks
can be written directly (EBS direct APIs). keys.iso fits into one block of 512 KiB.
"""

import json
from collections.abc import Sequence
from typing import Any

from imagegen.cluster.hardware import size_machine
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import Encoding
from imagegen.specification.model import Spec
from imagegen.specification.nics import list_addresses_by_nic
from imagegen.specification.secrets import Secrets
from imagegen.specification.setting_types import Address
from imagegen.targets.needs import Need
from imagegen.targets.rendering import render_script
from imagegen.targets.target import (
    Addressing,
    Exposure,
    KeysDisk,
    NetworkCoverage,
    Payload,
    PayloadOptions,
    Proof,
    SizeLimit,
    Target,
)

LIMIT = SizeLimit(
    bytes=16 * 1024,
    counted_data="user-data before base64",
    alternative="delivered through an S3 bucket",
)


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return compressed user-data, the other parameters, and the script that sends both."""
    user_data = documents.encode_user_data(Encoding.GZIP)
    too_large = len(user_data) > LIMIT.bytes and bool(LIMIT.get_alternative(documents.secrets))
    folder = f"{documents.folder}/ec2"
    return Payload(
        files={
            f"{folder}/user-data.gz": user_data,
            f"{folder}/request.json": json.dumps(build_request(documents), indent=1).encode()
            + b"\n",
            f"{folder}/run-instance": _render_run_script(documents, through_s3=too_large),
        },
        counted_size=len(user_data),
        network=NetworkCoverage.ADDRESSES,
    )


def build_request(documents: NodeDocuments) -> dict[str, Any]:
    """Return the parameters of RunInstances that the spec determines."""
    texts = {
        "Name": documents.member.name,
        "imagegen:cluster": documents.cluster.name,
        "imagegen:instance-id": documents.member.instance_id,
    }
    tags = [{"Key": key, "Value": value} for key, value in texts.items()]
    instance: dict[str, Any] = {
        "MinCount": 1,
        "MaxCount": 1,
        "MetadataOptions": {
            "HttpEndpoint": "enabled",
            "HttpTokens": "required",
            "HttpPutResponseHopLimit": 1,
        },
        "TagSpecifications": [{"ResourceType": "instance", "Tags": tags}],
    }
    nics = list_addresses_by_nic(documents.member.plan)
    if len(nics) > 1:  # the script then passes the addresses, with the subnets
        return instance
    [[address]] = nics
    if address.version == 6:
        return instance | {"Ipv6Addresses": [{"Ipv6Address": str(address)}]}
    return instance | {"PrivateIpAddress": str(address)}


def _render_run_script(documents: NodeDocuments, *, through_s3: bool) -> bytes:
    nics = list_addresses_by_nic(documents.member.plan)
    variables = ["SUBNET_ID", *(f"SUBNET_ID_{index}" for index in range(1, len(nics)))]
    return render_script(
        "ec2/run-instance.sh.j2",
        name=documents.member.name,
        instance_id=documents.member.instance_id,
        size=size_machine(documents.cluster.spec),
        subnets=dict(zip(variables, map(_format_addresses, nics), strict=True)),
        through_s3=through_s3,
        has_keys_disk=documents.secrets == Secrets.SPLIT,
    )


def _format_addresses(addresses: Sequence[Address]) -> str:
    """Return an interface's addresses in the AWS CLI's shorthand syntax."""
    v4 = [str(address) for address in addresses if address.version == 4]
    v6 = [str(address) for address in addresses if address.version == 6]
    text = f",PrivateIpAddress={v4[0]}" if v4 else ""
    if v4[1:]:
        secondary = (f"{{Primary=false,PrivateIpAddress={address}}}" for address in v4[1:])
        text += f",PrivateIpAddresses=[{','.join(secondary)}]"
    if v6:
        text += f",Ipv6Addresses=[{','.join(f'{{Ipv6Address={address}}}' for address in v6)}]"
    return text


def _get_default_user(spec: Spec) -> str | None:
    """Return the user of an official AMI, if it differs from that of the generic cloud image."""
    users = {"almalinux": "ec2-user", "debian": "admin", "rhel": "ec2-user"}
    return users.get((spec.distribution or "").partition("-")[0])


TARGETS = (
    Target(
        name="ec2",
        output="members/NAME/ec2/: user-data.gz, a RunInstances request, and a script that sends"
        " both",
        output_note="User-data over the size limit is delivered through S3, unless it contains"
        " private keys",
        encoding="gzip",
        limit=LIMIT,
        readers=Exposure.GUEST,
        instructions="export IMAGE_ID, INSTANCE_TYPE, SUBNET_ID and SECURITY_GROUP_ID, and"
        " S3_BUCKET if the script asks for it. The security group must allow ports {{ ports }}."
        " Then run:"
        " `{% if data_disk %}DISKS='DeviceName=/dev/sdg,Ebs={VolumeSize={{ size.disk_gib }},"
        "VolumeType=gp3}' {% endif %}"
        "members/NAME/ec2/run-instance`. EC2 assigns its own instance-id"
        "{% if data_disk %}. The data disk appears as /dev/sdg only if the image includes"
        " amazon-ec2-utils: see imagegen docs platforms data-disk-names{% endif %}",
        addressing=Addressing.BY_PLATFORM,
        default_user=_get_default_user,
        source="https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/instancedata-add-user-data.html",
        provides=Need.DISK | Need.START_WITH_HOST,
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        keys_removal="run the cleanup commands that run-instance printed for each member",
        proof=Proof.BOOTED,
        is_simulated=True,
        # The numbers of NVMe disks can change, and instance storage has such names too.
        data_disk_device="/dev/sdg",
        attaches_data_disk=True,
        data_disk_names=("nvme", "xvd", "sd"),
        temporary_disks=("/dev/nvme", "/dev/disk/by-id/nvme-Amazon_EC2_NVMe_Instance_Storage"),
        unverified="booting on EC2 (tested only with a simulated metadata service); running the"
        " script on AWS (tested only with the AWS CLI against a simulated EC2 and S3)",
    ),
)
