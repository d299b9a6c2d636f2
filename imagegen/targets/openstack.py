"""OpenStack: user-data for Nova, and a script that creates the server.

Nova accepts up to 65,535 characters of base64 (nova, api/openstack/compute/schemas/servers.py,
``user_data``). Plain user-data exceeds this limit; compressed, it has a third of the size.
``openstack server create --user-data`` does the base64 encoding. Horizon's form accepts
only 16 KB.

The guest reads user-data from Nova's metadata service, as any process in it can, or from a
config drive that Nova creates. Nova also creates the meta-data: the instance-id is the server's
UUID, and the network follows from Neutron's ports. imagegen's meta-data and network-config are not
used, so the script assigns the spec's addresses to the ports. Neutron selects the MAC addresses,
because by default only a network's owner may set them.
"""

from __future__ import annotations

from shlex import quote

from imagegen.documents import guest
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import Encoding
from imagegen.specification.nics import list_addresses_by_nic
from imagegen.specification.secrets import Secrets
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


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return compressed user-data, and the script that creates a server with it."""
    user_data = documents.encode_user_data(Encoding.GZIP)
    folder = f"{documents.folder}/openstack"
    return Payload(
        files={
            f"{folder}/user-data.gz": user_data,
            f"{folder}/create-server": render_script(documents).encode(),
        },
        # base64 has four characters for three bytes.
        counted_size=-(-len(user_data) // 3) * 4,
        network=NetworkCoverage.ADDRESSES,
    )


def render_script(documents: NodeDocuments) -> str:
    """Return a script that runs ``openstack server create``."""
    name = documents.member.name
    nics = list_addresses_by_nic(documents.member.plan)
    networks = ["NETWORK", *(f"NETWORK_{index}" for index in range(1, len(nics)))]
    needed = " ".join(
        f'"${{{network}:?set it to the network of NIC {index}}}"'
        for index, network in enumerate(networks)
    )
    ports, options = "", ""
    for index, addresses in enumerate(nics):
        fixed = "".join(f" --fixed-ip {quote(f'ip-address={address}')}" for address in addresses)
        ports += f'port_{index}=$(port {quote(f"{name}-{index}")} "${networks[index]}"{fixed})\n'
        options += f'  --port "$port_{index}" \\\n'
    keys, cleanup = "", ""
    if documents.secrets == Secrets.SPLIT:
        label = guest.get_keys_label(documents.member.instance_id)
        keys = f"""
# Upload the member's private keys as an image that only this project can use. Nova creates a
# volume from it.
keys=$(openstack image list --name {label} --format value --column ID)
[ -n "$keys" ] || keys=$(openstack image create --private --disk-format iso \\
  --container-format bare --file "$here/../keys.iso" --format value --column id {label})
"""
        options += (
            '  --block-device "uuid=$keys,source_type=image,destination_type=volume,volume_size=1,'
            'boot_index=-1,delete_on_termination=true" \\\n'
        )
        cleanup = f"""cat >&2 <<END
When the member is healthy, remove its keys. Find the keys volume with 'openstack volume list':
its size is 1 GiB, and 'openstack volume show VOLUME' lists the image {label}. Then run:
  openstack server remove volume {name} VOLUME
  openstack volume delete VOLUME
  openstack image delete $keys
END
"""
    return f"""#!/usr/bin/env bash
# Creates the server of {name}. Arguments, such as --key-name NAME or --use-config-drive, are
# passed to `openstack server create`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
: "${{IMAGE:?set it to the image, by name or ID}}" "${{FLAVOR:?set it to the flavor}}"
: {needed}

existing=$(openstack server list --name {quote(f"^{name}$")} --format value --column ID)
if [ -n "$existing" ]; then
  echo {quote(name)}" already exists: $existing" >&2
  exit 1
fi

# Returns the port with this name, or creates it with the member's addresses. The security
# group must be set here, because a server does not apply its own to existing ports.
port() {{
  local name=$1 network=$2 id
  shift 2
  id=$(openstack port list --name "$name" --format value --column ID)
  [ -n "$id" ] || id=$(openstack port create --network "$network" "$@" \\
    ${{SECURITY_GROUP:+--security-group "$SECURITY_GROUP"}} --format value --column id "$name")
  echo "$id"
}}
{ports}{keys}
openstack server create --image "$IMAGE" --flavor "$FLAVOR" \\
{options}  --user-data "$here/user-data.gz" "$@" {quote(name)}
{cleanup}"""


TARGETS = (
    Target(
        name="openstack",
        output="members/NAME/openstack/: user-data.gz, and a script that creates the server",
        encoding="gzip",
        limit=SizeLimit(bytes=65_535, counted_data="user-data in base64"),
        readers=Exposure.GUEST,
        instructions="export IMAGE, FLAVOR and NETWORK, and run:"
        " `members/NAME/openstack/create-server[[ --block-device"
        " source_type=blank,destination_type=volume,volume_size=<disk_gib>,boot_index=-1]]`."
        " OpenStack uses the server's UUID as the instance-id",
        addressing=Addressing.BY_PLATFORM,
        source="https://docs.openstack.org/nova/latest/user/metadata.html",
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        keys_removal="run the cleanup commands that create-server printed for each member",
        proof=Proof.BOOTED,
        has_vendor_data=True,
        unverified="booting on an OpenStack cloud (tested only with a simulated metadata"
        " service); running create-server against a real cloud (only the script's options were"
        " checked, with the OpenStack client); whether Cinder can create a volume from an ISO"
        " image",
    ),
)
