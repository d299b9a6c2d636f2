"""`build_seeds` returns what a build writes."""

import base64
import gzip
import re
import shutil
from dataclasses import replace

import pytest

from imagegen import (
    ImagegenError,
    Options,
    Start,
    build_cluster,
    build_seeds,
    load_spec,
    read_snapshot,
)
from tests.conftest import NOW, ROOT, TEMPLATES
from tests.harness.simulation.client import SNAPSHOT
from tests.helpers.command import KEY, append, spec_of


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("target", "file"), [("nocloud-iso", "seed.iso"), ("ec2", "ec2/user-data.gz")]
)
def test_the_seeds_are_those_of_a_build(tmp_path, target, file):
    spec = tmp_path / "cluster.yaml"
    spec.write_text(spec_of("c") + "secrets: split\ntemplates: own\n")
    (tmp_path / "own").mkdir()
    shutil.copy(TEMPLATES / "etcd.env.j2", tmp_path / "own")
    append(tmp_path / "own/etcd.env.j2", "GOMAXPROCS=2\n")
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    seeds = build_seeds(spec, options, target=target)
    assert not options.output.exists()

    output = build_cluster(load_spec(spec, now=NOW), replace(options, targets=(target,))).directory
    written = (path for path in output.rglob("*") if path.is_file())
    assert seeds.files == {str(path.relative_to(output)): path.read_bytes() for path in written}
    assert [member.name for member in seeds.members] == ["c-1", "c-2", "c-3"]
    for member in seeds.members:
        path = output / "members" / member.name / file
        assert member.payload[path.name] == path.read_bytes()
        assert ("GOMAXPROCS=2" in member.user_data, KEY in member.user_data) == (True, False)


def test_a_target_must_be_named_in_the_call(tmp_path):
    spec = tmp_path / "cluster.yaml"
    spec.write_text(spec_of("c") + "targets: [ec2]\n")
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki", dry_run=True)
    [member, *_] = build_seeds(spec, replace(options, targets=("ec2",))).members
    assert (KEY in member.user_data, "user-data.gz" in member.payload) == (False, True)
    for targets in (None, ("ec2", "gce")):
        with pytest.raises(ImagegenError, match=r"names no target, but .* for ec2"):
            build_seeds(spec, replace(options, targets=targets))


@pytest.mark.programs
def test_the_example_of_the_manual_creates_three_instances(tmp_path, monkeypatch):
    moto, boto3 = pytest.importorskip("moto"), pytest.importorskip("boto3")
    [example] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/api.md").read_text(), re.DOTALL)
    assert len(example.splitlines()) <= 15
    (tmp_path / "cluster.yaml").write_text(spec_of("c").replace("10.0.0.", "10.0.0.1"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-central-1")
    with moto.mock_aws():
        ec2 = boto3.client("ec2")
        network = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        subnet = ec2.create_subnet(VpcId=network, CidrBlock="10.0.0.0/24")["Subnet"]
        monkeypatch.setenv("SUBNET_ID", subnet["SubnetId"])
        monkeypatch.setenv("IMAGE_ID", ec2.describe_images()["Images"][0]["ImageId"])
        exec(example, {})
        instances = [item["Instances"][0] for item in ec2.describe_instances()["Reservations"]]
        assert [item["PrivateIpAddress"] for item in instances] == [f"10.0.0.1{n}" for n in "123"]
        answer = ec2.describe_instance_attribute(
            InstanceId=instances[2]["InstanceId"], Attribute="userData"
        )
    assert b"ETCD_NAME=c-3" in gzip.decompress(base64.b64decode(answer["UserData"]["Value"]))


@pytest.mark.parametrize(
    ("target", "secrets", "isos"),
    [("xcp-ng", "split", ["seed", "keys"]), ("vsphere", "external", [])],
)
def test_a_program_gets_all_that_a_machine_needs(tmp_path, monkeypatch, target, secrets, isos):
    monkeypatch.chdir(tmp_path)
    disk = "data_disk: {device: /dev/disk/by-id/virtio-fast}"
    (tmp_path / "c.yaml").write_text(
        f"{spec_of('c')}secrets: {secrets}\netcd: {{quota: 4GiB}}\n{disk}"
    )
    first, second, _ = build_seeds("c.yaml", target=target).members
    assert list(second.isos) == [f"c.c-2.{name}.iso" for name in isos]
    assert (first.memory_mib, first.disk_gib, first.data_disk_serial) == (6144, 26, "fast")
    assert bool(first.waits_for) == bool(first.guestinfo) == (not isos)
    assert second.macs != first.macs == build_seeds("c.yaml", target=target).members[0].macs


def test_no_store_is_created_for_members_that_have_vms(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    with pytest.raises(ImagegenError, match="these VMs exist: c-2"):
        build_seeds("c.yaml", existing_vms={"web", "c-2"})
    assert not (tmp_path / "pki").exists()
    first = build_seeds("c.yaml", existing_vms={"web"})
    assert build_seeds("c.yaml", existing_vms={"c-2"}).members == first.members


def test_a_restored_member_gets_a_new_disk_and_waits_for_its_snapshot(simulated):
    old = build_seeds(simulated.path, simulated.options).members[0]
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen("build", "--new-cluster", "--from-snapshot=saved.db", "--offline", "--force")
    new = build_seeds(simulated.path, simulated.options).members[0]
    assert new.instance_id != old.instance_id
    assert (old.waits_for, "snapshot.iso" in new.waits_for[0]) == ((), True)


def test_a_restore_warns_unless_it_gets_new_ids(simulated):
    def restore(**options):
        start = Start(snapshot=read_snapshot(str(simulated.folder / "saved.db")))
        return build_seeds(simulated.path, replace(simulated.options, start=start, **options))

    def is_warned(seeds):
        return any("new_cluster=True" in (warning.hint or "") for warning in seeds.warnings)

    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen("status")
    old = build_seeds(simulated.path, simulated.options)
    assert is_warned(restore())
    new = restore(new_cluster=True, force=True)
    assert not is_warned(new)
    assert new.members[0].instance_id != old.members[0].instance_id
    assert any(name.endswith("snapshot.iso") for name in new.members[0].isos)
    again = restore()
    assert not is_warned(again)
    assert again.members == new.members
