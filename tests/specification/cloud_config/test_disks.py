"""Settings of cloud-config that would format etcd's disk again."""

import re

import pytest

from tests.specification.specs import PLAIN, find_written, list_problems, parse_clean

DISK = "data_disk: {device: /dev/vdb}\n"


def compose(start: str, extra: str) -> str:
    return f"{PLAIN}{start}extra_user_data: {{{extra}}}\n"


@pytest.mark.parametrize(
    ("start", "extra"),
    [
        (DISK, "fs_setup: [{device: /dev/vdb, overwrite: true}]"),
        (DISK, "fs_setup: [{device: vdb, partition: 1, overwrite: true}]"),
        (DISK, "fs_setup: [{device: /dev/vdb, partition: none}]"),
        (DISK, "fs_setup: [{device: /dev/sdb, label: etcd-data, overwrite: true}]"),
        (DISK, "disk_setup: {d: {layout: true, overwrite: true}}, device_aliases: {d: /dev/vdb}"),
        (
            "",
            "fs_setup: [{device: /dev/nvme1n1, partition: 1, overwrite: true}], "
            "mounts: [[/dev/nvme1n1p1, /var/lib]]",
        ),
        (
            "",
            "disk_setup: {/dev/sdb: {overwrite: true}}, fs_setup: [{device: /dev/sdb1, label: d}], "
            "mounts: [[LABEL=d, /var/lib/etcd/]]",
        ),
        (
            "etcd: {data_directory: /srv/etcd}\n",
            "fs_setup: [{device: /dev/sdc, overwrite: true}], mounts: [[sdc, /srv]]",
        ),
    ],
)
def test_formatting_the_disk_of_etcd_blocks_seeds(start: str, extra: str) -> None:
    [problem] = list_problems(compose(start, extra))
    assert problem.blocks_seeds
    [written] = find_written(problem)
    parse_clean(compose(start, re.sub(rf"{written.split()[0]} \w+", written, extra)))


@pytest.mark.parametrize(
    ("start", "extra"),
    [
        (DISK, "fs_setup: [{device: /dev/vdc, overwrite: true}]"),
        (DISK, "fs_setup: [{device: ephemeral0, overwrite: true}], mounts: [[ephemeral0, /mnt]]"),
        ("", "fs_setup: [{device: /dev/sdb2, overwrite: true}], mounts: [[sdb1, /var/lib/etcd]]"),
        ("", "fs_setup: [{device: /dev/sdb, overwrite: true}], mounts: [[sdb, /var/lib/etcd2]]"),
        ("", "fs_setup: [null, 1, {overwrite: true}], disk_setup: [a], mounts: [[], a]"),
    ],
)
def test_other_disks_may_be_formatted(start: str, extra: str) -> None:
    parse_clean(compose(start, extra))


def test_a_name_of_another_kind_causes_a_warning() -> None:
    start = "data_disk: {device: /dev/disk/by-id/virtio-etcd}\n"
    [problem] = list_problems(compose(start, "fs_setup: [{device: /dev/vdb, overwrite: true}]"))
    assert (problem.severity, problem.blocks_seeds) == ("warning", False)


@pytest.mark.parametrize(
    ("pattern", "erased", "is_refused"),
    [
        ("by-path/*-lun-1", "by-path/acpi-VMBUS:00-vmbus-5f3c-lun-1", True),
        ("by-path/*-lun-1", "by-path/acpi-VMBUS:00-vmbus-5f3c-lun-1-part2", True),
        ("by-path/*-lun-1", "by-path/acpi-VMBUS:00-vmbus-5f3c-lun-2", False),
        ("by-path/pci-*:05.0", "by-path/pci-0000:00:05.0-part1", True),
        ("by-path/pci-*:05.0", "by-path/pci-0000:00:05.1", False),
        ("by-id/scsi-0HC_Volume_*", "by-id/scsi-0HC_Volume_17", True),
    ],
)
def test_a_pattern_stands_for_each_disk_that_it_matches(pattern, erased, is_refused):
    disk = f"data_disk: {{device: '/dev/disk/{pattern}'}}\n"
    extra = f"fs_setup: [{{device: '/dev/disk/{erased}', overwrite: true}}]"
    assert [p.blocks_seeds for p in list_problems(compose(disk, extra))] == [True] * is_refused


@pytest.mark.parametrize("name", ["sd*", "disk/by-path/*", "disk/by-id/*a*", "disk/by-id/*/a"])
def test_a_wider_pattern_is_refused(name):
    [problem] = list_problems(f"{PLAIN}data_disk: {{device: '/dev/{name}'}}\n")
    assert "only one" in problem.hint
