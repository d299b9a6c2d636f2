"""Which disk first boot takes, and what it advises for another one."""

import random
import subprocess
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.firstboot import data_disk
from imagegen.on_member.firstboot.data_disk import is_zero, prepare_data_disk, wait_for_device
from imagegen.on_member.firstboot.disk_order import name_next_disk
from imagegen.on_member.firstboot.storage_obstacles import find_disk_obstacles
from tests.conftest import require_program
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


MIB = 1 << 20
EBS, INSTANCE_STORE = "Amazon Elastic Block Store", "Amazon EC2 NVMe Instance Storage"


@pytest.fixture
def volume(tmp_path, monkeypatch):
    """Return the configuration of a member whose disk of 20 MiB reads as random data."""
    for program in ("wipefs", "mkfs.ext4"):
        require_program(program)
    monkeypatch.setattr(data_disk, "run_systemctl", Mock())
    monkeypatch.setattr(data_disk.os, "sync", Mock())
    (tmp_path / "nvme1n1").write_bytes(random.Random(1).randbytes(20 * MIB))
    (tmp_path / "sdg").symlink_to("nvme1n1")
    disk = {"device": str(tmp_path / "sdg"), "label": "etcd", "filesystem": "ext4", "unit": "u"}
    disk["mount_point"] = str(tmp_path / "data")
    return {"data_disk": disk, "state_dir": str(tmp_path), "root": str(tmp_path)}


def report_model(root, model):
    (folder := root / "sys/class/block/nvme1n1/device").mkdir(parents=True)
    (folder / "model").write_text(f"{model:40}\n")


def overwrite(root, place, data):
    with (root / "nvme1n1").open("r+b") as disk:
        disk.seek(place)
        disk.write(data)


def check_kept(volume, root) -> str:
    """Check that first boot refuses the disk and leaves it alone. Return the hint."""
    before = (root / "nvme1n1").read_bytes()
    with pytest.raises(FailedError, match="expected a blank disk") as failure:
        prepare_data_disk(volume, Mock())
    assert (root / "nvme1n1").read_bytes() == before
    return failure.value.hint


def test_a_new_encrypted_ebs_volume_is_formatted(volume, tmp_path):
    report_model(tmp_path, EBS)
    overwrite(tmp_path, 8192, bytes(4096))
    prepare_data_disk(volume, Mock())
    [signature] = data_disk.read_signatures(volume["data_disk"]["device"])
    assert (signature["type"], signature["label"]) == ("ext4", "etcd")


@pytest.mark.parametrize("model", [None, INSTANCE_STORE])
def test_random_data_on_another_disk_is_kept(volume, tmp_path, model):
    if model:
        report_model(tmp_path, model)
    assert "the wrong disk, or a new one that is not zeroed" in check_kept(volume, tmp_path)


@pytest.mark.parametrize("model", [EBS, INSTANCE_STORE])
@pytest.mark.parametrize("place", [0, MIB - 300, 10 * MIB + 5000, 20 * MIB - 300])
def test_a_volume_with_text_is_kept(volume, tmp_path, model, place):
    report_model(tmp_path, model)
    overwrite(tmp_path, place, b"a line of text\n" * 20)
    check_kept(volume, tmp_path)


@pytest.mark.parametrize("model", [EBS, INSTANCE_STORE])
def test_a_volume_with_only_a_signature_is_kept(volume, tmp_path, model):
    report_model(tmp_path, model)
    overwrite(tmp_path, 0, b"LUKS\xba\xbe\x00\x01")
    assert data_disk.is_zero_or_random(tmp_path / "nvme1n1")
    check_kept(volume, tmp_path)


def test_a_machine_that_exists_keeps_random_data_until_a_person_formats_it(volume, tmp_path):
    report_model(tmp_path, EBS)
    (tmp_path / "etc/imagegen").mkdir(parents=True)
    (tmp_path / "etc/imagegen/existing").touch()
    check_kept(volume, tmp_path)
    [obstacle] = find_disk_obstacles(volume, {})
    subprocess.run(obstacle.hint.partition("format it: ")[2].split(), check=True)
    assert not list(find_disk_obstacles(volume, {}))
