"""Check that a platform supports what the spec needs."""

from collections.abc import Iterable, Iterator, Mapping

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.cluster.hardware import suggest_virtio_device
from imagegen.specification.model import DataDisk, Spec
from imagegen.specification.nics import list_network_settings
from imagegen.targets.target import NetworkCoverage, Payload, Target

#: Where cloud-init saves the cloud-config in a platform's vendor-data.
VENDOR_CONFIG = "/var/lib/cloud/instance/vendor-cloud-config.txt"


#: The kernel's names of disks, by the beginning of their paths.
_DISK_NAMES = {
    **{f"/dev/{name}": name for name in ("nvme", "sd", "vd", "xvd")},
    "/dev/disk/by-id/ata-": "sd",
    "/dev/disk/by-id/nvme-": "nvme",
    "/dev/disk/by-id/scsi-": "sd",
    "/dev/disk/by-id/virtio-": "vd",
    "/dev/disk/by-id/wwn-": "sd",
}


#: The first disk of each kind. Platforms attach data disks after it.
_SYSTEM_DISKS = ("/dev/nvme0n1", "/dev/sda", "/dev/xvda")


#: Network settings that have an effect without network-config, if the platform assigns the
#: addresses.
_BY_ADDRESSES = frozenset({"network.prefix", "network.gateway", "nics.addresses", "nics.dhcp"})


def check_capabilities(spec: Spec, payloads: Mapping[Target, Payload]) -> Iterator[Problem]:
    """Report settings of the spec that these targets do not deliver to the members."""
    without_seed = [target.name for target in payloads if not target.makes_seed]
    if without_seed and spec.install.seed_label:
        yield create_warning(
            "install.seed_label",
            "the image requires a disk with this label, but these targets do not create one: "
            f"{', '.join(without_seed)}",
            "choose target nocloud-iso, or create a disk with this label yourself",
        )
    if spec.data_disk:
        yield from _check_data_disk(spec.data_disk, payloads)
    for target, payload in payloads.items():
        yield from _check_network(spec, target, payload.network)
        yield from _check_addresses(spec, target)
        yield from target.check(spec)
    yield from _check_vendor_data(payloads)


def find_dead_ends(spec: Spec, targets: Iterable[Target]) -> Iterator[Problem]:
    """Yield an error for each target on which no known steps start a cluster with this spec."""
    for target in targets:
        if target.dead_end:
            message = f"user-data cannot start a cluster here: {target.dead_end}"
            hint = "Create the machines, and use target existing: see `imagegen docs existing`"
        elif spec.install.bundled_files and not (target.makes_seed or target.attaches_disks):
            message = (
                "there is no known way to start this cluster on this platform: the bundled files"
                " need an extra disk, and this target's instructions have no step to attach it"
            )
            hint = "Set install.mode to release or package"
        else:
            continue
        yield Problem(where=f"target {target.name}", what=message, hint=hint, kind="dead-end")


def _check_addresses(spec: Spec, target: Target) -> Iterator[Problem]:
    has_other_addresses = any(member.nics or member.address.version == 6 for member in spec.members)
    if has_other_addresses and target.assigns_one_address:
        yield create_note(
            f"target {target.name}",
            "the printed commands assign only one IPv4 address to each machine",
            "adapt the commands to add IPv6 addresses and additional interfaces",
        )


def _check_vendor_data(targets: Iterable[Target]) -> Iterator[Problem]:
    """Report that a platform's own commands do not run.

    cloud-init merges vendor-data into user-data by the rules in vendor-data, whatever ``merge_how``
    user-data has (cloudinit/util.py, ``mergemanydict``). By default, user-data's list wins.
    """
    if names := [target.name for target in targets if target.has_vendor_data]:
        yield create_note(
            f"target {', '.join(names)}",
            "bootcmd, runcmd and write_files in the platform's vendor-data have no effect, because "
            "cloud-init replaces them with the lists in user-data",
            f"check {VENDOR_CONFIG} on one of the platform's machines, and copy any entries you"
            " need into extra_user_data",
        )


def _check_data_disk(disk: DataDisk, payloads: Iterable[Target]) -> Iterator[Problem]:
    """Report a device name that the data disk cannot have on these platforms."""
    makers = [target.name for target in payloads if target.makes_data_disk]
    if makers and (suggestion := suggest_virtio_device(disk)):
        yield create_warning(
            "data_disk.device",
            f"on {', '.join(makers)}, the data disk is a virtio disk, so {disk.device} would not"
            " exist and first boot would stall waiting for it",
            f"set it to {suggestion}, or to /dev/vdb. The name after virtio- is limited to "
            "20 characters",
        )
    kernel_names = {name for start, name in _DISK_NAMES.items() if disk.device.startswith(start)}
    for target in payloads:
        if kernel_names - {*target.data_disk_names}:
            reason = (
                f"machines on this platform do not have {disk.device}, so first boot would stall"
                " waiting for it"
            )
        elif disk.device in _SYSTEM_DISKS:
            reason = f"{disk.device} is usually the operating system disk"
        elif disk.device.startswith(target.temporary_disks):
            reason = (
                f"{disk.device} may be a temporary disk. First boot would format it, and the"
                " platform would erase it when the machine stops"
            )
        else:
            continue
        if target.data_disk_names:
            hint = "set it to the path of the data disk on this platform"
            if "/by-path/" in target.data_disk_device:
                hint += " (look it up on one VM with `ls -l /dev/disk/by-path`)"
            hint += f", for example {target.data_disk_device}"
            yield create_warning("data_disk.device", f"{target.name}: {reason}", hint)


def _check_network(spec: Spec, target: Target, coverage: NetworkCoverage) -> Iterator[Problem]:
    settings = list_network_settings(spec)
    hint = "configure these settings on the platform or in the image"
    if coverage is NetworkCoverage.ADDRESSES:
        settings = [name for name in settings if name not in _BY_ADDRESSES]
    elif coverage is NetworkCoverage.FIRST_ADDRESS:
        settings = [name for name in settings if name != "network.prefix"]
    else:
        hint += (
            ". First boot waits until each member has exactly the addresses in the spec, so the "
            "platform must assign them"
        )
    if settings and target.name == "generic":  # only its user knows what the platform accepts
        yield create_note(
            "target generic",
            f"these settings are not in user-data: {', '.join(settings)}",
            f"also pass members/NAME/network-config to the platform, or {hint}",
        )
    elif settings and coverage is not NetworkCoverage.ALL:
        yield create_warning(
            f"target {target.name}",
            "does not deliver network-config, so these settings have no effect: "
            f"{', '.join(settings)}",
            hint,
        )
