"""Give each target's test its image and a metadata service."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.cloud_image import build_cloud_image
from tests.harness.virtual.host import install_packages
from tests.harness.virtual.image import Image, Release, get_cache_directory
from tests.harness.virtual.testbed import Testbed

from ..selection import CLOUD_TRIXIE, NeedsVm, Scenarios
from . import clouds, hetzner, hypervisors, incus, lab, libvirt
from .incus_host import build_guest

type Boot = Callable[[Testbed], str]


def _build_without_agent(release: Release) -> Image:
    """Return the unchanged image, for tests that reach their members only as a user does."""
    return build_cloud_image(release, find_mirror(), get_cache_directory())


def _run(boot: Boot, build: Callable[[Release], Image] | None, testbed: Testbed) -> str:
    install_packages(("openssh-client",))
    image = build(testbed.image.release) if build else testbed.image
    testbed.source.switch_off()
    with clouds.MetadataServer(testbed.network, image.packages, testbed.work) as source:
        return boot(replace(testbed, image=image, source=source))


def _declare(
    boots: dict[str, Boot], vm: NeedsVm | None, build: Callable[[Release], Image] | None = None
) -> Scenarios:
    runs = {name: partial(_run, boot, build) for name, boot in boots.items()}
    return Scenarios("platforms", [CLOUD_TRIXIE], runs, vm)


SCENARIOS = [
    _declare(
        {
            "config-drive": hypervisors.boot_config_drive,
            "ec2": clouds.boot_ec2,
            "gce": clouds.boot_gce,
            "hetzner": hetzner.boot_hetzner,
            "openstack": clouds.boot_openstack,
            "proxmox": hypervisors.boot_proxmox,
            "qemu": hypervisors.boot_qemu,
            "vsphere": hypervisors.boot_vsphere,
        },
        NeedsVm.DATA_SOURCE,
    ),
    _declare(
        {
            "libvirt": libvirt.follow_page,
            "libvirt-api": libvirt.run_example,
            "libvirt-steps": libvirt.follow_printed_steps,
        },
        NeedsVm.DISKS,
        _build_without_agent,
    ),
    _declare({"lab": lab.boot_lab}, NeedsVm.LAB, _build_without_agent),
    _declare(
        {
            "incus": incus.follow_steps,
            "incus-hosts": incus.use_two_hosts,
            "incus-older": incus.repair_older_member,
        },
        None,
        build_guest,
    ),
]
