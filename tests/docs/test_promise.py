"""What the manual of the last release shows keeps working.

This file is a fixed copy, and does not read today's manual: a change of both the code and the
manual would go unnoticed. If you must change a line here, put the upgrade step into the changelog.
"""

import gzip
import os
import shlex
import sys
import typing
from collections.abc import Iterator
from unittest.mock import Mock

import pytest

import imagegen
from tests.builder.sized_specs import SSH_KEY
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import Run, append

SPEC = "cluster: a\nmembers: [{name: a-1, address: 192.0.2.1}]\n"
FILES = {
    "id_ed25519.pub": SSH_KEY,
    "passphrase": "correct horse\n",
    "other/cluster.yaml": SPEC,
    "other/changed.yaml": f"{SPEC}hosts: [{{address: 192.0.2.9, names: [b]}}]\n",
    "other/invalid.yaml": "cluster: a\n",
    "other/damaged/meta-data": "instance-id: a\n",
    "other/damaged/user-data": "#cloud-config\nusers: [",
}
INIT = "init --cluster demo --members 3 --first-address 10.240.0.11 --ssh-key id_ed25519.pub"
#: Commands that need no running cluster. Those of a subject run in this order after `init`.
OFFLINE = {
    "getting started": {
        "--version": 0,
        "check cluster.yaml": 0,
        "render cluster.yaml --preview": 0,
        "build cluster.yaml": 0,
        "check cluster.yaml out": 0,
        "inspect out/demo/members/demo-1/seed.iso": 0,
        "inspect out/demo/members/demo-1/seed.iso --show-file /etc/default/etcd": 0,
        "render cluster.yaml --member demo-1 --encoding gzip+base64": 0,
        "build cluster.yaml --for kubeadm": 0,
        "build cluster.yaml --for patroni": 0,
        "build cluster.yaml --refresh": 0,
        "diff cluster.yaml --exit-code": 0,
        "diff cluster.yaml --exit-code --ignore-output": 0,
    },
    "platforms": {
        "targets": 0,
        "build cluster.yaml --target proxmox": 0,
        "build cluster.yaml --target vsphere --force": 0,
        "build cluster.yaml --target generic --encoding base64 --limit 65535 --force": 0,
        "build cluster.yaml --target ec2 --force": 0,
    },
    "terraform": {
        "build cluster.yaml --target terraform --limit 16384": 0,
        "build cluster.yaml --force": 0,
    },
    "store and certificates": {
        "build cluster.yaml": 0,
        "certs list cluster.yaml --within 30": 0,
        "certs renew cluster.yaml": 0,
        "certs revoke cluster.yaml --serial 1234": 0,
        "apply cluster.yaml": 0,
        "store history cluster.yaml": 0,
        "store passphrase cluster.yaml --new-passphrase-file passphrase": 0,
        "store backup stores.tgz": 0,
        "store restore stores.tgz --pki restored": 0,
    },
    "files to start from": {
        "docs getting-started": 0,
        "docs examples/production/cluster.yaml": 0,
        "docs examples/api/create_on_proxmox.py": 0,
        "schema": 0,
        "templates export templates": 0,
        "build cluster.yaml --templates templates": 0,
        "packer export packer": 0,
    },
    "exit statuses": {
        "check other/invalid.yaml": 1,
        "check other/damaged": 1,
        "check other/cluster.yaml --strict": 1,
        "build other/invalid.yaml": 1,
        "build other/cluster.yaml --existing-store": 1,
        "build other/cluster.yaml --dry-run": 0,
        "build other/cluster.yaml --target unknown": 2,
        "build other/cluster.yaml": 0,
        "build other/changed.yaml": 1,
        "diff other/changed.yaml": 0,
        "diff other/changed.yaml --exit-code": 2,
        "inspect other/damaged": 1,
        "inspect missing": 1,
        "render other/cluster.yaml --member b": 1,
        "unknown": 2,
    },
}
#: Commands for a running cluster, in this order. Without a terminal, changes need --yes.
ONLINE = {
    "status cluster.yaml --wait 15m": 0,
    "status cluster.yaml --compare-data": 0,
    "status cluster.yaml --ssh --fail-on backup,crashes,database,disk-full,site-error": 0,
    "diff cluster.yaml --ssh --exit-code": 2,
    "apply cluster.yaml --ssh": 2,
    "apply cluster.yaml --ssh --yes": 0,
    "diff --ssh cluster.yaml --exit-code": 0,
    "certs renew cluster.yaml --ssh --yes": 0,
    "certs revoke cluster.yaml --client app --ssh --yes": 0,
    "snapshot save cluster.yaml demo.db": 0,
    "snapshot restore cluster.yaml demo.db --ssh --yes": 0,
    "status cluster.yaml": 0,
}
PYTHON_EXAMPLE = """
import json
import os

import boto3

from imagegen import build_seeds

ec2 = boto3.client("ec2")
site = {"ImageId": os.environ["IMAGE_ID"], "SubnetId": os.environ["SUBNET_ID"]}
seeds = build_seeds("cluster.yaml", target="ec2")
for member in seeds.members:
    request = json.loads(member.payload["request.json"]) | site
    ec2.run_instances(**request, InstanceType="m7i.large", UserData=member.payload["user-data.gz"])
"""
OTHER_NAMES = """
    parse_spec spec_schema MemberSeed Options PayloadOptions RenewalRequest RevocationRequest
    Encoding Secrets Software Start Templates caller_as ImagegenError Problem
"""
PROBLEM, CLUSTER = "severity kind where what hint", "name cluster_id token client_urls members"
MEMBER = "name member_id instance_id client_url peer_url"
SEED = """
    cluster name address instance_id user_data meta_data network_config payload guestinfo isos
    upload_name cores memory_mib disk_gib macs has_data_disk data_disk_serial waits_for
"""
#: The fields of each function's result. A path leads to the fields of a field.
FIELDS = {
    "load_spec": "spec path warnings problems",
    "build_seeds": "members files warnings problems",
    "build_seeds.members": SEED,
    "build_cluster": "cluster directory changes warnings problems",
    "build_cluster.changes": "added changed removed",
    "build_cluster.cluster": CLUSTER,
    "build_cluster.cluster.members": MEMBER,
    "build_fleet": "cluster directory changes warnings problems path error",
    "prepare": "cluster pki warnings problems",
    "render_node": "user_data meta_data network_config keys seed",
    "compare": "changes obstacles to_json",
    "compare.changes": "member what before after",
    "check_path": PROBLEM,
    "inspect_seed": "accepted instance_id problems to_json",
    "read_snapshot": "path size sha256",
    "save_snapshot": "snapshot source",
    "save_snapshot.source": "name url",
    "status": "healthy health findings to_json",
    "status.findings": PROBLEM,
    **dict.fromkeys(("apply_settings", "renew", "plan_renewal"), "directory members warnings"),
    **dict.fromkeys(("revoke", "plan_revocation"), "directory added warnings"),
    "revoke.added": "serial",
    **dict.fromkeys(("rotate_ca", "plan_rotation"), "directory step order warnings"),
    **dict.fromkeys(("upgrade", "plan_upgrade"), "directory version order warnings to_json"),
    **dict.fromkeys(("add_member", "replace_member"), "folder promoted plan"),
    **dict.fromkeys(
        ("add_member.plan", "remove_member", "plan_addition", "plan_replacement", "plan_removal"),
        "steps warnings",
    ),
    "remove_member.steps": "act member_id",
}


@pytest.fixture
def folder(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert Run(*INIT.split(), cwd=tmp_path).status == 0
    return tmp_path


@pytest.mark.sampled(2)
@pytest.mark.parametrize("subject", OFFLINE)
def test_commands_without_a_cluster(subject, folder):
    for command, status in OFFLINE[subject].items():
        run = Run(*shlex.split(command), cwd=folder)
        assert run.status == status, f"{command}\n{run.err}"


def test_commands_for_a_running_cluster(simulated):
    append(simulated.path, "etcd: {quota: 3GiB}\n")
    for command, status in ONLINE.items():
        done = simulated.try_imagegen(*shlex.split(command))
        assert done.returncode == status, f"{command}\n{done.stdout}{done.stderr}"


def test_the_python_example(folder, monkeypatch):
    monkeypatch.chdir(folder)
    monkeypatch.setitem(sys.modules, "boto3", boto3 := Mock())
    monkeypatch.setattr(os, "environ", {**os.environ, "IMAGE_ID": "ami-1", "SUBNET_ID": "subnet-1"})
    exec(PYTHON_EXAMPLE, {})
    requests = [call.kwargs for call in boto3.client().run_instances.call_args_list]
    assert len(requests) == 3
    for request in requests:
        assert len(request["UserData"]) <= 16_384
        user_data = gzip.decompress(request["UserData"])
        assert user_data.startswith(b"#cloud-config\n")
        assert b"PRIVATE KEY" not in user_data


def list_classes(annotation: object) -> Iterator[type]:
    """Yield imagegen's classes in an annotation, also within containers and unions."""
    for argument in typing.get_args(annotation):
        yield from list_classes(argument)
    if isinstance(annotation, type) and annotation.__module__.startswith("imagegen"):
        yield annotation


def find_annotation(owner: type, name: str) -> object:
    """Return the type of a field, or of a property."""
    if hint := typing.get_type_hints(owner).get(name):
        return hint
    attribute = getattr(owner, name)
    return typing.get_type_hints(getattr(attribute, "fget", None) or attribute.func)["return"]


@pytest.mark.parametrize("path", FIELDS)
def test_the_fields_of_results(path):
    function, *names = path.split(".")
    classes = list(list_classes(typing.get_type_hints(getattr(imagegen, function))["return"]))
    for name in names:
        classes = list(list_classes(find_annotation(classes[0], name)))
    present = {name for cls in classes for name in (*dir(cls), *typing.get_type_hints(cls))}
    assert set(FIELDS[path].split()) - present == set()


def test_the_other_names():
    assert set(OTHER_NAMES.split()) <= set(imagegen.__all__)


def test_notes_are_not_warnings(tmp_path):
    spec = EXAMPLES / "smallest.yaml"
    assert imagegen.check_path(spec, now=NOW) == []
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    built = imagegen.build_cluster(imagegen.load_spec(spec, now=NOW), options)
    assert built.warnings == ()
    assert {problem.severity for problem in built.problems} == {"note"}
