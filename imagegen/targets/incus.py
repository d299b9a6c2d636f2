"""Incus and LXD: a virtual machine's configuration for each member, and a launch script.

The documents are the machine's ``cloud-init.user-data`` and
``cloud-init.network-config``. The server assigns its own instance-id, a UUID in
``volatile.cloud-init.instance-id`` or the machine's name, and LXD changes it whenever a
document changes. But wherever the server returns meta-data, it appends
``user.meta-data``, and cloud-init uses the last of two equal keys. imagegen's instance-id is
therefore in ``user.meta-data`` (lxc/incus, cmd/incusd/dev_incus.go and generateVMConfigDrive in
internal/server/device/disk.go; canonical/lxd, lxd/devlxd.go and lxd/device/disk.go).

The disk ``cloud-init:config`` delivers the documents even to an image without the agent. It is
a NoCloud seed, which cloud-init prefers to LXD's API. Only virtual machines are supported: their
agent's socket belongs to root (mode 0600, cmd/incus-agent and lxd-agent). In a
container any process can read the documents (mode 0666,
internal/server/endpoints/dev_incus.go), and there are no disks.

NICs come from a profile, where they are named eth0, eth1 and so on. The script assigns the
members' MAC addresses to them. With ``--secrets split``, a volume of content type iso holds the
keys (API extension custom_volume_iso, which LXD 5.0 lacks).
"""

from __future__ import annotations

import shlex

from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.hardware import list_mac_addresses
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.templates import format_yaml_block, format_yaml_text
from imagegen.specification.secrets import Secrets
from imagegen.targets.target import Payload, PayloadOptions, Target


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return the machine's configuration, and a script that creates and starts the machine."""
    folder = f"{documents.folder}/incus"
    files = {"instance.yaml": render_instance(documents), "launch": render_launch_script(documents)}
    return Payload(files={f"{folder}/{name}": text.encode() for name, text in files.items()})


def render_instance(documents: NodeDocuments) -> str:
    """Return the configuration that `incus init` reads."""
    meta_data = load_trusted_yaml(documents.meta_data)
    # The server appends this text to other YAML, so it must be in block style without a header.
    config = {"user.meta-data": f"{format_yaml_block(meta_data)}\n"}
    config["cloud-init.user-data"] = documents.user_data
    # The datasource rejects a document that contains only a comment.
    if load_trusted_yaml(documents.network_config):
        config["cloud-init.network-config"] = documents.network_config
    settings = "".join(f"  {key}: {format_yaml_text(text, 4)}\n" for key, text in config.items())
    devices = {"cloud-init": {"type": "disk", "source": "cloud-init:config"}}
    return f"config:\n{settings}{format_yaml_block({'devices': devices})}\n"


def render_launch_script(documents: NodeDocuments) -> str:
    """Return the launch script."""
    name = documents.member.name
    macs = list_mac_addresses(documents.cluster, documents.member)
    nics = ", ".join(f"eth{index}" for index in range(len(macs)))
    overrides = "".join(
        f" --device {shlex.quote(f'eth{index},hwaddr={mac}')}"
        for index, mac in enumerate(macs)
        if mac
    )
    split = documents.secrets == Secrets.SPLIT
    pool = "pool=${POOL:-default}\n" if split else ""
    check = _CHECK_KEYS if split else ""
    return f"""\
#!/usr/bin/env bash
# Creates and starts the virtual machine {name}. Settings:
#   IMAGE    an image with cloud-init, such as images:debian/13/cloud
#   PROFILE  a profile with a disk named root and the NICs {nics} (default: default)
#   CLIENT   incus (default), or lxc for LXD
{_ABOUT_POOL if split else ""}set -euo pipefail
image=${{IMAGE:?set it to an image, such as images:debian/13/cloud}}
profile=${{PROFILE:-default}}
client=${{CLIENT:-incus}}
{pool}name={shlex.quote(name)}
cd "$(dirname "$0")"

if "$client" info "$name" </dev/null >/dev/null 2>&1; then
  echo "error: instance $name already exists" >&2
  exit 1
fi
{check}"$client" init "$image" "$name" --vm --profile "$profile"{overrides} <instance.yaml
{_ADD_KEYS if split else ""}"$client" start "$name"
echo "When etcd is running: $client config device remove $name cloud-init"
{_REMOVE_KEYS if split else ""}"""


_ABOUT_POOL = "#   POOL     the storage pool for the disk with private keys (default: default)\n"
_CHECK_KEYS = """\
keys=$name-keys
case $("$client" storage volume import --help </dev/null) in
*--type*) ;;
*)
  echo "error: this version of $client cannot import keys.iso (custom_volume_iso)" >&2
  exit 1
  ;;
esac
if "$client" storage volume show "$pool" "$keys" </dev/null >/dev/null 2>&1; then
  echo "error: volume $keys already exists. If it is unused, delete it:" \\
    "$client storage volume delete $pool $keys" >&2
  exit 1
fi
"""
_ADD_KEYS = """\
"$client" storage volume import "$pool" ../keys.iso "$keys" --type=iso
"$client" config device add "$name" keys disk "pool=$pool" "source=$keys"
"""
_REMOVE_KEYS = """\
echo "then: $client config device remove $name keys"
echo "then: $client storage volume delete $pool $keys"
"""

TARGETS = (
    Target(
        name="incus",
        output="members/NAME/incus/, a virtual machine's configuration and a launch script",
        encoding="plain in YAML",
        instructions="run, for LXD also with CLIENT=lxc: `IMAGE=images:debian/13/cloud"
        " members/NAME/incus/launch`. To launch a machine yourself, use"
        " members/NAME/incus/instance.yaml, and add the NIC's MAC address and, with --secrets"
        " split, keys.iso. Do not use containers: any process in them can read the"
        " configuration. So can any user who can view the project's instances",
        source="https://linuxcontainers.org/incus/docs/main/cloud-init/",
        unverified="tested with the client of Incus 6.0.4 only; no machine was launched with Incus"
        " or LXD",
        package=package,
        # The name of a disk on virtio-scsi, which is the default bus.
        data_disk_device="/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_incus_NAME",
        data_disk_names=("sd", "nvme"),
    ),
)
