"""Define what a target is, and check that a platform supports what the spec needs.

All other modules of this package list their targets in ``TARGETS``. ``MODULES`` names them.
"""

from __future__ import annotations

import importlib
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import field, replace
from enum import StrEnum
from functools import cache
from typing import TypeAlias

from imagegen.base.problems import ImagegenError, Problem, Severity, create_note, create_warning
from imagegen.base.values import frozen
from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.hardware import suggest_virtio_device
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.encodings import Encoding
from imagegen.specification.model import DataDisk, Spec
from imagegen.specification.nics import list_network_settings
from imagegen.specification.secrets import Secrets
from imagegen.specification.suggestions import find_nearest

#: The targets that each module of this package defines, so that a build imports only its own.
MODULES = {
    "config_drive": ("config-drive",),
    "ec2": ("ec2",),
    "generic": (
        *("azure", "cloudstack", "digitalocean", "gce", "generic", "hetzner", "linode"),
        *("multipass", "nutanix", "oci"),
    ),
    "incus": ("incus",),
    "kubevirt": ("kubevirt",),
    "libvirt": ("libvirt",),
    "nocloud": ("hyper-v", "nocloud-dir", "nocloud-iso", "xcp-ng"),
    "openstack": ("openstack",),
    "proxmox": ("proxmox",),
    "qemu": ("qemu",),
    "terraform": ("terraform",),
    "vsphere": ("vsphere",),
}
TARGET_NAMES = sorted(name for names in MODULES.values() for name in names)
#: Warn if less than this share of a limit is free.
SIZE_WARNING_MARGIN = 0.10
#: The algorithm with the smallest certificates that all clients support.
SMALLEST_ALGORITHM = "ecdsa-p256"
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


@frozen
class PayloadOptions:
    """Options of a payload. Most targets ignore them."""

    #: URL at which the folder ``nocloud-dir`` will be served, without the member's name.
    seed_url: str | None = None
    #: The encoding and the size limit, only for target ``generic``.
    encoding: Encoding = Encoding.PLAIN
    limit: int | None = None


class Exposure(StrEnum):
    """Who can read a payload, in addition to the platform's administrators."""

    ROOT = "root in the guest"
    GUEST = "any process in the guest"
    NETWORK = "any host that reaches the server"


class NetworkCoverage(StrEnum):
    """Which of the spec's network settings a payload delivers to the members."""

    ALL = "the network-config"
    ADDRESSES = "the addresses, which the platform assigns"
    NOTHING = "nothing"


#: Network settings that have an effect without network-config, if the platform assigns the
#: addresses.
_BY_ADDRESSES = frozenset({"network.prefix", "network.gateway", "nics.addresses", "nics.dhcp"})


@frozen
class SizeLimit:
    """The largest payload that a platform accepts, in bytes, and which data counts."""

    bytes: int
    counted_data: str
    #: How a larger payload without private keys is delivered.
    alternative: str = ""

    def __str__(self) -> str:
        return f"{self.bytes:,} bytes of {self.counted_data}"

    def get_alternative(self, secrets: str) -> str:
        """Return how a larger payload is delivered, or nothing if that is not possible."""
        return "" if secrets == Secrets.EMBED else self.alternative


@frozen
class Payload:
    """One member's files for a target, and how many bytes count towards its limit.

    ``files`` are named by their paths in the cluster's directory. A file that begins with
    ``#!`` becomes executable.
    """

    files: Mapping[str, bytes] = field(repr=False)
    counted_size: int = 0
    #: Overrides the target's limit, as with ``--limit``.
    limit: SizeLimit | None = None
    network: NetworkCoverage = NetworkCoverage.ALL


def render_bash_script(text: str, **variables: str | bool | Iterable[str]) -> bytes:
    """Return a script that first sets these variables: booleans as yes or no, lists as arrays."""
    lines = []
    for name, value in variables.items():
        if isinstance(value, bool):
            value = "yes" if value else "no"
        quoted = shlex.quote(value) if isinstance(value, str) else f"({shlex.join(value)})"
        lines.append(f"{name}={quoted}\n")
    return f"#!/usr/bin/env bash\nset -euo pipefail\n{''.join(lines)}{text}".encode()


@frozen
class Target:
    """A platform that members' documents can be packaged for.

    ``source`` is the document that the facts are from. ``unverified`` lists facts without a
    primary source, and what was not tested.
    """

    name: str
    output: str
    encoding: str
    package: Callable[[NodeDocuments, PayloadOptions], Payload]
    instructions: str
    source: str
    limit: SizeLimit | None = None
    readers: Exposure = Exposure.ROOT
    unverified: str = ""
    #: Whether members get a seed that imagegen builds, with the spec's label and bundled files.
    #: For other targets, bundled files are on a separate ISO.
    makes_seed: bool = False
    #: Whether the target's files create the data disk, which is then the second virtio disk.
    makes_data_disk: bool = False
    #: An example of a data disk's path, if the platform does not attach it as a virtio disk.
    data_disk_device: str = ""
    #: Beginnings of the kernel's names for data disks on this platform, for example sd. Other names
    #: in the spec are reported as errors.
    data_disk_names: tuple[str, ...] = ()
    #: Whether the platform can give cloud-init its own configuration, as vendor-data.
    has_vendor_data: bool = False

    @property
    def secrets(self) -> Secrets:
        """Return how private keys are delivered by default."""
        return Secrets.EMBED if self.readers is Exposure.ROOT else Secrets.SPLIT

    def to_json(self) -> dict[str, object]:
        """Return the facts as ``targets --json`` prints them."""
        return {
            "name": self.name,
            "makes": self.output,
            "encoding": self.encoding,
            "limit_bytes": self.limit.bytes if self.limit else None,
            "limit_of": self.limit.counted_data if self.limit else None,
            "readers": str(self.readers),
            "secrets": self.secrets,
            "attach": self.instructions,
            "source": self.source,
            "unverified": self.unverified,
        }


def list_targets() -> dict[str, Target]:
    """Return all targets by name, in alphabetical order."""
    return {name: load_target(name) for name in TARGET_NAMES}


@cache
def load_target(name: str) -> Target:
    """Return the target with this name."""
    if name not in TARGET_NAMES:
        nearest = find_nearest(name, TARGET_NAMES)
        hint = f"did you mean {nearest}?" if nearest else f"choose one of {', '.join(TARGET_NAMES)}"
        raise ImagegenError(f"unknown target {name!r}", hint=hint)
    [module] = (module for module, names in MODULES.items() if name in names)
    targets: Iterable[Target] = importlib.import_module(f"{__package__}.{module}").TARGETS
    return next(target for target in targets if target.name == name)


def choose_secrets_by_target(
    names: Iterable[str], secrets: Secrets | None
) -> dict[Target, Secrets]:
    """Return how each target delivers private keys: as selected, or by its default."""
    return {target: secrets or target.secrets for target in map(load_target, names)}


def choose_document_secrets(names: Iterable[str], secrets: Secrets | None) -> Secrets:
    """Return how documents next to the seeds contain keys: embedded, if any target does this."""
    modes = set(choose_secrets_by_target(names, secrets).values()) or {secrets or Secrets.EMBED}
    return Secrets.EMBED if Secrets.EMBED in modes else modes.pop()


#: Renders the member's documents with another mode of secrets or a changed spec.
Render: TypeAlias = Callable[[str, Spec], NodeDocuments]


def check_size(
    target: Target,
    documents: NodeDocuments,
    payload: Payload,
    *,
    options: PayloadOptions | None = None,
    render: Render | None = None,
) -> Iterator[Problem]:
    """Report a payload above the platform's size limit, or (as a warning) just below it.

    With ``render``, the hint lists alternatives with their measured sizes.
    """
    limit, where = payload.limit or target.limit, f"{documents.member.name}: target {target.name}"
    if limit is None or payload.counted_size <= limit.bytes * (1 - SIZE_WARNING_MARGIN):
        return
    is_too_large = payload.counted_size > limit.bytes
    if alternative := limit.get_alternative(documents.secrets):
        if is_too_large:
            yield create_note(where, f"{payload.counted_size:,} bytes of user-data, {alternative}")
        return
    hints = []
    if render:
        for change, secrets, spec in _list_reductions(documents):
            smaller = target.package(render(secrets, spec), options or PayloadOptions())
            size, alternative = smaller.counted_size, limit.get_alternative(secrets)
            if size < payload.counted_size or alternative:
                note = f", {alternative or 'still too large'}" if size > limit.bytes else ""
                hints.append(f"{change}: {size:,} bytes{note}")
    unlimited = ", ".join(name for name, other in list_targets().items() if other.limit is None)
    files = load_trusted_yaml(documents.user_data)["write_files"]
    sizes = {file["path"]: len(str(file.get("content", ""))) for file in files}
    largest = sorted(sizes, key=lambda path: -sizes[path])
    yield Problem(
        where=where,
        what=f"{payload.counted_size:,} bytes; the limit is {limit}. Bytes of each file in "
        f"user-data: {', '.join(f'{path} {sizes[path]:,}' for path in largest)}",
        hint="; or ".join([*hints, f"choose a target without a limit: {unlimited}"]),
        severity=Severity.ERROR if is_too_large else Severity.WARNING,
    )


def _list_reductions(documents: NodeDocuments) -> Iterator[tuple[str, str, Spec]]:
    """Yield changes that can make user-data smaller, each with the mode of secrets and the spec."""
    spec, secrets = documents.cluster.spec, documents.secrets
    can_split = secrets == Secrets.EMBED and not spec.is_plain
    if can_split:
        yield "use --secrets split", Secrets.SPLIT, spec
    if spec.pki.algorithm.startswith("rsa") and not spec.pki.imports:
        small_keys = replace(spec, pki=replace(spec.pki, algorithm=SMALLEST_ALGORITHM))
        yield f"use pki.algorithm {SMALLEST_ALGORITHM} in a new cluster", secrets, small_keys
        if can_split:
            yield "use both", Secrets.SPLIT, small_keys
    if spec.extra_user_data:
        yield "remove extra_user_data", secrets, replace(spec, extra_user_data={})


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
    yield from _check_vendor_data(payloads)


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
            f"read {VENDOR_CONFIG} on any machine of the platform, and repeat the entries that you "
            "need in extra_user_data",
        )


def _check_data_disk(disk: DataDisk, payloads: Iterable[Target]) -> Iterator[Problem]:
    """Report a device name that the data disk cannot have on these platforms."""
    makers = [target.name for target in payloads if target.makes_data_disk]
    if makers and (suggestion := suggest_virtio_device(disk)):
        yield create_warning(
            "data_disk.device",
            f"{', '.join(makers)}: machines do not have {disk.device}, and first boot would "
            "wait for it; their data disk is a virtio disk",
            f"set it to {suggestion}, with at most 20 characters after virtio-, or to /dev/vdb",
        )
    kernel_names = {name for start, name in _DISK_NAMES.items() if disk.device.startswith(start)}
    for target in payloads:
        if kernel_names - {*target.data_disk_names}:
            reason = f"machines do not have {disk.device}, and first boot would wait for it"
        elif disk.device in _SYSTEM_DISKS:
            reason = f"{disk.device} is usually the disk with the operating system"
        else:
            continue
        if target.data_disk_names:
            yield create_warning(
                "data_disk.device",
                f"{target.name}: {reason}",
                "set it to the path that the disk has on such a machine, for example "
                f"{target.data_disk_device}",
            )


def _check_network(spec: Spec, target: Target, coverage: NetworkCoverage) -> Iterator[Problem]:
    settings = list_network_settings(spec)
    hint = "configure these settings on the platform or in the image"
    if coverage is NetworkCoverage.ADDRESSES:
        settings = [name for name in settings if name not in _BY_ADDRESSES]
    else:
        hint += (
            ". First boot waits until each member has exactly the addresses in the spec, so the "
            "platform must assign them"
        )
    if settings and coverage is not NetworkCoverage.ALL:
        yield create_warning(
            f"target {target.name}",
            "does not deliver network-config, so these settings have no effect: "
            f"{', '.join(settings)}",
            hint,
        )
