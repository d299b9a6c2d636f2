"""Report what the platforms of Terraform's providers cannot accept from the module.

imagegen cannot know which provider the operator uses, so none of these problems is an error.
"""

import base64
import gzip
from collections.abc import Callable, Iterator, Mapping

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.values import frozen
from imagegen.specification.model import Spec
from imagegen.specification.nics import list_network_settings
from imagegen.targets.target import load_target
from imagegen.targets.terraform import read_field

_WHERE = "target terraform"
#: The module's fields with user-data.
_PLAIN, _COMPRESSED = "user_data", "user_data_base64"


@frozen
class ProviderResource:
    """A resource that takes user-data."""

    name: str
    #: The target for the same platform, which has the size limit.
    target: str
    #: The fields that the resource accepts, the smallest first. Each has a function that returns
    #: the bytes that count towards the limit.
    fields: Mapping[str, Callable[[bytes], bytes]]


RESOURCES = (
    ProviderResource(name="aws_instance", target="ec2", fields={_COMPRESSED: base64.b64decode}),
    ProviderResource(
        name="hcloud_server", target="hetzner", fields={_COMPRESSED: bytes, _PLAIN: bytes}
    ),
    # This provider encodes user-data with base64, unless it is already encoded.
    ProviderResource(
        name="openstack_compute_instance_v2",
        target="openstack",
        fields={_COMPRESSED: bytes, _PLAIN: base64.b64encode},
    ),
    ProviderResource(
        name="proxmox_virtual_environment_file", target="proxmox", fields={_PLAIN: bytes}
    ),
)


def check_sizes(files: Mapping[str, bytes], limit: int | None = None) -> Iterator[Problem]:
    """Report the resources for which a field is too large, given the module's files by member.

    An operator who states a ``limit`` does not use the platforms that accept less.
    """
    user_data = {name: _read_user_data(data) for name, data in files.items()}
    sizes = (len(base64.b64decode(fields[_COMPRESSED])) for fields in user_data.values())
    if limit and max(sizes) > limit:  # the build reports that, with the ways out
        return
    for resource in RESOURCES:
        accepted = load_target(resource.target).limit
        if limit and accepted and accepted.bytes < limit:
            continue
        smallest, *others = resource.fields
        if excess := _describe_excess(resource, smallest, user_data):
            yield create_warning(_WHERE, excess, _suggest_reduction(resource))
            continue
        for field in others:
            if excess := _describe_excess(resource, field, user_data):
                yield create_note(_WHERE, excess, f"use {smallest} with this provider")


def _read_user_data(data: bytes) -> dict[str, bytes]:
    """Return both fields as Terraform evaluates them. The file has the plain field escaped."""
    compressed = str(read_field(data, _COMPRESSED)).encode()
    return {_COMPRESSED: compressed, _PLAIN: gzip.decompress(base64.b64decode(compressed))}


def _describe_excess(
    resource: ProviderResource, field: str, user_data: Mapping[str, Mapping[str, bytes]]
) -> str:
    """Describe the largest member's field if it is over the limit; otherwise return ""."""
    limit, count = load_target(resource.target).limit, resource.fields[field]
    size, name = max((len(count(fields[field])), name) for name, fields in user_data.items())
    if limit is None or size <= limit.bytes:
        return ""
    return (
        f"{field} is too large for {resource.name}: {name} needs {size:,} bytes; the limit is"
        f" {limit}"
    )


def _suggest_reduction(resource: ProviderResource) -> str:
    limit = load_target(resource.target).limit
    assert limit  # tells mypy that only a resource with a limit can exceed it
    if _COMPRESSED not in resource.fields:
        return "if you use this provider, make extra_user_data smaller"
    # --limit counts the bytes before base64, which has four characters for three bytes.
    size = limit.bytes * 3 // 4 if resource.fields[_COMPRESSED] is bytes else limit.bytes
    return (
        f"if you use this provider, build with --limit {size}. The build then makes user-data fit,"
        " or says what to change"
    )


def check_network(spec: Spec) -> Iterator[Problem]:
    """Report the spec's network settings, which reach only machines that get network-config."""
    if settings := list_network_settings(spec):
        yield create_warning(
            _WHERE,
            "on clouds such as AWS, Hetzner and OpenStack, the Terraform provider does not"
            f" deliver network-config, so these settings have no effect: {', '.join(settings)}",
            "on these clouds, configure the settings on the platform or in the image. First boot "
            "waits until each member has exactly the addresses in the spec, so assign "
            "each.value.address to the machine. With libvirt or Proxmox VE, pass "
            "each.value.network_config and set the NIC's MAC address to each.value.mac",
        )
