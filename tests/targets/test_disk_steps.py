"""The steps attach the data disk where its advised name points to."""

import re

import pytest

from imagegen.on_member.firstboot.data_disk import list_disks
from imagegen.targets.capabilities import check_capabilities
from imagegen.targets.target import Payload, load_target
from tests.conftest import make_cluster

SPEC = "cluster: demo\nmembers: [{name: a, address: 10.0.0.1}]\n"


def format_steps(target: str) -> str:
    spec = make_cluster(SPEC + "data_disk: {device: /dev/vdb}").spec
    return load_target(target).get_instructions(spec)


@pytest.mark.parametrize(
    ("target", "seed"),
    [
        ("config-drive", "config-drive.iso"),
        ("hyper-v", "Add-VMDvdDrive"),
        ("nocloud-dir", "ISO labelled cidata"),
        ("nocloud-iso", "seed.iso"),
    ],
)
def test_the_data_disk_comes_before_the_seed(target, seed):
    steps = format_steps(target)
    assert steps.index("blank data disk") < steps.index(seed)
    assert "data disk" not in load_target(target).get_instructions()


@pytest.mark.parametrize(
    ("target", "slot"),
    [("hyper-v", "location 1"), ("nutanix", "SCSI index 1"), ("xcp-ng", "device 1")],
)
def test_the_steps_name_the_slot_that_the_path_depends_on(target, slot):
    assert slot in format_steps(target)


@pytest.mark.parametrize("link", ["acpi-VMBUS:00-vmbus-5f3c-lun-", "acpi-MSFT1000:00-scsi-0:0:0:"])
def test_one_of_hyper_vs_patterns_finds_only_the_data_disk(link, tmp_path):
    """The system disk is at location 0, and the seed at location 2."""
    for ending in ("0", "0-part1", "1", "2"):
        (tmp_path / f"{link}{ending}").touch()
    disks = []
    for pattern in re.findall(r"/dev/disk/by-path/(\S*\d)", format_steps("hyper-v")):
        spec = make_cluster(f"{SPEC}data_disk: {{device: '/dev/disk/by-path/{pattern}'}}").spec
        assert not list(check_capabilities(spec, {load_target("hyper-v"): Payload(files={})}))
        disks += list_disks(f"{tmp_path}/{pattern}")
    assert disks == [f"{tmp_path}/{link}1"]
