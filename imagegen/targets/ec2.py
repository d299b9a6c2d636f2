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

from __future__ import annotations

import json
from collections.abc import Sequence
from shlex import quote
from typing import Any

from imagegen.cluster.hardware import size_machine
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import Encoding
from imagegen.specification.model import Spec
from imagegen.specification.nics import list_addresses_by_nic
from imagegen.specification.secrets import Secrets
from imagegen.specification.setting_types import Address
from imagegen.targets.needs import Need, fill_in_size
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
            f"{folder}/run-instance": render_script(documents, through_s3=too_large).encode(),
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


def render_script(documents: NodeDocuments, *, through_s3: bool) -> str:
    """Return a script that runs ``aws ec2 run-instances``."""
    name, instance_id = documents.member.name, documents.member.instance_id
    nics = list_addresses_by_nic(documents.member.plan)
    subnets = ["SUBNET_ID", *(f"SUBNET_ID_{index}" for index in range(1, len(nics)))]
    needed = " ".join(f'"${{{name}:?set it to the subnet}}"' for name in subnets)
    if through_s3:
        needed += f" \\\n  {_BUCKET}"
    if len(nics) == 1:
        network = '--subnet-id "$SUBNET_ID" --security-group-ids "$SECURITY_GROUP_ID"'
    else:
        network = "--network-interfaces"
        for index, addresses in enumerate(nics):
            network += (
                f' \\\n    "DeviceIndex={index},SubnetId=${subnets[index]},'
                f'Groups=$SECURITY_GROUP_ID{_format_addresses(addresses)}"'
            )
    split = documents.secrets == Secrets.SPLIT
    before = fill_in_size(_ROOT_DISK, size_machine(documents.cluster.spec))
    before += (_S3 if through_s3 else "") + (_KEYS if split else "")
    user_data = "$include" if through_s3 else "fileb://$here/user-data.gz"
    return f"""#!/usr/bin/env bash
# Starts the instance of {name}. Arguments, such as --key-name NAME, are passed to
# `aws ec2 run-instances`. Set block devices in DISKS, separated by spaces:
# DISKS='DeviceName=/dev/xvda,Ebs={{VolumeSize=20}}'
set -euo pipefail
for option; do
  case $option in
    --block-device-mapping*)
      echo "$option would replace the member's disks: set DISKS instead" >&2
      exit 1
      ;;
    --tag-specification*)
      echo "$option would replace the member's tags: add tags later with aws ec2 create-tags" >&2
      exit 1
      ;;
  esac
done
here=$(cd "$(dirname "$0")" && pwd)
: "${{IMAGE_ID:?set it to the AMI}}" "${{INSTANCE_TYPE:?set it to the instance type}}"
: "${{SECURITY_GROUP_ID:?set it to the security group}}" {needed}

existing=$(aws ec2 describe-instances --output text \\
  --filters {quote(f"Name=tag:imagegen:instance-id,Values={instance_id}")} \\
  Name=instance-state-name,Values=pending,running,stopping,stopped \\
  --query 'Reservations[].Instances[].InstanceId')
if [ -n "$existing" ]; then
  echo {quote(name)}" already exists: $existing" >&2
  exit 1
fi
read -ra disks <<<"${{DISKS:-}}"
{before.replace("INSTANCE", quote(instance_id))}
aws ec2 run-instances --cli-input-json "file://$here/request.json" \\
  --user-data "{user_data}" \\
  --image-id "$IMAGE_ID" --instance-type "$INSTANCE_TYPE" \\
  {network} \\
  ${{disks[0]+--block-device-mappings "${{disks[@]}}"}} \\
  --query 'Instances[0].InstanceId' --output text "$@"
{_S3_AFTER if through_s3 else ""}{_KEYS_AFTER if split else ""}"""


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


_ROOT_DISK = """
# Enlarge the image's root disk, unless it is large enough or DISKS names it.
image=$(aws ec2 describe-images --image-ids "$IMAGE_ID" --output text \\
  --query 'Images[0].[RootDeviceName,BlockDeviceMappings[0].Ebs.VolumeSize]') || image=
read -r root gib <<<"$image"
if ! [[ $gib =~ ^[0-9]+$ ]]; then
  echo "warning: cannot read the image's size: check that its disk has <disk_gib> GiB" >&2
elif ((gib < <disk_gib>)) && [[ ${DISKS:-} != *"$root"* ]]; then
  disks+=("DeviceName=$root,Ebs={VolumeSize=<disk_gib>}")
fi
"""
_KEYS = """
# Write the member's private keys to a snapshot, from which EC2 creates a volume.
block=$(mktemp)
snapshot=
clean() {
  rm -f "$block"
  if [ -n "$snapshot" ]; then # The instance was not started.
    aws ec2 delete-snapshot --snapshot-id "$snapshot"
  fi
}
trap clean EXIT
cat "$here/../keys.iso" >"$block"
if [ "$(wc -c <"$block")" -gt 524288 ]; then
  echo "keys.iso is too large: this script can write only 512 KiB" >&2
  exit 1
fi
dd if=/dev/null of="$block" bs=524288 seek=1 2>/dev/null # pad it with zeros
snapshot=$(aws ebs start-snapshot --volume-size 1 --description INSTANCE \\
  --query SnapshotId --output text)
aws ebs put-snapshot-block --snapshot-id "$snapshot" --block-index 0 --data-length 524288 \\
  --block-data "$block" --checksum-algorithm SHA256 \\
  --checksum "$(openssl dgst -sha256 -binary "$block" | base64)" >/dev/null
aws ebs complete-snapshot --snapshot-id "$snapshot" --changed-blocks-count 1 >/dev/null
aws ec2 wait snapshot-completed --snapshot-ids "$snapshot"
disks+=("DeviceName=/dev/sdf,Ebs={SnapshotId=$snapshot,VolumeType=gp3,DeleteOnTermination=true}")
"""
_KEYS_AFTER = """echo "When the member is healthy, detach and delete the keys volume, then run:" \\
  "aws ec2 delete-snapshot --snapshot-id $snapshot" >&2
snapshot=
"""
_BUCKET = '"${S3_BUCKET:?set it to an S3 bucket in this region: user-data is too large for EC2}"'
_S3 = """
# This user-data is too large for EC2, so cloud-init downloads it from S3. The instance needs
# access to S3 within an hour.
object=s3://$S3_BUCKET/INSTANCE
gzip -dc "$here/user-data.gz" | aws s3 cp --only-show-errors - "$object"
url=$(aws s3 presign "$object" --expires-in 3600)
if ! curl --silent --show-error --fail --location --output /dev/null "$url"; then
  echo "S3 rejects the AWS CLI's URL for $object: use version 2 of the CLI, configured for" \\
    "the bucket's region" >&2
  exit 1
fi
include="#include-once
$url"
"""
_S3_AFTER = (
    'echo "When the member is healthy, delete its user-data from S3: aws s3 rm $object" >&2\n'
)


def _get_default_user(spec: Spec) -> str | None:
    """Return the user of an official AMI, if it differs from that of the generic cloud image."""
    users = {"almalinux": "ec2-user", "debian": "admin", "rhel": "ec2-user"}
    return users.get((spec.distribution or "").partition("-")[0])


TARGETS = (
    Target(
        name="ec2",
        output="members/NAME/ec2/: user-data.gz, a RunInstances request, and a script that sends"
        " both. User-data over the size limit is delivered through S3, unless it contains private"
        " keys",
        encoding="gzip",
        limit=LIMIT,
        readers=Exposure.GUEST,
        instructions="export IMAGE_ID, INSTANCE_TYPE, SUBNET_ID and SECURITY_GROUP_ID, and"
        " S3_BUCKET if the script asks for it. Then run:"
        " `[[DISKS='DeviceName=/dev/sdg,Ebs={VolumeSize=<disk_gib>,VolumeType=gp3}' ]]"
        "members/NAME/ec2/run-instance`. EC2 assigns its own instance-id"
        "[[. The data disk appears as /dev/sdg only if the image includes amazon-ec2-utils]]",
        addressing=Addressing.BY_PLATFORM,
        default_user=_get_default_user,
        source="https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/instancedata-add-user-data.html",
        provides=Need.DISK | Need.START_WITH_HOST,
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        keys_removal="run the cleanup commands that run-instance printed for each member",
        proof=Proof.BOOTED,
        # The numbers of NVMe disks can change, and instance storage has such names too.
        data_disk_device="/dev/sdg",
        data_disk_names=("nvme", "xvd", "sd"),
        temporary_disks=("/dev/nvme", "/dev/disk/by-id/nvme-Amazon_EC2_NVMe_Instance_Storage"),
        unverified="booting on EC2 (tested only with a simulated metadata service); running the"
        " script on AWS (tested only with the AWS CLI against a simulated EC2 and S3)",
    ),
)
