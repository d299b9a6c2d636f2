"""Follow the printed vSphere steps, and build Packer's template, with govmomi's simulator."""

import json
import re
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.helpers.command import Run, spec_of
from tests.targets.isolation import run_isolated

pytestmark = pytest.mark.clients

TEMPLATE, COMPUTE, DATASTORE = "DC0_C0_RP0_VM0", "DC0_C0", "LocalDS_1"
START = """
    ip link set lo up
    ip address add 192.0.2.1/32 dev lo  # Packer needs an address for its web server
    export TMPDIR=$PWD
    vcsim >vcsim.log &
    trap 'kill $!' EXIT
    until [ -s vcsim.log ]; do kill -0 $!; sleep 0.1; done
    export GOVC_URL=https://user:pass@127.0.0.1 GOVC_INSECURE=1
"""


def run_with_vcenter(folder: Path, *commands: str, **variables: str) -> None:
    for program in ("govc", "vcsim"):
        require_program(program)
    done = run_isolated(folder, "bash", "-euxc", "\n".join((START, *commands)), **variables)
    assert done.returncode == 0, done.stdout + done.stderr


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
    """The guest only records its commands. `make packer-test` runs the same scripts in QEMU."""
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
