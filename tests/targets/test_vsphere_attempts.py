"""Fail vSphere's scripts and the example program, change the spec, and run them again."""

import json
import re
from pathlib import Path

import pytest

from tests.docs.pages import read_section
from tests.targets.hypervisors import BACKUP, SPLIT, write_program, write_spec
from tests.targets.isolation import interrupt_after_first_line
from tests.targets.vcenter import COMPUTE, DATASTORE, EXAMPLE, TEMPLATE, run_with_vcenter

pytestmark = pytest.mark.clients

MEMBER = "out/c/members/c-1"
SET, REMOVE = (f"{MEMBER}/vsphere/{name}.sh" for name in ("set-guestinfo", "remove-keys"))
BUILD = "imagegen build cluster.yaml --target vsphere --force"
CLONE = f"govc vm.clone -on=false -vm {TEMPLATE} -host {COMPUTE}_H0 c-1"
PROGRAM = f"{EXAMPLE} --ca-file vcsim.pem cluster.yaml"
#: Calls govc, except for the command in FAILING.
FAILING_GOVC = '#!/bin/sh\nPATH=${PATH#*:}\n[ "$1" != "$FAILING" ] && exec govc "$@"\n'


@pytest.fixture
def run(tmp_path):
    """Return a function that runs commands beside the simulator, with a first spec."""
    write_spec(tmp_path, SPLIT)
    write_program(tmp_path / "failing", "govc", FAILING_GOVC)
    (tmp_path / "backup.yaml").write_text(SPLIT + BACKUP)
    return lambda *commands: run_with_vcenter(
        tmp_path, *commands, VM="c-1", GOVC_DATASTORE=DATASTORE
    )


def fail(command: str, at: str = "") -> str:
    """Return a line that expects a command to fail, and saves the commands that it advises."""
    variables = f"FAILING={at} PATH=$PWD/failing:$PATH"
    return f"if {variables} {command} 2>errors; then exit 1; fi; grep '^govc ' errors >advice"


def change_folder(call: str) -> str:
    """Return a command that calls a method of the folder of VMs. The tests' govc cannot do that."""
    login = 'SmartConnect("https", "127.0.0.1", user="u", pwd="p", disableSslCertValidation=True)'
    folder = f"{login}.content.rootFolder.childEntity[0].vmFolder"
    return f"python -c 'from pyVim.connect import SmartConnect; {folder}.{call}'"


def record(name: str) -> str:
    """Return commands that save the first member's machine and the files of both datastores."""
    files = "; ".join(f"govc datastore.ls -R -ds LocalDS_{number}" for number in (0, 1))
    return f"govc vm.info -e -json c-1 >{name}.json; ({files}) >{name}.files"


def read_config(work: Path, name: str) -> dict:
    [machine] = json.loads((work / f"{name}.json").read_text())["virtualMachines"]
    return machine["config"]


def list_inserted(work: Path, name: str) -> list[str]:
    devices = read_config(work, name)["hardware"]["device"]
    files = ((device.get("backing") or {}).get("fileName", "") for device in devices)
    return [file for file in files if file.endswith(".iso")]


def count_keys(work: Path, name: str) -> int:
    return (work / f"{name}.files").read_text().count(".keys.iso")


@pytest.mark.parametrize(
    ("datastore", "folder"), [(DATASTORE, "imagegen"), ("LocalDS_0", "imagegen"), (DATASTORE, "b")]
)
def test_the_drive_gets_the_current_keys(datastore, folder, run, tmp_path):
    run(
        BUILD, CLONE, fail(SET, at="vm.change"),
        "cp backup.yaml cluster.yaml", BUILD,
        f"DATASTORE={datastore} FOLDER={folder} {SET} 2>errors",
        "sed -n /^govc/p errors | bash -e",
        record("second"),
        f"govc datastore.download -ds {datastore} {folder}/c.c-1.keys.iso uploaded.iso",
        f"cmp uploaded.iso {MEMBER}/keys.iso",
    )  # fmt: skip
    assert list_inserted(tmp_path, "second") == [f"[{datastore}] {folder}/c.c-1.keys.iso"]
    assert count_keys(tmp_path, "second") == 1
    settings = {s["key"]: s["value"] for s in read_config(tmp_path, "second")["extraConfig"]}
    assert settings["guestinfo.userdata"] == (tmp_path / MEMBER / "vsphere/userdata").read_text()


def test_keys_are_removed_from_a_folder_whose_name_json_escapes(run, tmp_path):
    run(BUILD, CLONE, f"FOLDER='R&D' {SET}", record("inserted"), REMOVE, record("removed"))
    assert (count_keys(tmp_path, "inserted"), count_keys(tmp_path, "removed")) == (1, 0)


@pytest.mark.parametrize("removal", ["script", "manual", "new build"])
def test_no_drive_of_the_host_is_left_connected(removal, run, tmp_path):
    """Such a drive would keep the machine from migrating."""
    manual = "\n".join(re.findall(r"\$ (govc device.*)", read_section("api", "vSphere")))
    drive = "$(govc device.ls -vm c-1 | awk '/^cdrom-/ { last = $1 } END { print last }')"
    steps = {
        "script": ("govc vm.power -on c-1", REMOVE),
        "manual": (
            "govc vm.power -on c-1",
            manual.replace("demo-1", "c-1").replace("DRIVE", drive),
        ),
        "new build": (f"{BUILD} --secrets embed --allow-secrets-over-network", SET),
    }
    run(BUILD, CLONE, SET, record("inserted"), *steps[removal], record("removed"))
    [key] = (
        device["key"]
        for device in read_config(tmp_path, "inserted")["hardware"]["device"]
        if "keys.iso" in str(device)
    )
    devices = read_config(tmp_path, "removed")["hardware"]["device"]
    [state] = (device["connectable"] for device in devices if device["key"] == key)
    assert (state["connected"], state["startConnected"]) == (False, False)
    assert not list_inserted(tmp_path, "removed")


def test_a_failure_names_the_uploaded_keys(run, tmp_path):
    run(
        BUILD, CLONE, fail(f"CONTROLLER=typo FOLDER='a b' {SET}"),
        record("failed"), "bash -e advice", record("cleaned"),
    )  # fmt: skip
    assert (count_keys(tmp_path, "failed"), count_keys(tmp_path, "cleaned")) == (1, 0)


def test_keys_that_the_build_no_longer_uses_are_ejected_and_named(run, tmp_path):
    run(
        BUILD, CLONE, SET, "sed -i s/split/embed/ cluster.yaml",
        f"{BUILD} --allow-secrets-over-network",
        f"{SET} 2>errors", "grep ^govc errors | bash -e", record("second"),
    )  # fmt: skip
    assert (list_inserted(tmp_path, "second"), count_keys(tmp_path, "second")) == ([], 0)


def test_keys_that_were_ejected_but_not_deleted_are_named(run, tmp_path):
    """Only the drive showed where they are, so a second run would not find them."""
    run(
        BUILD, CLONE, f"DATASTORE=LocalDS_0 FOLDER=b {SET}",
        fail(REMOVE, at="datastore.rm"), "bash -e advice", record("cleaned"),
    )  # fmt: skip
    assert count_keys(tmp_path, "cleaned") == 0


def test_the_keys_in_all_drives_are_deleted(run, tmp_path):
    """The script of 0.10.0 added a drive for each folder."""
    run(
        BUILD, CLONE, SET,
        "govc datastore.mkdir b", f"govc datastore.upload {MEMBER}/keys.iso b/c.c-1.keys.iso",
        'govc device.cdrom.insert -vm c-1 -device "$(govc device.cdrom.add -vm c-1)"'
        " b/c.c-1.keys.iso",
        REMOVE, record("cleaned"),
    )  # fmt: skip
    assert count_keys(tmp_path, "cleaned") == 0


def test_the_example_program_names_its_isos_and_replaces_them(run, tmp_path):
    """The clone fails, because a folder has the machine's name."""
    pytest.importorskip("pyVmomi")
    run(
        change_folder('CreateFolder("c-1")'), fail(PROGRAM),
        change_folder("childEntity[-1].Destroy()"),
        "cp backup.yaml cluster.yaml", f"{PROGRAM} 2>errors", BUILD,
        "govc datastore.download imagegen/c.c-1.keys.iso uploaded.iso",
        f"cmp uploaded.iso {MEMBER}/keys.iso",
        "bash -e advice", record("cleaned"),
    )  # fmt: skip
    assert "govc" not in (tmp_path / "errors").read_text()
    assert count_keys(tmp_path, "cleaned") == 2


def test_the_example_program_reports_vms_that_lack_its_seeds(run, tmp_path):
    pytest.importorskip("pyVmomi")
    run(
        interrupt_after_first_line(PROGRAM), record("first"),
        "sed -i s/10.0.0./10.0.1./ cluster.yaml", f"{BUILD} --new-cluster --offline",
        f"{PROGRAM} 2>second", "govc vm.power -off c-2", f"{PROGRAM} 2>third", record("last"),
    )  # fmt: skip

    def list_warnings(name: str) -> list[tuple[str, bool]]:
        warnings = re.findall(r"(?m)^warning: (c-\d) (.*)", (tmp_path / name).read_text())
        return [(member, "instance-id" in text) for member, text in warnings]

    assert list_warnings("second") == [("c-1", True)]
    assert list_warnings("third") == [("c-1", True), ("c-2", False)]
    assert read_config(tmp_path, "last") == read_config(tmp_path, "first")
