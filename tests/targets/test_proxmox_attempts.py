"""Fail create.sh, change the spec, and run it again, with substitutes for qm and pvesm."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest

from tests.conftest import require_current_bash
from tests.targets.hypervisors import (
    BACKUP,
    DATA_DISK,
    PVESM,
    QM,
    SPLIT,
    build,
    find_commands,
    run,
    write_program,
)

MAC = "52:54:00:00:00:01"
#: What create.sh leaves if it cannot enlarge the disk.
UNFINISHED = {
    "name": "c-1",
    "cicustom": "user=local:snippets/c.c-1.user.yaml",
    "net0": "virtio=52:54:00:AA:BB:CC,bridge=vmbr7",
    "virtio0": "local-lvm:vm-101-disk-0,size=3G",
}


@pytest.fixture
def node(tmp_path):
    """Return a function that runs a command on the node, and returns its errors."""
    if sys.platform != "linux":
        pytest.skip("create.sh runs only on Proxmox VE, and needs GNU's programs")
    require_current_bash()
    write_program(tmp_path / "bin", "qm", QM)
    write_program(tmp_path / "bin", "pvesm", PVESM)
    (tmp_path / "image").touch()
    defaults = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "WORK": str(tmp_path)}
    defaults |= {"VMID": "101", "STORAGE": "local-lvm", "IMAGE": str(tmp_path / "image")}

    def node(*command, status=0, machines=None, **variables):
        done = run(*command, env=defaults | {"MACHINES": json.dumps(machines or {})} | variables)
        assert done.returncode == status, done.stderr
        return done.stderr

    return node


def read_installed(work: Path) -> set[bytes]:
    return {path.read_bytes() for path in (*work.glob("snippets/*"), *work.glob("isos/*"))}


def read_built(folder: Path) -> set[bytes]:
    return {path.read_bytes() for path in (*folder.glob("proxmox/*.yaml"), *folder.glob("*.iso"))}


def test_a_failure_names_the_files_and_a_second_run_replaces_them(node, tmp_path):
    folder = build(tmp_path, "proxmox", SPLIT)
    errors = node(folder / "proxmox/create.sh", status=1, FAILING="create")
    assert read_installed(tmp_path) == read_built(folder)

    build(tmp_path, "proxmox", SPLIT + BACKUP)
    assert read_installed(tmp_path) != read_built(folder)
    assert node(folder / "proxmox/create.sh") == ""
    assert read_installed(tmp_path) == read_built(folder)
    node("bash", "-ec", find_commands(errors, "rm"))
    assert not read_installed(tmp_path)


@pytest.mark.slow
def test_the_printed_commands_complete_an_unfinished_machine(node, tmp_path):
    folder = build(tmp_path, "proxmox", SPLIT)
    node(folder / "proxmox/create.sh", status=1, FAILING="resize")
    (tmp_path / "told").unlink()

    spec = SPLIT.replace("10.0.0.1}", f"10.0.0.1, mac: '{MAC}'}}")
    build(tmp_path, "proxmox", spec + BACKUP + DATA_DISK)
    errors = node(folder / "proxmox/create.sh", status=1, machines={"101": UNFINISHED})
    node("bash", "-ec", find_commands(errors, "install", "qm"))
    assert read_installed(tmp_path) == read_built(folder)
    assert [json.loads(line) for line in (tmp_path / "told").read_text().splitlines()] == [
        ["set", "101", "--scsi2", "local:iso/c.c-1.keys.iso,media=cdrom"],
        ["set", "101", "--net0", f"virtio={MAC},bridge=vmbr7"],
        ["set", "101", "--virtio1", "local-lvm:20,serial=data"],
        ["resize", "101", "virtio0", "20G"],
        ["cloudinit", "update", "101"],
    ]

    complete = {"net0": f"virtio={MAC}", "virtio0": "a,size=20G", "virtio1": "b,serial=data"}
    errors = node(folder / "proxmox/create.sh", status=1, machines={"101": UNFINISHED | complete})
    assert "--scsi2" in find_commands(errors, "qm")
    assert "\n" not in find_commands(errors, "qm")


def test_the_printed_commands_correct_the_devices_of_an_earlier_attempt(node, tmp_path):
    spec = SPLIT.replace("split", "embed").replace("10.0.0.1}", f"10.0.0.1, mac: '{MAC}'}}")
    script = build(tmp_path, "proxmox", spec + DATA_DISK) / "proxmox/create.sh"
    earlier = {
        "net0": f"virtio={MAC},bridge=vmbr7",
        "scsi2": "local:iso/c.c-1.keys.iso,media=cdrom",
        "virtio0": "a,size=20G",
        "virtio1": "b,serial=database,size=20G",
    }
    machines = {"101": UNFINISHED | earlier}
    errors = node(script, status=1, machines=machines, NET_0="bridge=vmbr1", MEMORY="8192")
    node("bash", "-ec", find_commands(errors, "qm"))
    assert [json.loads(line)[2:] for line in (tmp_path / "told").read_text().splitlines()] == [
        ["--delete", "scsi2"],
        ["--memory", "8192"],
        ["--net0", f"virtio={MAC},bridge=vmbr1"],
        ["--virtio1", "b,size=20G,serial=data"],
    ]


def test_the_printed_commands_enlarge_the_machine_for_a_larger_quota(node, tmp_path):
    script = build(tmp_path, "proxmox", f"{SPLIT}{DATA_DISK}etcd: {{quota: 8GiB}}\n")
    machines = {"101": UNFINISHED | {"memory": 4096, "virtio1": "b,serial=data,size=20G"}}
    errors = node(script / "proxmox/create.sh", status=1, machines=machines)
    commands = find_commands(errors, "qm").splitlines()
    assert {"qm set 101 --memory 10240", "qm resize 101 virtio1 38G"} <= {*commands}


def test_leftovers_that_the_new_machine_does_not_use_are_named(node, tmp_path):
    """These are the earlier machine, which has the same snippets, and its ISO with keys."""
    folder = build(tmp_path, "proxmox", SPLIT)
    node(folder / "proxmox/create.sh", status=1, FAILING="resize")

    build(tmp_path, "proxmox", SPLIT.replace("split", "embed"))
    machines = {"101": UNFINISHED, "300": {"name": "c-1"}}
    errors = node(folder / "proxmox/create.sh", machines=machines, VMID="102")
    assert find_commands(errors, "qm") == "qm set 101 --onboot 0"
    node("bash", "-ec", find_commands(errors, "rm"))
    assert read_installed(tmp_path) == read_built(folder)


def test_an_unreadable_template_is_not_taken_for_a_machine(node, tmp_path):
    script = build(tmp_path, "proxmox", SPLIT) / "proxmox/create.sh"
    machines = {"9000": {"name": "golden", "template": 1}}
    errors = node(script, status=1, machines=machines, IMAGE="golden", FAILING="config")
    assert errors == "config failed\n"
