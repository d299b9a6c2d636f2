"""Run the example for Proxmox VE and the CI job of docs/api.md against a substitute API."""

import json
import re
import shlex
import shutil
import subprocess

import pytest
import yaml

from tests.conftest import EXAMPLES, ROOT, require_program
from tests.docs.pages import list_blocks
from tests.helpers.command import spec_of, tree
from tests.targets.hypervisors import BACKUP, DATA_DISK, SPLIT, find_commands, write_spec
from tests.targets.isolation import interrupt_after_first_line, run_isolated
from tests.targets.proxmox_api import NODES, TEMPLATE_DISK, TOKEN

pytestmark = pytest.mark.clients

PAGE = (ROOT / "docs/api.md").read_text().replace("--host pve1", "--host 127.0.0.1")
[EXAMPLE] = re.findall(r"\$ (python create_on_proxmox.*)", PAGE)
PRIVILEGES = set(re.findall('--privs "(.*)"', PAGE)[0].split())
#: As on Proxmox VE until April 2026, the CA does not have a key usage.
CREATE_CERTIFICATES = """
    new='req -newkey rsa:2048 -nodes'
    openssl $new -x509 -keyout ca.key -out pve-root-ca.pem -subj /CN=CA
    openssl $new -x509 -keyout other.key -out other-ca.pem -subj /CN=CA
    openssl $new -keyout pve.key -subj /CN=pve1 | openssl x509 -req -CA pve-root-ca.pem \
        -CAkey ca.key -extfile <(echo subjectAltName=IP:127.0.0.1) -out pve.pem
"""
START = """
    ip link set lo up
    read -r _ < <(exec python -m tests.targets.proxmox_api {} 2>api.log)
    trap "kill $!" EXIT
"""


@pytest.fixture
def run(tmp_path):
    """Return a function that runs commands beside the API, and returns their errors and the VMs."""
    pytest.importorskip("proxmoxer")
    shutil.copy(EXAMPLES / "api/create_on_proxmox.py", tmp_path)
    disk = "data_disk: {device: /dev/disk/by-id/virtio-fast}\n"
    (tmp_path / "cluster.yaml").write_text(spec_of("c") + disk)
    (tmp_path / "vms.json").write_text("{}")
    run_isolated(tmp_path, "bash", "-ec", CREATE_CERTIFICATES).check_returncode()

    def run(*commands, without="", status=0):
        script = "\n".join((START.format(shlex.join(PRIVILEGES - {without})), *commands))
        done = run_isolated(tmp_path, "bash", "-eo", "pipefail", "-c", script, PROXMOX_TOKEN=TOKEN)
        assert (done.returncode, "Traceback" in done.stderr) == (status, False), done.stderr
        return done.stderr, list(json.loads((tmp_path / "vms.json").read_text()).values())

    return run


def test_each_member_gets_its_own_seed_after_an_interruption(run, tmp_path):
    _, [first] = run(interrupt_after_first_line(EXAMPLE))
    _, vms = run(EXAMPLE, "imagegen build cluster.yaml")
    assert vms[0] == first
    assert [(vm["name"], vm["node"]) for vm in vms] == [(f"c-{n}", f"pve{n}") for n in "123"]
    for vm in vms:
        [iso] = re.findall("iso/(.*),", vm["scsi1"])
        seed = tmp_path / "out/c/members" / vm["name"] / "seed.iso"
        assert (tmp_path / iso).read_bytes() == seed.read_bytes()
        assert (vm["status"], vm["memory"], vm["maxdisk"]) == ("running", "4096", 20 << 30)
        assert vm["virtio1"].endswith(":20,serial=fast")


def test_an_unfinished_vm_is_completed(run):
    errors, _ = run(EXAMPLE, without="VM.PowerMgmt", status=1)
    assert "VM.PowerMgmt" in errors
    assert [vm["status"] for vm in run(EXAMPLE)[1]] == ["running"] * 3


def test_an_unfinished_vm_gets_the_changed_spec(run, tmp_path):
    write_spec(tmp_path, SPLIT)
    errors, [first] = run(EXAMPLE, without="VM.PowerMgmt", status=1)
    named = re.findall(r"iso/(\S+)", find_commands(errors, "pvesm"))
    assert set(named) == {path.name for path in tmp_path.glob("*.iso")}
    assert len(named) == 2

    write_spec(tmp_path, SPLIT + BACKUP + DATA_DISK)
    errors, [vm, *_] = run(f"{EXAMPLE} --bridges vmbr1", "imagegen build cluster.yaml")
    assert "pvesm" not in errors
    assert (vm["vmid"], vm["virtio0"], vm["status"]) == (first["vmid"], first["virtio0"], "running")
    assert vm["net0"].endswith("bridge=vmbr1")
    assert vm["virtio1"].endswith("serial=data")
    for name in ("seed.iso", "keys.iso"):
        built = tmp_path / "out/c/members/c-1" / name
        assert (tmp_path / f"c.c-1.{name}").read_bytes() == built.read_bytes()


def test_an_unfinished_vm_keeps_its_data_disk_and_loses_unused_keys(run, tmp_path):
    write_spec(tmp_path, SPLIT + DATA_DISK)
    _, [first] = run(EXAMPLE, without="VM.PowerMgmt", status=1)
    first["virtio1"] = "local-lvm:vm-100-disk-1,serial=data"
    (tmp_path / "vms.json").write_text(json.dumps({"100": first}))
    write_spec(tmp_path, spec_of("c") + "secrets: embed\n" + DATA_DISK.replace("-data", "-fast"))
    _, [vm, *_] = run(EXAMPLE)
    assert vm["virtio1"] == "local-lvm:vm-100-disk-1,serial=fast"
    assert ("scsi2" in first, "scsi2" in vm) == (True, False)


def test_a_completed_vm_releases_its_isos_while_it_runs(run, tmp_path):
    write_spec(tmp_path, SPLIT)
    _, [first] = run(EXAMPLE, without="VM.PowerMgmt", status=1)
    first["boot"] = "order=virtio0;scsi1;net0"
    (tmp_path / "vms.json").write_text(json.dumps({"100": first}))
    removal = (
        f"curl --fail --cacert pve-root-ca.pem --header 'Authorization: PVEAPIToken={TOKEN}' -X PUT"
        " --data delete=scsi1,scsi2 https://127.0.0.1:8006/api2/json/nodes/pve1/qemu/100/config"
    )
    _, [vm, *_] = run(EXAMPLE, removal)
    assert (vm["status"], vm["boot"]) == ("running", "order=virtio0;net0")
    assert not {"scsi1", "scsi2"} & vm.keys()


def test_the_vms_of_an_earlier_cluster_are_kept_and_reported(run, tmp_path):
    write_spec(tmp_path, SPLIT)
    run(interrupt_after_first_line(EXAMPLE))
    errors, earlier = run(EXAMPLE, without="VM.PowerMgmt", status=1)
    assert "instance-id" not in errors
    write_spec(tmp_path, SPLIT.replace("10.0.0.", "10.0.1."))
    errors, vms = run("imagegen build cluster.yaml --new-cluster --offline --force", EXAMPLE)
    assert vms[:2] == earlier
    assert re.findall(r"\(VM (\d+)\).*instance-id", errors) == ["100", "101"]
    assert [vm["name"] for vm in vms[2:]] == ["c-2", "c-3"]


@pytest.mark.parametrize(
    ("command", "without", "reason"),
    [
        (EXAMPLE.replace("--ca-file pve-root-ca.pem", ""), "", "CERTIFICATE_VERIFY_FAILED"),
        (f"{EXAMPLE} --image /root/debian.qcow2", "", "root"),
        (f"{EXAMPLE} --image local:import/typo.qcow2", "", "qmcreate"),
        (EXAMPLE, "VM.Audit", "VM.Audit"),
    ],
)
def test_a_refusal_is_reported(run, command, without, reason):
    errors, vms = run(command, without=without, status=1)
    assert (reason in errors, vms) == (True, [])


def test_the_ci_job_gives_the_same_seeds_from_empty_folders(run, tmp_path):
    require_program("age")
    [workflow] = (yaml.safe_load(text) for kind, text in list_blocks(PAGE) if kind == "yaml")
    *steps, clean_up = (step["run"] for step in workflow["jobs"]["create"]["steps"][1:])
    run(
        "age-keygen --output key; git init"
        " --initial-branch main; git add cluster.yaml *.py *-ca.pem",
        "git -c user.name=a -c user.email=a@b commit --message first; git clone --bare . origin",
    )
    for job in ("one", "two"):
        checkout = f"export STORE_KEY=$(cat key); git clone origin {job}; cd {job}"
        _, vms = run(checkout, *steps, "cp -r out/c/members seeds", clean_up)
        assert len(vms) == 3
    assert tree(tmp_path / "one/seeds") == tree(tmp_path / "two/seeds")
    seed = tmp_path / "two/seeds/c-1/seed.iso"
    assert seed.read_bytes() == (tmp_path / "c.c-1.seed.iso").read_bytes()


def test_a_template_reaches_three_nodes_by_migration(run, tmp_path):
    state = tmp_path / "vms.json"
    for number, node in enumerate(NODES, start=1):
        template = {"9000": {"vmid": 9000, "name": "golden", "node": node}}
        state.write_text(json.dumps(json.loads(state.read_text()) | template))
        command = f"{EXAMPLE} --image {TEMPLATE_DISK} --bridges vmbr0,tag=20"
        _, vms = run(command, status=0 if node == NODES[-1] else 1)
        assert len(list(tmp_path.glob("*.iso"))) == number
    assert tuple(vm["node"] for vm in vms if vm.get("status") == "running") == NODES


@pytest.mark.parametrize("python", ["python-3.14", "python-3.15"])
def test_the_chain_and_the_name_are_checked_with_each_python(run, tmp_path, python):
    subprocess.run((require_program(python), "-m", "venv", tmp_path / "venv"), check=True)
    pip = (tmp_path / "venv/bin/pip", "install", "--quiet", "--no-compile")
    subprocess.run((*pip, ROOT, "proxmoxer", "requests"), check=True)
    command = f"venv/bin/{EXAMPLE}"
    for mistake in ("--host localhost", "--ca-file other-ca.pem"):
        errors, vms = run(f"{command} {mistake}", status=1)
        assert ("CERTIFICATE_VERIFY_FAILED" in errors, vms) == (True, [])
    assert len(run(command)[1]) == 3
