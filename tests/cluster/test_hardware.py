"""The size, NICs and disks that follow from a spec."""

from dataclasses import astuple

import pytest

from imagegen.cluster.hardware import assign_mac_addresses, get_data_disk_serial, size_machine
from tests.conftest import make_cluster
from tests.helpers.command import spec_of


@pytest.mark.parametrize(
    ("quota", "size"),
    [(0, (2, 4096, 20)), (2**30, (2, 4096, 20)), (2**31 + 1, (2, 5120, 23)), (-1, (2, 10240, 38))],
)
def test_the_size_follows_the_quota(quota, size):
    cluster = make_cluster(
        spec_of("c") + f"etcd: {{settings: {{ETCD_QUOTA_BACKEND_BYTES: {quota}}}}}"
    )
    assert astuple(size_machine(cluster.spec)) == size


def test_each_member_gets_its_own_mac_address(small_cluster):
    macs = {mac for m in small_cluster.members for mac in assign_mac_addresses(small_cluster, m)}
    assert [len(mac.split(":")) for mac in macs] == [6, 6, 6]


@pytest.mark.parametrize(("device", "serial"), [("vdb", ""), ("disk/by-id/virtio-data", "data")])
def test_the_serial_number_of_the_data_disk(device, serial):
    cluster = make_cluster(spec_of("c") + f"data_disk: {{device: /dev/{device}}}")
    assert get_data_disk_serial(cluster) == serial
