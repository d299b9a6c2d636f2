"""User-data only, in the encoding that a platform needs, and presets for several platforms.

A preset records the encoding of user-data that a platform accepts, the size limit, and who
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
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import ENDINGS, Encoding, encode_document
from imagegen.targets.target import (
    Exposure,
    NetworkCoverage,
    Payload,
    PayloadOptions,
    SizeLimit,
    Target,
)

#: Type of a function that returns user-data in a platform's own files; None for a single file.
Files: TypeAlias = Callable[[NodeDocuments, bytes], Mapping[str, bytes]] | None
#: Added to the instructions for clouds, to which keys.iso cannot be attached directly.
NO_DISK = "; if you cannot attach keys.iso as a disk, build with --secrets external"
_SIMULATED = "booted with a simulated metadata service; not tested on this platform"


def package(
    documents: NodeDocuments,
    options: PayloadOptions,  # noqa: ARG001
    *,
    name: str,
    encoding: Encoding,
    files: Files = None,
) -> Payload:
    """Return user-data in this encoding, as one file or in the platform's ``files``."""
    data = encode_document(documents.user_data.encode(), encoding)
    contents = files(documents, data) if files else {f"user-data{ENDINGS[encoding]}": data}
    folder = f"{documents.folder}/{name}"
    paths = {f"{folder}/{file}": content for file, content in contents.items()}
    return Payload(files=paths, counted_size=len(data), network=NetworkCoverage.NOTHING)


def package_generic(documents: NodeDocuments, options: PayloadOptions) -> Payload:
    """Return user-data with the encoding and limit from the options."""
    payload = package(documents, options, name="generic", encoding=options.encoding)
    if not options.limit:
        return payload
    return replace(payload, limit=SizeLimit(bytes=options.limit, counted_data="encoded user-data"))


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


def _create_preset(name: str, *, encoding: Encoding, files: Files = None, **fields: Any) -> Target:
    """Create a target from the platform's ``fields``, with the defaults that most clouds share."""
    fields = {"readers": Exposure.GUEST, "unverified": "not tested on this platform"} | fields
    return Target(
        name=name,
        output=f"members/NAME/{name}/, user-data in the platform's format",
        encoding=encoding,
        package=partial(package, name=name, encoding=encoding, files=files),
        **fields,
    )


PRESETS = (
    _create_preset(
        "gce",
        encoding=Encoding.PLAIN,
        limit=SizeLimit(bytes=256 * 1024, counted_data="one metadata value"),
        instructions="run, with your options for image, size and network: `gcloud compute"
        " instances create NAME --metadata-from-file user-data=members/NAME/gce/user-data`"
        + NO_DISK,
        source="https://cloud.google.com/compute/docs/reference/rest/v1/instances",
        unverified=_SIMULATED,
        data_disk_device="/dev/disk/by-id/google-NAME",
        data_disk_names=("sd", "nvme"),
    ),
    _create_preset(
        "azure",
        encoding=Encoding.PLAIN,
        # Azure's error message mentions 87,380 characters of base64, which are 65,535 bytes.
        limit=SizeLimit(bytes=65_535, counted_data="custom data before base64"),
        # Custom data is on a provisioning ISO, but the metadata service has also returned it
        # (MicrosoftDocs/azure-docs#30370), and Microsoft advises against secrets in it.
        instructions="run, with your options for image, size and network: `az vm create --name"
        " NAME --custom-data members/NAME/azure/user-data`. A template must encode customData"
        " with loadFileAsBase64 or filebase64" + NO_DISK,
        source="https://learn.microsoft.com/en-us/azure/virtual-machines/custom-data",
        unverified="whether the metadata service still returns custom data to any process; not"
        " tested on this platform",
        # The path is the same for SCSI and NVMe disks, but needs azure-vm-utils in the image.
        data_disk_device="/dev/disk/azure/data/by-lun/0",
        data_disk_names=("sd", "nvme"),
    ),
    _create_preset(
        "hetzner",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(bytes=32 * 1024, counted_data="user_data"),
        instructions="run, with your options for image, size and network: `hcloud server create"
        " --name NAME --user-data-from-file members/NAME/hetzner/user-data.gz.b64`" + NO_DISK,
        source="https://docs.hetzner.cloud/reference/cloud#servers-create-a-server",
        unverified=_SIMULATED,
        data_disk_device="/dev/disk/by-id/scsi-0HC_Volume_ID",
        data_disk_names=("sd",),
        has_vendor_data=True,
    ),
    _create_preset(
        "digitalocean",
        encoding=Encoding.PLAIN,
        limit=SizeLimit(bytes=64 * 1024, counted_data="user_data"),
        instructions="run, with your options for image, size and network: `doctl compute"
        " droplet create NAME --user-data-file members/NAME/digitalocean/user-data`" + NO_DISK,
        source="https://docs.digitalocean.com/reference/api/digitalocean/#operation/droplets_create",
        data_disk_device="/dev/disk/by-id/scsi-0DO_Volume_NAME",
        data_disk_names=("sd",),
        has_vendor_data=True,
    ),
    _create_preset(
        "oci",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(
            bytes=32_000, counted_data="metadata and extendedMetadata, including SSH keys"
        ),
        instructions="run, with your options for image, size and network: `oci compute instance"
        " launch --display-name NAME --metadata file://members/NAME/oci/metadata.json`" + NO_DISK,
        source="https://docs.oracle.com/en-us/iaas/Content/Compute/Tasks/updatinginstancemetada.htm",
        files=_format_oci_metadata,
        data_disk_device="/dev/sdb",
        data_disk_names=("sd",),
    ),
    _create_preset(
        "cloudstack",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(
            bytes=32 * 1024, counted_data="userdata in base64 (default of vm.userdata.max.length)"
        ),
        instructions="pass members/NAME/cloudstack/user-data.gz.b64 as parameter userdata of"
        " deployVirtualMachine, in a POST request" + NO_DISK,
        source="https://cloudstack.apache.org/api/apidocs-4.20/apis/deployVirtualMachine.html",
    ),
    _create_preset(
        "linode",
        encoding=Encoding.GZIP_BASE64,
        # The API's description adds "about 16kb encoded", which contradicts this number.
        limit=SizeLimit(bytes=65_535, counted_data="user_data before base64"),
        instructions="run, with your options for size, network and an image whose cloud-init is"
        ' 23.3 or newer: `linode-cli linodes create --label NAME --metadata.user_data "$(cat'
        ' members/NAME/linode/user-data.gz.b64)"`' + NO_DISK,
        source="https://techdocs.akamai.com/linode-api/reference/post-linode-instance",
        data_disk_device="/dev/disk/by-id/scsi-0Linode_Volume_NAME",
        data_disk_names=("sd",),
    ),
    _create_preset(
        "nutanix",
        encoding=Encoding.GZIP_BASE64,
        limit=SizeLimit(bytes=32_000, counted_data="user_data in base64"),
        readers=Exposure.ROOT,
        instructions="pass members/NAME/nutanix/cloud_init.json as guest_customization.cloud_init"
        " of the v3 API's vms, or guest_customization_v4.json in the same directory as"
        " guestCustomization of the v4 API's (or use target config-drive, which has no limit, and"
        " attach it as a CD)",
        source="https://www.nutanix.dev/api_references/prism-central-v3/",
        unverified="the limit: both APIs document 128,000 characters, but the hypervisor"
        " reportedly enforces 32 KB (cluster-api-provider-nutanix#408), unclear of which data; not"
        " tested on this platform",
        files=_format_nutanix_cloud_init,
        data_disk_device="/dev/sdb",
        data_disk_names=("sd",),
    ),
    _create_preset(
        "multipass",
        encoding=Encoding.PLAIN,
        readers=Exposure.ROOT,
        instructions="run: `multipass launch --name NAME --cloud-init"
        " members/NAME/multipass/user-data`",
        source="https://documentation.ubuntu.com/multipass/latest/reference/command-line-interface/launch/",
        unverified="Multipass parses user-data and writes it again with additions; not tested on"
        " this platform",
        has_vendor_data=True,
    ),
)


TARGETS = (
    Target(
        name="generic",
        output="members/NAME/generic/, user-data in the encoding set by --encoding",
        encoding="set by --encoding",
        readers=Exposure.GUEST,
        instructions="pass the file in members/NAME/generic to the platform as user-data",
        source="https://docs.cloud-init.io/en/latest/explanation/format.html",
        package=package_generic,
        unverified="who can read user-data on the platform",
        has_vendor_data=True,
    ),
    *PRESETS,
)
