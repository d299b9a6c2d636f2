"""Which disk first boot takes if its path ends with *."""

from __future__ import annotations

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.firstboot.data_disk import wait_for_device


def test_only_one_disk_may_match(tmp_path):
    for name in ("scsi-0QEMU", "scsi-0HC_Volume_1", "scsi-0HC_Volume_1-part1"):
        (tmp_path / name).touch()
    pattern = f"{tmp_path}/scsi-0HC_Volume_*"
    assert wait_for_device(pattern, None) == f"{tmp_path}/scsi-0HC_Volume_1"
    partition = f"{tmp_path}/scsi-0HC_Volume_1-part1"
    assert wait_for_device(partition, None) == partition
    (tmp_path / "scsi-0HC_Volume_2").touch()
    with pytest.raises(FailedError, match="several disks"):
        wait_for_device(pattern, None)
