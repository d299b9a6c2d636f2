"""run-instance deletes or names its uploads after an error; a second run sends the new build."""

import gzip
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from imagegen.media.iso_reader import read_seed
from tests.builder.sized_specs import BACKUP, build, make_noise
from tests.conftest import require_program
from tests.targets.isolation import run_isolated

#: Its user-data is too large for EC2, so the script uploads to S3 and writes a snapshot.
SPEC = (
    "cluster: demo\nmembers: [{name: a, address: 10.0.0.11}]\ntargets: [ec2]\n"
    f"extra_user_data: {{write_files: [{{path: /etc/mine, content: {make_noise(16_000)}}}]}}\n"
)
MEMBER = "out/demo/members/a"
PLACE = {"IMAGE_ID": "ami-12c6146b", "INSTANCE_TYPE": "t3.small", "S3_BUCKET": "seeds"}
#: Replaces aws, curl and openssl. The calls that match FAIL fail as a refused request does. With
#: LOST, the answer to the request is lost, and EC2 then lists that text.
CLIENT = r"""#!/bin/bash
call="${0##*/} $1 $2"
echo "$call" >>"$HOME/calls"
if [ "$2" = run-instances ] && [ -n "${LOST+set}" ]; then
  echo "$LOST" >"$HOME/instances"
  exit 255
fi
if [ -n "${EXPIRES:-}" ] && grep -q "$EXPIRES" "$HOME/calls"; then exit 254; fi
if [ -n "${FAIL:-}" ] && [[ $call == *$FAIL* ]]; then exit 254; fi
case $2 in
  cp) cat >/dev/null ;;
  describe-instances) cat "$HOME/instances" ;;
  describe-images) echo /dev/xvda 20 ;;
  start-snapshot) echo snap-1 ;;
esac
"""
DELETE_SNAPSHOT, DELETE_OBJECT = "aws ec2 delete-snapshot", "aws s3 rm"


@pytest.fixture(scope="module")
def script(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("ec2")
    assert build(folder, SPEC).status == 0
    return folder / MEMBER / "ec2/run-instance"


def run(script: Path, home: Path, **faults: str) -> tuple[int, str, list[str]]:
    """Run the script with the stand-ins. Return its status, its messages and its calls."""
    for name in ("aws", "curl", "openssl"):
        (home / name).write_text(CLIENT)
        (home / name).chmod(0o755)
    (home / "calls").write_text("")
    (home / "instances").touch()
    variables = {"PATH": f"{home}:{os.environ['PATH']}", "HOME": str(home), "TMPDIR": str(home)}
    variables |= PLACE | {"SUBNET_ID": "subnet-1", "SECURITY_GROUP_ID": "sg-1"} | faults
    done = subprocess.run(
        ("bash", script), env=variables, capture_output=True, text=True, check=False
    )
    assert not list(home.glob("tmp.*")), "a copy of the keys remains"
    return done.returncode, done.stderr, (home / "calls").read_text().splitlines()


def assert_uploads_are_named(messages: str) -> None:
    assert f"{DELETE_SNAPSHOT} --snapshot-id snap-1\n" in messages
    assert re.search(rf"{DELETE_OBJECT} s3://seeds/a-\S+\n", messages)


def test_a_started_instance_keeps_its_uploads(script, tmp_path):
    status, messages, calls = run(script, tmp_path)
    assert (status, calls[-1]) == (0, "aws ec2 run-instances")
    assert_uploads_are_named(messages)
    assert "warning" not in messages


@pytest.mark.parametrize("step", ["s3 cp", "presign", "curl", "openssl"])
def test_no_keys_are_uploaded_after_an_error(step, script, tmp_path):
    status, _, calls = run(script, tmp_path, FAIL=step)
    assert status != 0
    assert not [call for call in calls if "snapshot" in call]
    assert calls[-1].startswith(DELETE_OBJECT)


@pytest.mark.parametrize("step", ["put-snapshot-block", "wait", "run-instances"])
def test_a_failed_run_deletes_its_uploads(step, script, tmp_path):
    status, _, calls = run(script, tmp_path, FAIL=step)
    assert (status, calls[-2:]) == (254, [DELETE_SNAPSHOT, DELETE_OBJECT])


@pytest.mark.parametrize("step", ["complete-snapshot", "run-instances"])
def test_uploads_that_cannot_be_deleted_are_named(step, script, tmp_path):
    """The credentials expire at this step."""
    status, messages, _ = run(script, tmp_path, EXPIRES=step)
    assert status == 254
    assert_uploads_are_named(messages)


def test_an_instance_that_is_not_listed_yet_keeps_its_uploads(script, tmp_path):
    _, messages, calls = run(script, tmp_path, LOST="")
    assert not {DELETE_SNAPSHOT, DELETE_OBJECT} & {*calls}
    assert_uploads_are_named(messages)


def test_an_instance_that_started_despite_an_error_keeps_its_uploads(script, tmp_path):
    status, messages, calls = run(script, tmp_path, LOST="i-1")
    assert status == 255
    assert not {DELETE_SNAPSHOT, DELETE_OBJECT} & {*calls}
    assert_uploads_are_named(messages)

    status, messages, calls = run(script, tmp_path)
    assert (status, calls) == (1, ["aws ec2 describe-instances"])
    assert "i-1" in messages
    assert "imagegen docs" in messages


@pytest.mark.programs
def test_the_script_with_both_uploads_passes_shellcheck(script):
    subprocess.run((require_program("shellcheck"), script), check=True)


#: Fails the first build's script in a simulated EC2, runs the second's, and saves what EC2 has.
TWO_ATTEMPTS = f"""
    ip link set lo up
    moto_server --port 5000 >moto.log 2>&1 &
    trap 'kill $!' EXIT
    until vpc=$(aws ec2 create-vpc --cidr-block 10.0.0.0/24 --query Vpc.VpcId); do :; done
    SUBNET_ID=$(aws ec2 create-subnet --vpc-id "$vpc" --cidr-block 10.0.0.0/24 \\
        --query Subnet.SubnetId)
    SECURITY_GROUP_ID=$(aws ec2 create-security-group --vpc-id "$vpc" --group-name etcd \\
        --description etcd --query GroupId)
    export SUBNET_ID SECURITY_GROUP_ID
    aws s3 mb s3://seeds
    if first/ec2/run-instance --no-such-option 2>errors; then exit 1; fi
    # Version 1 of the CLI has one exit status for all errors, so the script only prints these.
    grep -Eo 'aws (s3 rm|ec2 delete-snapshot) .*' errors | bash -e
    {MEMBER}/ec2/run-instance
    aws s3 sync s3://seeds objects
    aws ec2 describe-instances --query 'Reservations[].Instances[]' --output json >instances.json
    aws ec2 describe-snapshots --output json \\
        --query 'Snapshots[?Description && starts_with(Description, `a-`)].SnapshotId' >ids.json
    snapshot=$(tr -d '[]" \\n' <ids.json)
    token=$(aws ebs list-snapshot-blocks --snapshot-id "$snapshot" --query 'Blocks[0].BlockToken')
    aws ebs get-snapshot-block --snapshot-id "$snapshot" --block-index 0 \\
        --block-token "$token" block
"""


@pytest.mark.full
@pytest.mark.programs
def test_a_second_attempt_sends_only_the_present_build(tmp_path):
    """The member gets another address, backups and a new instance-id between the attempts."""
    pytest.importorskip("awscli")
    pytest.importorskip("moto.server")
    member = tmp_path / MEMBER
    assert build(tmp_path, SPEC).status == 0
    shutil.copytree(member, tmp_path / "first")
    changed = SPEC.replace("10.0.0.11", "10.0.0.42") + BACKUP
    rebuilt = build(tmp_path, changed, "--new-cluster", "--offline", "--force")
    assert rebuilt.status == 0, rebuilt.err

    variables = {"AWS_ENDPOINT_URL": "http://127.0.0.1:5000", "AWS_DEFAULT_OUTPUT": "text"}
    variables |= dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "testing")
    variables |= {"AWS_DEFAULT_REGION": "eu-central-1", "AWS_EC2_METADATA_DISABLED": "true"}
    done = run_isolated(tmp_path, "bash", "-euc", TWO_ATTEMPTS, **variables, **PLACE)
    assert done.returncode == 0, done.stdout + done.stderr

    [instance] = json.loads((tmp_path / "instances.json").read_text())
    assert instance["PrivateIpAddress"] == "10.0.0.42"
    [user_data] = (tmp_path / "objects").iterdir()
    assert user_data.read_bytes() == gzip.decompress((member / "ec2/user-data.gz").read_bytes())
    assert len(json.loads((tmp_path / "ids.json").read_text())) == 1
    block = (tmp_path / "block").read_bytes()
    assert block.startswith((member / "keys.iso").read_bytes())
    assert "backup-password" in {file.name for file in read_seed(block).files}
