"""OpenStack's scripts do not trust what an earlier attempt or an earlier server has left."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.helpers.command import Run, spec_of

CREATE, RELEASE = (f"out/c/members/a/openstack/{verb}-server" for verb in ("create", "release"))
PLACE = {"IMAGE": "debian", "FLAVOR": "medium", "NETWORK": "lan", "SECURITY_GROUP": "etcd"}


class Project:
    """A directory with a build, and an empty cloud."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        client = ROOT / "tests/targets/openstack_client.py"
        (folder / "openstack").write_text(f'#!/bin/sh\nexec "$PYTHON" -IS "{client}" "$@"\n')
        (folder / "openstack").chmod(0o755)
        self.write_cloud({"count": 0, "port": {}, "image": {}, "server": {}})
        self.build()

    def build(self, *options: str, address: str = "10.0.0.1", more: str = "") -> None:
        member = f"{{name: a, address: {address}{more}}}"
        (self.folder / "c.yaml").write_text(f"cluster: c\nmembers: [{member}]\n")
        run = Run("build", "c.yaml", "--target", "openstack", "--force", *options, cwd=self.folder)
        assert run.status == 0, run.err

    def read_cloud(self) -> dict:
        return json.loads((self.folder / "cloud.json").read_text())

    def write_cloud(self, cloud: dict) -> None:
        (self.folder / "cloud.json").write_text(json.dumps(cloud))

    def run(self, command: str, status: int = 0, **variables: str) -> str:
        """Run a command line, and return its messages."""
        path = {"PATH": f"{self.folder}:{os.environ['PATH']}", "PYTHON": sys.executable}
        done = subprocess.run(
            ("bash", "-c", command), cwd=self.folder, env=path | PLACE | variables,
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == status, done.stderr
        return done.stderr

    def refuse(self, command: str, **variables: str) -> list[str]:
        """Run a script that must stop without a change, and return the commands that it prints."""
        before = self.read_cloud()
        commands = re.findall(r"(?m)^  (\S.*)", self.run(command, 1, **variables))
        assert self.read_cloud() == before
        return commands


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("other_label", ["", ", generation: 2"])
def test_a_second_attempt_uploads_the_current_keys(project, other_label):
    error = project.run(CREATE, 1, FAILING="server create")
    assert "  openstack image delete image2\n" in error
    project.build("--reissue", more=other_label)
    project.run(CREATE)
    cloud = project.read_cloud()
    [image] = cloud["image"].values()
    assert image["content"] == (project.folder / "out/c/members/a/keys.iso").read_bytes().hex()
    assert list(cloud["port"]) == ["port1"]


@pytest.mark.parametrize(
    ("address", "variables", "way_out"),
    [
        ("10.0.0.2", {}, "openstack port delete port1"),
        ("10.0.0.1", {"NETWORK": "other"}, "openstack port delete port1"),
        (
            "10.0.0.1",
            {"SECURITY_GROUP": "other"},
            "openstack port set --no-security-group --security-group other port1",
        ),
    ],
)
def test_a_port_that_does_not_fit_is_refused(project, address, variables, way_out):
    project.run(CREATE, 1, FAILING="image create")
    shutil.rmtree(project.folder / "pki")
    shutil.rmtree(project.folder / "out")
    project.build(address=address)
    assert project.refuse(CREATE, **variables) == [way_out]
    project.run(f"{way_out} && {CREATE}", **variables)
    [port] = project.read_cloud()["port"].values()
    place = PLACE | variables
    assert port["fixed_ip"] == f"ip-address={address}"
    assert (port["network"], port["security_group"]) == (place["NETWORK"], place["SECURITY_GROUP"])


@pytest.mark.parametrize("failing", ["server list", "security group", "port list", "port create"])
def test_no_keys_are_uploaded_after_an_error(project, failing):
    assert project.refuse(CREATE, FAILING=failing) == []


def test_a_port_of_another_server_is_not_taken(project):
    project.run(f"{CREATE} && openstack server set --name old server3")
    assert project.refuse(CREATE)[0] == "openstack server remove port server3 port1"


@pytest.mark.slow
def test_an_image_that_cannot_be_deleted_is_named(project):
    project.run(CREATE, 1, FAILING="server create")
    assert "Image image2 has earlier private keys" in project.run(CREATE, FAILING="image delete")


@pytest.mark.slow
def test_an_attempt_without_a_keys_volume_names_the_earlier_upload(project):
    project.run(CREATE, 1, FAILING="server create")
    project.build("--secrets", "external")
    assert "  openstack image delete image2\n" in project.run(CREATE)


@pytest.mark.slow
def test_the_removal_of_the_keys_is_printed_after_an_interrupted_wait(project):
    for error in (project.run(CREATE, 1, UNANSWERED="server create"), project.run(CREATE, 1)):
        assert error.index("server remove volume") < error.index("image delete image2")


def test_a_disabled_port_is_refused(project):
    project.run(CREATE, 1, FAILING="image create")
    cloud = project.read_cloud()
    cloud["port"]["port1"]["admin_state_up"] = False
    project.write_cloud(cloud)
    assert project.refuse(CREATE) == ["openstack port set --enable port1"]


@pytest.mark.parametrize("properties", [{}, {"imagegen-instance-id": "a-0123456789abcdef-g1"}])
def test_a_server_that_may_be_a_member_is_released_only_by_its_id(project, properties):
    """It is from an earlier version of imagegen, or from another cluster."""
    project.run(CREATE)
    cloud = project.read_cloud()
    cloud["server"]["server3"]["properties"] = str(properties)
    project.write_cloud(cloud)
    for command in (CREATE, RELEASE, f"{RELEASE} server4"):
        assert project.refuse(command)[-1].endswith("release-server server3")


@pytest.mark.slow
def test_a_replaced_server_is_released_without_its_id(project, simulated):
    scripts = shlex.quote(str(simulated.output / "members/c/openstack"))
    simulated.imagegen("build", "cluster.yaml", "--target", "openstack", "--force")
    project.run(f"{scripts}/create-server")
    simulated.power_off("c")
    simulated.imagegen("member", "replace", "cluster.yaml", "c")
    project.run(f"{scripts}/release-server && {scripts}/create-server")
    old, new = project.read_cloud()["server"].values()
    assert (old["status"], new["status"]) == ("SHUTOFF", "ACTIVE")


def test_one_of_several_ports_is_not_chosen(project):
    project.run("openstack port create a-0 && openstack port create a-0")
    assert project.refuse(CREATE) == []


@pytest.mark.parametrize("script", [CREATE, RELEASE])
@pytest.mark.parametrize("launched", ["None", "2027-01-01"])
def test_deletion_is_suggested_only_for_a_server_that_has_never_booted(project, script, launched):
    project.run(CREATE)
    cloud = project.read_cloud()
    cloud["server"]["server3"] |= {"status": "ERROR", "OS-SRV-USG:launched_at": launched}
    project.write_cloud(cloud)
    has_booted = launched != "None"
    error = project.run(script, 0 if script == RELEASE and has_booted else 1)
    assert ("server delete" in error) != has_booted


def test_the_server_of_this_seed_is_not_released(project):
    project.run(CREATE)
    before = project.read_cloud()
    assert not any("release-server" in command for command in project.refuse(CREATE))
    project.run(RELEASE)
    assert project.read_cloud() == before
    project.refuse(RELEASE, FAILING="server show")


@pytest.mark.slow
@pytest.mark.parametrize(("option", "status"), [("", "SHUTOFF"), ("--server-group c", "SHELVED")])
def test_an_interrupted_release_continues_and_keeps_the_old_server(project, option, status):
    project.run(f"{CREATE} {option}")
    project.build(more=", generation: 2")
    _, release = project.refuse(CREATE)
    project.run(release, 1, FAILING="server set")
    project.run(f"{release} && {release} && {CREATE}")
    cloud = project.read_cloud()
    old, new = cloud["server"].values()
    assert (old["name"], old["status"], new["name"]) == ("a-old-server3", status, "a")
    assert list(cloud["port"]) == ["port1"]


@pytest.mark.parametrize(
    ("device", "is_doubtful"), [("/dev/disk/by-id/virtio-etcd-data", True), ("/dev/vdb", False)]
)
def test_a_data_disk_by_id_is_a_doubt(tmp_path, device, is_doubtful):
    (tmp_path / "c.yaml").write_text(
        spec_of("c") + f"targets: [openstack]\ndata_disk: {{device: {device}}}\n"
    )
    check = Run("check", "--strict", "c.yaml", cwd=tmp_path)
    assert (check.status, "/dev/vdb" in check.err) == (0, is_doubtful), check.err
    build = Run("build", "c.yaml", cwd=tmp_path)
    assert bool(re.search("warning: .*data_disk.device", build.err)) == is_doubtful


def test_the_steps_and_the_script_name_the_specs_ports(tmp_path):
    (tmp_path / "c.yaml").write_text(
        "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\nssh: {port: 2222}\n"
        "install: {extra_packages: [prometheus-node-exporter]}\n"
    )
    steps = Run("build", "c.yaml", "--target", "openstack", cwd=tmp_path).out
    for text in (" ".join(steps.split()), (tmp_path / CREATE).read_text()):
        assert "ports 2222, 2379, 2380 and 9100" in text
