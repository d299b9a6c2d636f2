"""Which disk first boot takes, and what it advises for another one."""

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.firstboot.data_disk import is_zero, prepare_data_disk, wait_for_device
from imagegen.on_member.firstboot.disk_order import name_next_disk
from tests.helpers.guest_root import GuestRoot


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


@pytest.mark.parametrize("mount_point", ["", "/srv/postgresql"])
def test_no_hint_erases_a_mounted_disk(tmp_path, monkeypatch, mount_point):
    root = GuestRoot(tmp_path)
    root.add_program("wipefs", "")
    root.add_program("lsblk", f"echo {mount_point}")
    monkeypatch.setenv("PATH", str(root.locate("/bin")))
    disk = {"device": str(root.write("/dev/sdb", "data")), "label": "etcd", "filesystem": "ext4"}
    with pytest.raises(FailedError) as failure:
        prepare_data_disk({"data_disk": disk, "state_dir": str(tmp_path)}, None)
    assert ("wipefs" in failure.value.hint) == (not mount_point)


@pytest.mark.parametrize("sixteenth", [0, 1, 8, 15])
def test_data_in_any_part_of_a_disk_is_found(tmp_path, sixteenth):
    with (tmp_path / "disk").open("wb") as disk:
        disk.truncate(64 << 20)
        disk.seek(sixteenth * (4 << 20) + 1_000_000 if sixteenth else 0)
        disk.write(b"x")
    assert not is_zero(tmp_path / "disk")


@pytest.mark.parametrize(
    ("name", "following"), [("/dev/vdb", "/dev/vdc"), ("/dev/nvme9n1", "/dev/nvme10n1")]
)
def test_the_kernels_next_name(name, following):
    assert name_next_disk(name) == following
