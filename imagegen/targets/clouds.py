"""Platforms that take only user-data, with the commands of their own clients.

Each target records the encoding of user-data that a platform accepts, the size limit, and who
can read it in the guest. Only Nutanix accepts imagegen's meta-data; all other platforms assign
the instance-id and the network themselves. Platforms that accept a seed ISO have targets in
``nocloud``, because a seed contains meta-data and network-config.

Reasons for the encodings:

* If a platform requires base64, the content is compressed first, to a third of its size.
* If the usual client encodes files itself, the file is plain, because cloud-init ignores
  user-data that was encoded twice. This applies to Azure, whose limit is high enough.
* Google Compute Engine also accepts plain files of this size. With base64
  (``generic --encoding gzip+base64``) it needs a second key, user-data-encoding=base64,
  or cloud-init ignores user-data.
* DigitalOcean accepts plain text only (its API's ``user_data``: "must be plain text").
* Hetzner accepts text, and the guest decodes base64 (cloud-init, DataSourceHetzner).

imagegen does not have steps that make a disk of keys.iso on these clouds, so keys go over SSH.
"""

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from imagegen.base.problems import Problem, create_warning
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import Encoding, encode_document
from imagegen.on_member.common.authorized_keys import parse_keys
from imagegen.specification.model import Spec
from imagegen.targets.generic import Files, package
from imagegen.targets.needs import Need
from imagegen.targets.target import (
    Addressing,
    Exposure,
    KeysDisk,
    Payload,
    PayloadOptions,
    Proof,
    SizeLimit,
    Target,
)

_SIMULATED = "booting on this platform (tested only with a simulated metadata service)"


def _format_oci_metadata(documents: NodeDocuments, data: bytes) -> dict[str, bytes]:  # noqa: ARG001
    """Return LaunchInstance's attribute ``metadata`` in the format of the CLI's --metadata."""
    return {"metadata.json": json.dumps({"user_data": data.decode()}).encode() + b"\n"}


def _format_nutanix_cloud_init(documents: NodeDocuments, data: bytes) -> dict[str, bytes]:
    """Return the v3 API's ``guest_customization.cloud_init`` and v4's ``guestCustomization``.

    Both have meta-data as on a config drive.
    """
    member = documents.member
    meta_data = {"uuid": member.instance_id, "hostname": member.name, "name": member.name}
    meta = encode_document(json.dumps(meta_data).encode(), Encoding.BASE64)
    value = {"meta_data": meta.decode(), "user_data": data.decode()}
    script = {"$objectType": "vmm.v4.ahv.config.Userdata", "value": value["user_data"]}
    config = {
        "$objectType": "vmm.v4.ahv.config.CloudInit",
        "datasourceType": "CONFIG_DRIVE_V2",
        "metadata": value["meta_data"],
        "cloudInitScript": script,
    }
    return {
        "cloud_init.json": json.dumps(value).encode() + b"\n",
        "guest_customization_v4.json": json.dumps({"config": config}).encode() + b"\n",
    }


def _package_for_linode(documents: NodeDocuments, options: PayloadOptions) -> Payload:
    """Return user-data in base64. The limit applies to the decoded bytes."""
    payload = package(documents, options, name="linode", encoding=Encoding.GZIP_BASE64)
    [encoded] = payload.files.values()
    return replace(payload, counted_size=len(base64.b64decode(encoded)))


def _check_google_image(spec: Spec) -> Iterator[Problem]:
    if (spec.distribution or "").startswith("debian"):
        yield create_warning(
            "target gce",
            "Google's Debian images do not have cloud-init, so they ignore user-data",
            "use your own Debian image with cloud-init, or one of Google's Ubuntu images",
        )


def _find_key_for_azure(spec: Spec) -> str:
    """Return a key that Azure can install. It would drop the options of one that has any."""
    for key in parse_keys(spec.ssh_authorized_keys):
        if key.kind in ("ssh-ed25519", "ssh-rsa") and not key.options:
            return f"{key.kind} {key.data}"
    return ""


def _get_oci_user(spec: Spec) -> str | None:
    return "opc" if (spec.distribution or "").startswith("almalinux") else None


def _create_cloud(name: str, *, encoding: Encoding, files: Files = None, **fields: Any) -> Target:
    """Create a target from the platform's ``fields``, with the defaults that most clouds share."""
    defaults: dict[str, Any] = {
        "output": f"members/NAME/{name}/, user-data in the platform's format",
        "package": partial(package, name=name, encoding=encoding, files=files),
        "readers": Exposure.GUEST,
        "addressing": Addressing.BY_PLATFORM,
        "keys_disk": KeysDisk.NO_STEPS,
        "unverified": "booting on this platform",
    }
    return Target(name=name, encoding=encoding, **defaults | fields)


TARGETS = (
    _create_cloud(
        "gce",
        encoding=Encoding.PLAIN,
        limit=SizeLimit(bytes=256 * 1024, counted_data="one metadata value"),
        instructions="set ZONE, TYPE, SUBNET, IMAGE and IMAGE_PROJECT, the project that has the"
        " image. The image must include cloud-init. Google's Ubuntu images, in ubuntu-os-cloud, do,"
        " but its Debian images do not. Then run:"
        ' `gcloud compute instances create NAME --zone "$ZONE" --machine-type "$TYPE"'
        ' --image "$IMAGE" --image-project "$IMAGE_PROJECT"'
        ' --subnet "$SUBNET" --private-network-ip ADDRESS'
        ' --boot-disk-size {{ size.disk_gib }}GB --boot-disk-type "${DISK_TYPE:-pd-ssd}"'
        "{% if data_disk %} --create-disk"
        " name=NAME-data,device-name=etcd-data,size={{ size.disk_gib }}GB,"
        'type="${DISK_TYPE:-pd-ssd}"{% endif %}'
        " --metadata-from-file user-data=members/NAME/gce/user-data`. For a machine type that"
        " supports only Hyperdisk, set DISK_TYPE=hyperdisk-balanced",
        source="https://cloud.google.com/compute/docs/reference/rest/v1/instances;"
        " https://github.com/andsens/bootstrap-vz/pull/469",
        unverified=_SIMULATED,
        data_disk_device="/dev/disk/by-id/google-etcd-data",
        attaches_data_disk=True,
        assigns_one_address=True,
        data_disk_names=("sd", "nvme"),
        temporary_disks=("/dev/nvme", "/dev/sd", "/dev/disk/by-id/google-local-"),
        provides=Need.DISK | Need.START_WITH_HOST,
        check=_check_google_image,
        proof=Proof.BOOTED,
        is_simulated=True,
    ),
    _create_cloud(
        "azure",
        provides=Need.START_WITH_HOST,
        encoding=Encoding.PLAIN,
        # Azure's error message mentions 87,380 characters of base64, which are 65,535 bytes.
        limit=SizeLimit(bytes=65_535, counted_data="custom data before base64"),
        # Custom data is on a provisioning ISO, but the metadata service has also returned it
        # (MicrosoftDocs/azure-docs#30370), and Microsoft advises against secrets in it.
        instructions="{% if not open_key %}Azure requires a key without options, which can become"
        " root on every member. The spec does not have one, so set SSH_KEY to another public key."
        " Then {% endif %}set GROUP, TYPE, IMAGE, VNET and SUBNET, and run:"
        ' `az vm create --name NAME --resource-group "$GROUP" --size "$TYPE" --image "$IMAGE"'
        ' --vnet-name "$VNET" --subnet "$SUBNET" --private-ip-address ADDRESS --ssh-key-values'
        ' {% if open_key %}{{ open_key | shell }}{% else %}"${SSH_KEY:?}"{% endif %}'
        "{% if new_user %} --admin-username {{ new_user | shell }}{% endif %}"
        ' --storage-sku "${DISK_TYPE:-Premium_LRS}"'
        "{% if data_disk %} --data-disk-sizes-gb {{ size.disk_gib }}{% endif %}"
        " --custom-data members/NAME/azure/user-data`."
        " For a size without premium storage, set DISK_TYPE=StandardSSD_LRS."
        " If you deploy with Bicep or Terraform instead, encode the custom data with"
        " loadFileAsBase64 or filebase64"
        "{% if data_disk %}. The data disk appears under /dev/disk/azure/data only if the image"
        " includes azure-vm-utils{% endif %}",
        step_values=lambda spec: {"open_key": spec and _find_key_for_azure(spec)},
        source="https://learn.microsoft.com/en-us/azure/virtual-machines/custom-data;"
        " https://github.com/Azure/WALinuxAgent/issues/1971",
        unverified="booting on this platform, and whether the metadata service exposes custom"
        " data to every process in the guest",
        # The path is the same for SCSI and NVMe disks.
        data_disk_device="/dev/disk/azure/data/by-lun/0",
        attaches_data_disk=True,
        assigns_one_address=True,
        data_disk_names=("sd", "nvme"),
        temporary_disks=(
            "/dev/nvme",
            "/dev/sd",
            "/dev/disk/azure/resource",
            "/dev/disk/azure/local",
        ),
        proof=Proof.CLIENT,
        is_simulated=True,
    ),
    _create_cloud(
        "hetzner",
        default_user=lambda _: "root",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(bytes=32 * 1024, counted_data="user_data"),
        # Only the command that attaches a network can choose the address.
        instructions="set LOCATION, TYPE, IMAGE, SSH_KEY and NETWORK (a private network that"
        " contains the members' addresses). Then run:"
        " `hcloud placement-group describe CLUSTER ||"
        " hcloud placement-group create --name CLUSTER --type spread`"
        ' `hcloud server create --name NAME --location "$LOCATION" --type "$TYPE" --image "$IMAGE"'
        ' --ssh-key "$SSH_KEY" --placement-group CLUSTER --start-after-create=false'
        " --user-data-from-file members/NAME/hetzner/user-data.gz.b64`"
        ' `hcloud server attach-to-network NAME --network "$NETWORK" --ip ADDRESS`'
        "{% if data_disk %} `hcloud volume create --name NAME-data --size {{ size.disk_gib }}"
        " --server NAME`{% endif %}"
        " `hcloud server poweron NAME`",
        provides=Need.START_WITH_HOST | Need.OWN_HOST,
        source="https://docs.hetzner.cloud/reference/cloud#servers-create-a-server;"
        " https://github.com/hetznercloud/terraform-provider-hcloud/issues/871",
        unverified=_SIMULATED,
        # The path ends with the volume's ID, which differs for each member.
        data_disk_device="/dev/disk/by-id/scsi-0HC_Volume_*",
        attaches_data_disk=True,
        assigns_one_address=True,
        data_disk_names=("sd",),
        has_vendor_data=True,
        keys_disk=KeysDisk.IMPOSSIBLE,
        proof=Proof.BOOTED,
        is_simulated=True,
    ),
    _create_cloud(
        "digitalocean",
        default_user=lambda _: "root",
        provides=Need.START_WITH_HOST,
        encoding=Encoding.PLAIN,
        limit=SizeLimit(bytes=64 * 1024, counted_data="user_data"),
        instructions="when you run doctl compute droplet create, set --user-data-file to"
        " members/NAME/digitalocean/user-data. This works only if the droplet gets the member's"
        " address",
        dead_end="a droplet's address is not known until the droplet is created, and by then its"
        " user-data cannot be changed",
        source="https://docs.digitalocean.com/reference/api/digitalocean/#operation/droplets_create",
        data_disk_device="/dev/disk/by-id/scsi-0DO_Volume_*",
        data_disk_names=("sd",),
        has_vendor_data=True,
        keys_disk=KeysDisk.IMPOSSIBLE,
    ),
    _create_cloud(
        "oci",
        default_user=_get_oci_user,
        provides=Need.START_WITH_HOST,
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(
            bytes=32_000, counted_data="metadata and extendedMetadata, including SSH keys"
        ),
        instructions="Oracle's images reject every port except 22. First open ports {{ ports }}"
        ' in the spec, as under "Firewalls in the image" in imagegen docs network, and in the'
        " subnet's security list. Set COMPARTMENT, DOMAIN, SHAPE, IMAGE and SUBNET, and run:"
        ' `oci compute instance launch --display-name NAME --compartment-id "$COMPARTMENT"'
        ' --availability-domain "$DOMAIN" --shape "$SHAPE" --image-id "$IMAGE"'
        ' --subnet-id "$SUBNET" --private-ip ADDRESS'
        """{% if data_disk %} --launch-volume-attachments '[{"type": "paravirtualized","""
        """ "device": "/dev/oracleoci/oraclevdb", "launchCreateVolumeDetails":"""
        """ {"volumeCreationType": "ATTRIBUTES", "sizeInGBs": 50}}]'{% endif %}"""
        " --metadata file://members/NAME/oci/metadata.json`."
        " A flexible shape also needs --shape-config. Oracle's limit of 32,000 bytes also counts"
        " all other metadata, such as SSH keys, so put those keys into the spec. If Oracle refuses"
        " the size, shorten extra_user_data, or build without backups and add them later with"
        " imagegen apply",
        source="https://docs.oracle.com/en-us/iaas/Content/Compute/Tasks/updatinginstancemetada.htm;"
        " https://github.com/k3s-io/k3s/issues/977",
        files=_format_oci_metadata,
        data_disk_device="/dev/oracleoci/oraclevdb",
        attaches_data_disk=True,
        assigns_one_address=True,
        data_disk_names=("sd",),
        proof=Proof.CLIENT,
        is_simulated=True,
    ),
    _create_cloud(
        "cloudstack",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(
            bytes=32 * 1024, counted_data="userdata in base64 (default of vm.userdata.max.length)"
        ),
        instructions="send a deployVirtualMachine request using POST. Set userdata to the"
        " contents of members/NAME/cloudstack/user-data.gz.b64, and ipaddress to the member's"
        " address{% if data_disk %}. Set diskofferingid to add the data disk{% endif %}",
        source="https://cloudstack.apache.org/api/apidocs-4.20/apis/deployVirtualMachine.html",
    ),
    _create_cloud(
        "linode",
        default_user=lambda _: "root",
        provides=Need.START_WITH_HOST,
        encoding=Encoding.GZIP_BASE64,
        package=_package_for_linode,
        # The API's description has 65,535, but Linode's own Cluster API provider enforces this.
        limit=SizeLimit(bytes=16 * 1024, counted_data="user_data before base64"),
        instructions="set REGION, TYPE, SSH_KEY (a public key), SUBNET (the ID of a VPC's subnet)"
        " and IMAGE, whose cloud-init must be 23.3 or newer. The account must allow configuration"
        " profile interfaces. Then run:"
        ' `linode-cli linodes create --label NAME --region "$REGION" --type "$TYPE"'
        ' --image "$IMAGE" --authorized_keys "$SSH_KEY"'
        " --interface_generation legacy_config --interfaces"
        """ '[{"purpose": "public"}, {"purpose": "vpc", "subnet_id": '"$SUBNET"',"""
        """ "ipv4": {"vpc": "ADDRESS"}}]'"""
        ' --metadata.user_data "$(cat members/NAME/linode/user-data.gz.b64)"`'
        "{% if data_disk %} `linode-cli volumes create --label NAME-data"
        " --size {{ size.disk_gib }} --linode_id"
        ' "$(linode-cli linodes list --label NAME --text --no-headers --format id)"`{% endif %}',
        source="https://techdocs.akamai.com/linode-api/reference/post-linode-instance;"
        " https://github.com/linode/cluster-api-provider-linode/pull/94",
        data_disk_device="/dev/disk/by-id/scsi-0Linode_Volume_*",
        attaches_data_disk=True,
        assigns_one_address=True,
        data_disk_names=("sd",),
        proof=Proof.CLIENT,
        is_simulated=True,
    ),
    _create_cloud(
        "nutanix",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(bytes=32_000, counted_data="user_data in base64"),
        readers=Exposure.ROOT,
        instructions="with the v3 API, pass members/NAME/nutanix/cloud_init.json as the VM's"
        " guest_customization.cloud_init. With v4, pass guest_customization_v4.json (in the same"
        " directory) as guestCustomization. Give the NIC the member's address in a managed"
        " subnet{% if data_disk %}, and add a blank data disk at SCSI index 1{% endif %}."
        " Alternatively, use target config-drive and"
        " attach its ISO as a CD. That target has no size limit and delivers the network settings",
        source="https://www.nutanix.dev/api_references/prism-central-v3/",
        unverified="booting on this platform; the size limit and what counts towards it. The v3"
        " and v4 APIs document a limit of 128,000 characters, but the hypervisor reportedly"
        " enforces 32 KB (cluster-api-provider-nutanix#408)",
        files=_format_nutanix_cloud_init,
        data_disk_device="/dev/disk/by-path/*-scsi-0:0:1:0",
        data_disk_names=("sd",),
        keys_disk=KeysDisk.BY_OPERATOR,
    ),
)
