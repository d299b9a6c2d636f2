"""Follow the printed vSphere steps, and build Packer's template, with govmomi's simulator."""

import json
import re

import pytest

from tests.conftest import require_program
from tests.helpers.command import Run, spec_of
from tests.targets.isolation import interrupt_after_first_line
from tests.targets.vcenter import COMPUTE, DATASTORE, EXAMPLE, TEMPLATE, run_with_vcenter

pytestmark = pytest.mark.clients


def record(name: str) -> str:
    """Return commands that save the members' machines and the files of the datastore."""
    return f"govc vm.info -json c-1 c-2 c-3 >{name}.json; govc datastore.ls -R >{name}.files"


def test_the_steps_put_three_members_on_three_hosts_and_remove_the_keys(tmp_path):
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    steps = Run("build", "c.yaml", "--target", "vsphere", cwd=tmp_path).out
    creation, removal = (
        re.findall(r"(?m)^ {7}((?:govc |VM=).*)", part) for part in steps.split("imagegen status")
    )
    rule = f"govc cluster.rule.ls -cluster {COMPUTE} -name c >rule"
    hosts = {f"HOST_{number + 1}": f"{COMPUTE}_H{number}" for number in range(3)}
    run_with_vcenter(
        tmp_path, *creation, rule, record("created"), *removal, record("cleaned"),
        TEMPLATE=TEMPLATE, COMPUTE=COMPUTE, GOVC_DATASTORE=DATASTORE, **hosts,
    )  # fmt: skip

    machines = json.loads((tmp_path / "created.json").read_text())["virtualMachines"]
    assert len({machine["runtime"]["host"]["value"] for machine in machines}) == 3
    assert (tmp_path / "rule").read_text().split() == ["c-1", "c-2", "c-3"]
    for machine in machines:
        hardware = machine["config"]["hardware"]
        assert (hardware["numCPU"], hardware["memoryMB"]) == (2, 4096)
        assert 20 * 2**30 in [device.get("capacityInBytes") for device in hardware["device"]]
    for ending in ("json", "files"):
        keys = set(re.findall(r"c-\d.keys.iso", (tmp_path / f"created.{ending}").read_text()))
        assert len(keys) == 3
        assert "keys.iso" not in (tmp_path / f"cleaned.{ending}").read_text()


def test_packer_builds_a_template(tmp_path):
    """The guest only records its commands. The suite `boot-packer` runs these scripts in QEMU."""
    require_program("packer")
    require_program("xorriso")
    assert Run("packer", "export", "packer", cwd=tmp_path).status == 0
    folder = tmp_path / "packer/vsphere"
    assert Run("packer", "seed", "seed", cwd=folder).status == 0
    (folder / "plugins.pkr.hcl").unlink()  # Packer 1.9.5 contains an older builder
    variables = {
        **{"vcenter_server": "127.0.0.1", "vcenter_username": "user", "vcenter_password": "pass"},
        **{"insecure_connection": True, "cluster": COMPUTE, "datastore": DATASTORE},
        **{"network": "VM Network", "template": TEMPLATE, "image_name": "golden"},
    }
    (folder / "test.auto.pkrvars.json").write_text(json.dumps(variables))
    run_with_vcenter(
        folder,
        "TMPDIR=. packer build .",
        "govc vm.info -json golden >golden.json",
        CHECKPOINT_DISABLE="1",
    )

    [machine] = json.loads((folder / "golden.json").read_text())["virtualMachines"]
    assert machine["config"]["template"]
    assert ".iso" not in json.dumps(machine["config"]["hardware"])
    *scripts, shutdown = re.findall(r"(?m)^sudo .*", (folder / "vcsim.log").read_text())
    assert len(scripts) == 4
    assert all("NoCloud VMware" in script for script in scripts)
    assert "poweroff" in shutdown


def test_the_example_program_completes_on_its_second_run(tmp_path):
    pytest.importorskip("pyVmomi")
    spec = spec_of("c").replace("10.0.0.2}", '10.0.0.2, mac: "00:50:56:00:00:02"}')
    (tmp_path / "c.yaml").write_text(spec + "data_disk: {device: /dev/sdb}\n")
    example = f"{EXAMPLE} --ca-file vcsim.pem c.yaml"
    run_with_vcenter(
        tmp_path,
        f"{EXAMPLE} c.yaml 2>untrusted || true",
        interrupt_after_first_line(example),
        "govc vm.power -off c-1",
        record("first"),
        example,
        record("second"),
        GOVC_DATASTORE=DATASTORE,
    )
    assert "CERTIFICATE_VERIFY_FAILED" in (tmp_path / "untrusted").read_text()
    first, machines = (
        json.loads((tmp_path / f"{name}.json").read_text())["virtualMachines"]
        for name in ("first", "second")
    )
    assert [machine["config"] for machine in first] == [machines[0]["config"]]
    assert [m["runtime"]["powerState"] for m in machines] == ["poweredOff", *["poweredOn"] * 2]
    assert len({machine["runtime"]["host"]["value"] for machine in machines}) == 3
    hardware = machines[1]["config"]["hardware"]
    assert (hardware["numCPU"], hardware["memoryMB"]) == (2, 4096)
    assert [device.get("capacityInKB") for device in hardware["device"]].count(20 << 20) == 2
    assert "00:50:56:00:00:02" in str(hardware)
    assert "c.c-2.keys.iso" in str(hardware)
    assert (tmp_path / "second.files").read_text().count(".keys.iso") == 3
