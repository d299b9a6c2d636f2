"""Give the printed commands and the Terraform examples to the platforms' real clients."""

import base64
import json
import re
import sys
from pathlib import Path

import pytest

from imagegen.targets.target import load_target
from imagegen.targets.terraform import LIFECYCLE_LINES
from tests.conftest import require_program
from tests.helpers.command import Run
from tests.targets.isolation import run_isolated
from tests.targets.providers import prepare_terraform

pytestmark = pytest.mark.clients

ADDRESS = "10.240.0.11"
SPEC = f"cluster: demo\nmembers: [{{name: demo-1, address: {ADDRESS}}}]\n"
#: What a request must say, because the account's default may be something else.
EXPLICIT = {
    "gce": "projects/ubuntu-os-cloud/global/images/",
    "linode": '"interface_generation": "legacy_config"',
}


def list_printed(folder: Path, target: str, program: str) -> list[str]:
    """Build a spec with a data disk, and return the printed commands that contain a word."""
    device = load_target(target).data_disk_device
    (folder / "cluster.yaml").write_text(f"{SPEC}data_disk: {{device: {device}}}\n")
    run = Run("build", "cluster.yaml", "--target", target, cwd=folder)
    assert run.status == 0, run.err
    return re.findall(rf"(?m)^ {{7}}((?:.* )?{program}\b.*)", run.out)


@pytest.mark.parametrize(
    ("target", "program", "data_disk"),
    [
        ("azure", "az", '"diskSizeGB": 20'),
        ("gce", "gcloud", '"deviceName": "etcd-data"'),
        ("hetzner", "hcloud", '"name": "demo-1-data"'),
        ("linode", "linode-cli", '"linode_id": 7'),
        ("oci", "oci", '"device": "/dev/oracleoci/oraclevdb"'),
    ],
)
def test_a_cloud_gets_user_data_address_and_data_disk(target, program, data_disk, tmp_path):
    require_program(program)
    script = "\n".join(list_printed(tmp_path, target, program))
    done = run_isolated(tmp_path, sys.executable, "-m", "tests.targets.cloud_mocks", target, script)
    assert done.returncode == 0, done.stdout + done.stderr
    requests = (tmp_path / "requests.json").read_text()
    assert f'"{ADDRESS}"' in requests
    assert data_disk in requests
    assert EXPLICIT.get(target, "") in requests
    [file] = (tmp_path / "out/demo/members/demo-1" / target).iterdir()
    sent = {
        "azure": lambda: base64.b64encode(file.read_bytes()).decode(),
        "oci": lambda: json.loads(file.read_text())["user_data"],
    }.get(target, file.read_text)()
    assert json.dumps(sent) in requests


def test_incus_accepts_the_arguments_of_every_command(tmp_path):
    """Each command gets as far as the connection to the server, which does not exist."""
    incus = require_program("incus")
    wrapper = tmp_path / "client"
    wrapper.write_text(
        f'#!/bin/sh\n{incus} "$@" >>{tmp_path}/log 2>&1\n'
        'case "$*" in "storage volume show"*) exit 1 ;; esac\n'
    )
    wrapper.chmod(0o755)
    launch, *removal = list_printed(tmp_path, "incus", "(?:incus|IMAGE=)")
    script = "\n".join((launch, *(line.replace("incus", str(wrapper), 1) for line in removal)))
    done = run_isolated(tmp_path, "bash", "-euc", script, CLIENT=str(wrapper), INCUS_DIR="/none")
    assert done.returncode == 0, done.stderr
    errors = re.findall(r"(?m)^Error: .*", (tmp_path / "log").read_text())
    assert len(errors) == 9
    assert all("/none/unix.socket" in error for error in errors), errors


@pytest.mark.parametrize(
    ("name", "source"),
    [("aws", "hashicorp/aws"), ("openstack", "terraform-provider-openstack/openstack")],
)
def test_an_example_is_valid_for_its_provider(name, source, tmp_path):
    variables = prepare_terraform(tmp_path, name, source)
    done = run_isolated(tmp_path, "sh", "-c", "tofu init && tofu validate", **variables)
    assert done.returncode == 0, done.stdout + done.stderr


#: Creates the machines in a simulated EC2, renews, and fails if the plan then has any change.
RENEW = """
    ip link set lo up
    moto_server --port 5000 >moto.log 2>&1 &
    trap 'kill $!' EXIT
    until vpc=$(aws ec2 create-vpc --cidr-block "$RANGE" --query Vpc.VpcId); do :; done
    TF_VAR_network=$(aws ec2 create-subnet --vpc-id "$vpc" --cidr-block "$RANGE" \\
        --query Subnet.SubnetId)
    TF_VAR_security_group=unused
    TF_VAR_image=$(aws ec2 describe-images --query 'Images[0].ImageId')
    export TF_VAR_network TF_VAR_security_group TF_VAR_image
    tofu init
    tofu apply -auto-approve
    "$PYTHON" -c "$SEE_MEMBERS"
    imagegen certs renew cluster.yaml
    imagegen build cluster.yaml --force
    sed -i s/m7i.large/m7i.xlarge/ aws.tf
    TF_VAR_image=$(aws ec2 describe-images --query 'Images[1].ImageId') tofu plan -detailed-exitcode
"""
#: The simulated machines do not boot, so this saves what `imagegen status` would.
SEE_MEMBERS = """
from pathlib import Path
from imagegen.store.store import Store
store = Store(Path("pki"), "demo")
with store.lock():
    store.save_proof(store.load_existing().record)
"""


def test_aws_plans_no_change_after_a_renewal_with_the_printed_lines(tmp_path):
    pytest.importorskip("moto.server")
    variables = prepare_terraform(tmp_path, "aws", "hashicorp/aws")
    example = tmp_path / "aws.tf"
    printed = LIFECYCLE_LINES[LIFECYCLE_LINES.index("lifecycle {") :]
    # The simulated EC2 forgets the security groups of a new instance, and has no placement groups.
    unsupported = r'resource "aws_placement_group"[^}]*}|  (vpc_security|placement)_group.*'
    resource = re.sub(unsupported, "", example.read_text())
    example.write_text(f"{resource.partition('lifecycle {')[0]}{printed}\n}}\n")
    address = re.findall(r"address: ([\d.]+)\.\d+", (tmp_path / "cluster.yaml").read_text())[0]
    variables |= {"AWS_ENDPOINT_URL": "http://127.0.0.1:5000", "AWS_DEFAULT_OUTPUT": "text"}
    variables |= dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "testing")
    variables |= {"AWS_DEFAULT_REGION": "eu-central-1", "AWS_EC2_METADATA_DISABLED": "true"}
    variables |= {"PYTHON": sys.executable, "SEE_MEMBERS": SEE_MEMBERS}
    done = run_isolated(tmp_path, "bash", "-euc", RENEW, RANGE=f"{address}.0/24", **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "9 added" in done.stdout
