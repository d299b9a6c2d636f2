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
internal/server/endpoints/dev_incus.go), and there are no disks. In both, the templates of
an image can leave a readable copy of user-data, which seed.sh protects.

NICs come from a profile, where they are named eth0, eth1 and so on. The script assigns the
members' MAC addresses to them. With ``--secrets split``, a volume of content type iso holds the
keys (API extension custom_volume_iso, which LXD 5.0 lacks).
"""

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase

from imagegen.base.problems import Problem, create_warning
from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.hardware import list_mac_addresses, size_machine
from imagegen.documents.network_config import ANY_NIC
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.yaml_layout import format_yaml_block, format_yaml_text
from imagegen.specification.model import DataDisk, Spec
from imagegen.specification.secrets import Secrets
from imagegen.targets.needs import Need
from imagegen.targets.rendering import render_script
from imagegen.targets.target import KeysDisk, Payload, PayloadOptions, Proof, Target


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return the machine's configuration, and a script that creates and starts the machine."""
    folder = f"{documents.folder}/incus"
    files = {
        f"{folder}/instance.yaml": render_instance(documents).encode(),
        f"{folder}/launch": _render_launch_script(documents),
    }
    return Payload(files=files)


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


def _render_network_by_mac(documents: NodeDocuments) -> str:
    """Return a network-config for any NIC as one for the placeholder @MAC@; else an empty text.

    Only netplan understands the pattern, and Incus's own images of Debian do not have netplan.
    """
    match network := load_trusted_yaml(documents.network_config):
        case {"ethernets": {"eth0": {"match": rule} as nic, **others}} if (
            not others and rule == ANY_NIC
        ):
            selection = {"match": {"macaddress": "@MAC@"}, "set-name": _FIRST_NIC}
            return format_yaml_block(network | {"ethernets": {"eth0": nic | selection}})
    return ""


def _name_image(spec: Spec | None) -> str:
    """Return the spec's distribution on Incus's image server, or a placeholder."""
    system, _, version = ((spec and spec.distribution) or "debian-13").partition("-")
    if system not in _IMAGE_NAMES:
        return "YOUR_IMAGE"
    return f"images:{_IMAGE_NAMES[system]}/{version}/cloud"


def _get_step_values(spec: Spec | None) -> dict[str, object]:
    """Return the image, and the setting that gives it an SSH server if the spec lacks that."""
    setting = "install: {extra_packages: [openssh-server]}"
    if spec and not spec.family.has_apt:
        setting = "extra_user_data: {packages: [openssh-server]}"
    if spec and _installs_ssh_server(spec):
        setting = ""
    return {"image": _name_image(spec), "ssh_setting": setting}


def _installs_ssh_server(spec: Spec) -> bool:
    packages = (*spec.install.extra_packages, *(spec.extra_user_data.get("packages") or ()))
    return "openssh-server" in packages


def _list_release_commands(client: str, name: str) -> tuple[str, ...]:
    """Return the commands that let a new instance take the place of a stopped one."""
    return (
        f"{client} config set {name} boot.autostart=false",
        f"for nic in $({client} config device list {name} | grep ^eth); do"
        f' {client} config device unset {name} "$nic" hwaddr; done',
        f'{client} rename {name} "{name}-old-$(date +%s)"',
    )


def _render_launch_script(documents: NodeDocuments) -> bytes:
    spec = documents.cluster.spec
    release = _list_release_commands("@CLIENT@", documents.member.name)
    macs = list_mac_addresses(documents.cluster, documents.member)
    return render_script(
        "incus/launch.sh.j2",
        name=documents.member.name,
        image=_name_image(spec),
        size=size_machine(spec),
        nics={f"eth{index}": mac for index, mac in enumerate(macs)},
        network_by_mac=_render_network_by_mac(documents),
        data_device=spec.data_disk and _name_device(spec.data_disk),
        release="\n".join(f"  {command}" for command in release),
        has_keys_disk=documents.secrets == Secrets.SPLIT,
        embeds_keys=documents.secrets == Secrets.EMBED,
    )


def _name_device(disk: DataDisk) -> str:
    """Return the name of the device that has the spec's path in the guest."""
    match = _DISK_PATH.fullmatch(disk.device)
    return match[1].replace("--", "-") if match else "data"


def _check_data_disk(spec: Spec) -> Iterator[Problem]:
    device = spec.data_disk.device if spec.data_disk else ""
    if any(fnmatchcase(_DATA_DISK.replace("incus", name), device) for name in ("incus", "lxd")):
        return
    if ("incus_" in device or "lxd_" in device) and not _DISK_PATH.fullmatch(device):
        yield create_warning(
            "data_disk.device",
            f"incus: {device} will not exist. Incus and LXD double each hyphen in the disk's name"
            " and truncate it to 20 characters, counting the incus_ or lxd_ prefix",
            f"set it to {_DATA_DISK}; for LXD, replace incus_ with lxd_",
        )


#: The name that udev gives the first NIC of a VM. cloud-init therefore does not have to rename it.
_FIRST_NIC = "enp5s0"
#: The image server's names of the distributions. It does not have RHEL.
_IMAGE_NAMES = {
    "almalinux": "almalinux",
    "debian": "debian",
    "rocky": "rockylinux",
    "ubuntu": "ubuntu",
}
#: The path of a disk on virtio-scsi, which is the default bus (PathNameEncode in both sources).
_DISK_PATH = re.compile(
    r"/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_(?=.{,20}$)(?:incus|lxd)_((?:\w|--)+)"
)
_DATA_DISK = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_incus_data"

TARGETS = (
    Target(
        name="incus",
        output="members/NAME/incus/, a virtual machine's configuration and a launch script",
        encoding="plain in YAML",
        step_values=_get_step_values,
        instructions="{% if ssh_setting %}Incus's own images lack the SSH server that later changes"
        " need. Unless your image has one, first add '{{ ssh_setting }}' to the spec, and build"
        " again with --force. {% endif %}"
        "Install genisoimage on the Incus host, which needs it for the cloud-init disk."
        " Run the launch script (for LXD, also set CLIENT=lxc):"
        " `IMAGE={{ image }} members/NAME/incus/launch`. To launch a machine yourself,"
        " set the member's mac in the spec, give the NIC that address, and use"
        " members/NAME/incus/instance.yaml; with --secrets split, also attach keys.iso."
        " Do not use containers, because any process in a container can read the instance"
        " configuration. Even with a VM, any user with permission to view the project's instances"
        " can read the configuration",
        source="https://linuxcontainers.org/incus/docs/main/cloud-init/",
        unverified="LXD; virtual machines and their disks (with Incus 6.0.4, the steps were tested"
        " only with containers)",
        provides=Need.SIZE | Need.START_WITH_HOST,
        retirement="skip the next commands if you have already launched the new instance."
        " Otherwise, stop the old instance, and release its MAC addresses and its name: "
        + " ".join(f"`{command}`" for command in _list_release_commands("incus", "NAME"))
        + ". These commands fail while the old instance's host is down. In that case, see:"
        " `imagegen docs platforms while-an-incus-host-is-down`",
        package=package,
        data_disk_device=_DATA_DISK,
        keys_disk=KeysDisk.BY_SCRIPT,
        seed_removal="remove the user-data from each instance (for LXD, replace incus with lxc):"
        " `incus config device remove NAME cloud-init`"
        " `incus config unset NAME cloud-init.user-data`",
        keys_removal="detach and delete each keys volume (for LXD, replace incus with lxc):"
        " `incus config device remove NAME keys`"
        ' `incus storage volume delete "${POOL:-default}" NAME-keys`',
        check=_check_data_disk,
        proof=Proof.CLIENT,
        data_disk_names=("sd", "nvme"),
    ),
)
