"""Fail libvirt's scripts and the example program, change the spec, and run them again."""

import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import EXAMPLES, require_program
from tests.helpers.command import spec_of
from tests.targets.hypervisors import (
    BACKUP,
    DATA_DISK,
    SPLIT,
    build,
    change_owner,
    create_image,
    find_commands,
    run,
    start_libvirt,
    write_program,
    write_spec,
)
from tests.targets.isolation import run_isolated

pytestmark = pytest.mark.programs

#: Calls virsh until the upload of a volume that matches LOST, when the connection is lost for good.
LOSE_CONNECTION = """#!/bin/sh
case "$*" in *vol-upload*$LOST*) touch lost ;; esac
[ ! -e lost ] && exec {virsh} "$@"
"""


@pytest.fixture
def work() -> Iterator[Path]:
    """Return a directory with a short name, because socket paths are limited."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


@pytest.fixture
def libvirt(work) -> Iterator[Any]:
    with start_libvirt(work) as call:
        yield call


@pytest.fixture
def image(work) -> str:
    """Return an image with some content."""
    path = create_image(work)
    run(require_program("qemu-io"), "-c", "write -P 7 0 1M", path).check_returncode()
    return str(path)


@pytest.fixture
def scripts(work, tmp_path):
    """Return a function that builds a spec, and copies its first member to libvirt's user."""

    def scripts(spec: str) -> Path:
        run("rm", "-rf", work / "c-1").check_returncode()
        run("cp", "-r", build(tmp_path, "libvirt", spec), work).check_returncode()
        change_owner(work)
        return work / "c-1/libvirt"

    return scripts


def lose_connection(work: Path, volume: str) -> dict[str, str]:
    """Return the variables with which virsh fails from the upload of this volume on."""
    write_program(work / "bin", "virsh", LOSE_CONNECTION.format(virsh=require_program("virsh")))
    return {"PATH": f"{work}/bin:{os.environ['PATH']}", "LOST": volume}


def read_pool(work: Path, pattern: str = "*") -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (work / "pool").glob(pattern)}


def read_isos(folder: Path) -> dict[str, bytes]:
    """Return a member's ISOs by the names of their volumes."""
    return {f"c.c-1.{path.name}": path.read_bytes() for path in folder.rglob("*.iso")}


@pytest.mark.parametrize("failure", ["upload", "resize"])
def test_an_incomplete_root_disk_is_uploaded_again(failure, libvirt, scripts, work, image):
    fault = lose_connection(work, "qcow2") if failure == "upload" else {"DISK_SIZE": "1M"}
    libvirt(scripts(SPLIT) / "upload.sh", IMAGE=image, ok=False, **fault)
    assert not read_pool(work, "*.iso")

    libvirt(scripts(SPLIT + BACKUP) / "upload.sh", IMAGE=image)
    root = work / "pool/c.c-1.qcow2"
    assert run("qemu-img", "compare", image, root).returncode == 0
    assert json.loads(run("qemu-img", "info", "--output=json", root).stdout)["virtual-size"] == (
        20 << 30
    )
    assert read_pool(work) == read_isos(work / "c-1") | {root.name: root.read_bytes()}
    assert "DISK_SIZE" in libvirt(work / "c-1/libvirt/upload.sh", IMAGE=image)


@pytest.mark.parametrize(("secrets", "volume"), [("split", "keys"), ("embed", "seed")])
def test_a_failed_upload_names_the_keys(secrets, volume, libvirt, scripts, work, image):
    upload = scripts(spec_of("c") + f"secrets: {secrets}\n") / "upload.sh"
    output = libvirt(upload, IMAGE=image, ok=False, **lose_connection(work, f"{volume}.iso"))
    assert read_pool(work, f"*.{volume}.iso")
    libvirt("bash", "-ec", find_commands(output, "virsh"))
    assert not read_pool(work, f"*.{volume}.iso")


def test_a_machine_gets_only_the_current_isos_and_keeps_its_disks(libvirt, scripts, work, image):
    require_program("virt-install")
    folder = scripts(SPLIT + DATA_DISK)
    install = (folder / "virt-install.sh", "--virt-type", "qemu")
    libvirt(folder / "upload.sh", IMAGE=image)
    output = libvirt(*install, ok=False, MEMORY="64", NET_0="network=typo")
    assert find_commands(output, "virsh").endswith("c.c-1.keys.iso")
    for name in read_pool(work, "*.qcow2"):
        run("qemu-io", "-c", "write -P 9 0 4k", work / "pool" / name).check_returncode()
    disks = read_pool(work, "*.qcow2")

    scripts(SPLIT + DATA_DISK + BACKUP)
    try:
        assert "upload.sh" in libvirt(*install, ok=False, MEMORY="64", NET_0="user")
        libvirt(*install, "--print-xml", NET_0="user")
        assert "vol-delete" not in libvirt(folder / "upload.sh")
        assert read_pool(work) == disks | read_isos(work / "c-1")
        assert "vol-delete" not in libvirt(*install, MEMORY="64", NET_0="user")
    finally:
        for name in libvirt("virsh", "list", "--name").split():
            libvirt("virsh", "destroy", name)


def test_the_keys_of_another_build_do_not_replace_a_missing_iso(libvirt, scripts, work, image):
    libvirt(scripts(SPLIT) / "upload.sh", IMAGE=image)
    before = read_pool(work)
    upload = scripts(SPLIT + BACKUP) / "upload.sh"
    (work / "c-1/keys.iso").unlink()
    output = libvirt(upload, ok=False)
    assert read_pool(work) == before
    libvirt("bash", "-ec", find_commands(output, "virsh"))
    libvirt(upload)


def test_keys_that_the_build_no_longer_uses_are_named(libvirt, scripts, work, image):
    libvirt(scripts(SPLIT) / "upload.sh", IMAGE=image)
    output = libvirt(scripts(SPLIT.replace("split", "embed")) / "upload.sh")
    libvirt("bash", "-ec", find_commands(output, "virsh"))
    assert read_pool(work, "*.iso") == read_isos(work / "c-1")


@pytest.fixture
def example(libvirt, work, tmp_path):
    """Return a function that runs the example program, and returns its errors.

    Its VMs do not start, because a user's daemon cannot have networks.
    """
    python = (sys.executable, str(EXAMPLES / "api/create_on_libvirt.py"))
    if run(*python, "--help").returncode:
        pytest.skip("libvirt-python is not installed")
    libvirt("virsh", "vol-create-as", "default", "image", "32M", "--format", "qcow2")
    uri = f"qemu+unix:///session?socket={work}/run/libvirt/libvirt-sock"
    # In a user namespace, root would lose its access to the daemon of another user.
    namespace = ("--map-current-user", "--net") if os.geteuid() else ("--net",)

    def example(spec: str, status: int) -> str:
        write_spec(tmp_path, spec)
        done = run(
            "unshare", *namespace, f"--wd={tmp_path}",
            *python, "cluster.yaml", "--image", "image", "--uris", uri,
        )  # fmt: skip
        assert (done.returncode, "Traceback" in done.stderr) == (status, False), done.stderr
        return done.stderr

    return example


def test_the_example_program_replaces_its_isos_and_names_them(example, libvirt, work, tmp_path):
    example(SPLIT, status=1)
    [root] = (work / "pool").glob("*.qcow2")
    run(require_program("qemu-io"), "-c", "write -P 9 0 4k", root).check_returncode()
    disks = read_pool(work, "*.qcow2")

    errors = example(SPLIT + BACKUP, status=1)
    built = build(tmp_path, "libvirt", SPLIT + BACKUP)
    assert read_pool(work, "*.iso") == read_isos(built)
    libvirt("bash", "-ec", find_commands(errors, "virsh"))
    assert read_pool(work, "*.*") == disks


def test_the_example_program_reports_vms_that_lack_its_seeds(example, libvirt, work, tmp_path):
    """The first VM is what a program leaves that is killed before it can start the VM."""
    example(SPLIT, status=1)
    [root] = (work / "pool").glob("*.qcow2")
    disk = f"<disk><source file='{root}'/><target dev='vda'/></disk>"
    for name in ("c-1", "c-2", "c-3"):
        (work / "vm.xml").write_text(
            f"<domain type='qemu'><name>{name}</name><memory>65536</memory>"
            f"<os><type>hvm</type></os><devices>{disk}</devices></domain>"
        )
        libvirt("virsh", "define", "vm.xml")

    def list_warnings(spec: str) -> list[tuple[str, bool]]:
        warnings = re.findall(r"(?m)^warning: (c-\d) (.*)", example(spec, status=0))
        return [(name, "instance-id" in text) for name, text in warnings]

    assert list_warnings(SPLIT) == [("c-1", False), ("c-2", True), ("c-3", True)]
    moved = SPLIT.replace("10.0.0.", "10.0.1.")
    write_spec(tmp_path, moved)
    start_over = ("imagegen", "build", "cluster.yaml", "--new-cluster", "--offline", "--force")
    run_isolated(tmp_path, *start_over).check_returncode()
    assert list_warnings(moved)[0] == ("c-1", True)
