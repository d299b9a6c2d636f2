"""Fail create.sh, change the spec, and run it again, with substitutes for qm and pvesm."""

import json
import re
import sys
from pathlib import Path

import pytest

from imagegen.targets.target import load_target
from tests.conftest import require_current_bash, require_namespace
from tests.docs.pages import list_inline_code, read_section
from tests.targets.hypervisors import (
    BACKUP,
    DATA_DISK,
    SPLIT,
    build,
    create_proxmox_node,
    find_commands,
    run,
)
from tests.targets.proxmox_node import load, locate, save

MAC = "52:54:00:00:00:01"
#: What create.sh leaves if it cannot enlarge the disk.
UNFINISHED = {
    "name": "c-1",
    "scsi1": "local-lvm:vm-101-cloudinit,media=cdrom",
    "cicustom": "user=local:snippets/c.c-1.user.yaml",
    "net0": "virtio=52:54:00:AA:BB:CC,bridge=vmbr7",
    "virtio0": "local-lvm:vm-101-disk-0,size=3G",
}
#: Replaces /etc with a folder of links, because the real one lacks the mount point.
MOUNT_SETTINGS = """
    folder=$(mktemp -d "$WORK/mounts.XXXXXX")
    mkdir "$folder/real" "$folder/etc"
    mount --rbind /etc "$folder/real"
    ln -s "$folder"/real/* "$folder/etc"
    ln -sfn "$WORK/pve" "$folder/etc/pve"
    mount --bind "$folder/etc" /etc
    exec "$@"
"""


@pytest.fixture
def node(tmp_path):
    """Return a function that sets machines, runs a command on the node, and returns its errors."""
    if sys.platform != "linux":
        pytest.skip("create.sh runs only on Proxmox VE, and needs GNU's programs")
    require_current_bash()
    (tmp_path / "image").touch()
    defaults = {"VMID": "101", "STORAGE": "local-lvm", "IMAGE": str(tmp_path / "image")}

    def node(*command, status=0, machines=None, **variables):
        done = run(
            *command, env=create_proxmox_node(tmp_path, machines or {}) | defaults | variables
        )
        assert done.returncode == status, done.stderr
        return done.stderr

    return node


def mount_settings(*command: str | Path) -> tuple[str | Path, ...]:
    """Wrap a command in a mount namespace that has the nodes' settings in /etc/pve."""
    namespace = ("--map-root-user", "--mount")
    require_namespace(*namespace)
    return ("unshare", *namespace, "sh", "-ec", MOUNT_SETTINGS, "sh", *command)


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


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("order=virtio0", "order=virtio0"),
        ("order=scsi0;net0", "order=scsi0;net0"),
        ("order=virtio0;scsi2;ide2", "order=virtio0;ide2"),
        ("cdn", "cdn"),
    ],
)
def test_an_updated_machine_releases_its_keys_while_it_runs(before, after, node, tmp_path):
    script = build(tmp_path, "proxmox", SPLIT) / "proxmox/create.sh"
    errors = node(script, status=1, machines={"101": UNFINISHED | {"boot": before}})
    node("bash", "-ec", find_commands(errors, "install", "qm"))
    node("bash", "-ec", "qm start 101; qm set 101 --delete scsi2")
    assert load(locate(tmp_path, "101"))["boot"] == after


def test_a_machine_whose_seed_was_removed_gets_a_new_one(node, tmp_path):
    folder = build(tmp_path, "proxmox", SPLIT.replace("split", "embed"))
    node(folder / "proxmox/create.sh")
    created = load(locate(tmp_path, "101"))
    node("bash", "-ec", f"qm set 101 --delete scsi1 --delete cicustom; rm {tmp_path}/snippets/*")

    errors = node(folder / "proxmox/create.sh", status=1)
    node("bash", "-ec", find_commands(errors, "install", "qm"))
    assert load(locate(tmp_path, "101")) == created
    assert read_installed(tmp_path) == read_built(folder)


def test_leftovers_that_the_new_machine_does_not_use_are_named(node, tmp_path):
    """These are the earlier machine, which has the same snippets, and its ISO with keys."""
    folder = build(tmp_path, "proxmox", SPLIT)
    node(folder / "proxmox/create.sh", status=1, FAILING="resize")

    build(tmp_path, "proxmox", SPLIT.replace("split", "embed"))
    script = mount_settings(folder / "proxmox/create.sh")
    errors = node(*script, machines={"300": {"name": "c-1"}}, VMID="102")
    assert find_commands(errors, "qm") == "qm set 101 --onboot 0"
    node("bash", "-ec", find_commands(errors, "rm"))
    assert read_installed(tmp_path) == read_built(folder)


@pytest.mark.parametrize("kind", ["qemu-server", "lxc"])
def test_the_id_of_another_nodes_machine_is_refused_before_any_change(kind, node, tmp_path):
    script = build(tmp_path, "proxmox", SPLIT) / "proxmox/create.sh"
    save(tmp_path / f"pve/nodes/pve2/{kind}/101.conf", UNFINISHED)
    errors = node(*mount_settings(script), status=1)
    assert "pve2" in errors
    assert "rm -f" not in errors
    assert not read_installed(tmp_path)


def list_printed_steps() -> list[str]:
    return list_inline_code(load_target("proxmox").retirement)[1:]


def list_manual_steps() -> list[str]:
    section = read_section("platforms", "While a node is down")
    return re.findall("node# (.*)", section)


@pytest.mark.parametrize("list_steps", [list_printed_steps, list_manual_steps])
def test_a_machine_on_a_dead_node_is_kept_from_returning(list_steps, node, tmp_path):
    script = build(tmp_path, "proxmox", SPLIT) / "proxmox/create.sh"
    node(script, NODE="pve2", VMID="902")
    node("qm", "set", "902", "--delete", "scsi1", "--delete", "cicustom", NODE="pve2")
    old = load(locate(tmp_path, "902", "pve2"))
    node("qm", "set", "902", "--onboot", "0", status=1)
    assert "Run this on pve2:\nqm set 902 --onboot 0" in node(*mount_settings(script))

    edit, check = list_steps()
    steps = f'[ "$({check})" = 1 ]; {edit}; [ "$({check})" = 0 ]'
    node(*mount_settings("bash", "-ec", steps), OLD_VMID="902")
    assert load(locate(tmp_path, "902", "pve2")) | {"onboot": "1"} == old
    locate(tmp_path, "101").unlink()
    assert node(*mount_settings(script)) == ""


def test_an_unreadable_template_is_not_taken_for_a_machine(node, tmp_path):
    script = build(tmp_path, "proxmox", SPLIT) / "proxmox/create.sh"
    machines = {"9000": {"name": "golden", "template": 1}}
    errors = node(script, status=1, machines=machines, IMAGE="golden", FAILING="config")
    assert errors == "config failed\n"
