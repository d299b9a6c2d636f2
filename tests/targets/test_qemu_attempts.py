"""Fail run.sh, change the spec, and run it again."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.targets.hypervisors import (
    BACKUP,
    DATA_DISK,
    SPLIT,
    build,
    create_image,
    list_disks,
    run,
    start_qemu,
)
from tests.targets.isolation import isolate_with_route

pytestmark = pytest.mark.programs


@pytest.fixture
def work() -> Iterator[Path]:
    """Return a directory with a short name, because socket paths are limited."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


@pytest.mark.parametrize("fault", [{"DISK_SIZE": "1M"}, {"DATA_SIZE": "4E"}, {"NET_0": "typo"}])
def test_a_second_start_has_complete_disks_and_the_current_isos(fault, work):
    require_program("qemu-system-x86_64")
    image, disks = str(create_image(work)), work / "disks"
    folder = build(work, "qemu", SPLIT + DATA_DISK)
    variables = {"IMAGE": image, "DISKS": str(disks), **fault}
    assert run(*isolate_with_route(folder / "qemu/run.sh"), env=variables).returncode == 1
    kept = {path: path.stat().st_ino for path in disks.glob("*.qcow2")}

    build(work, "qemu", SPLIT + DATA_DISK + BACKUP)
    with start_qemu(folder, work, IMAGE=image) as ask:
        attached = {name: Path(file) for name, (file, _) in list_disks(ask).items()}
    assert (attached["seed"], attached["keys"]) == (folder / "qemu/seed.iso", folder / "keys.iso")
    assert set(disks.iterdir()) == {attached["root"], attached["data"]}
    assert {path: path.stat().st_ino for path in kept} == kept
    for disk in disks.iterdir():
        info = json.loads(run("qemu-img", "info", "--output=json", disk).stdout)
        assert info["virtual-size"] == 20 << 30


def test_a_kept_disk_is_named_if_an_image_is_given(work):
    require_program("qemu-system-x86_64")
    command = isolate_with_route(build(work, "qemu", SPLIT) / "qemu/run.sh")
    variables = {"IMAGE": str(create_image(work)), "DISKS": str(work / "disks"), "NET_0": "typo"}
    assert "DISK_SIZE" not in run(*command, env=variables).stderr
    assert "DISK_SIZE" in run(*command, env=variables).stderr
