"""The target `incus` fits the images of Incus's own server."""

import re

import pytest
import yaml

from imagegen.targets.target import load_target
from tests.conftest import make_cluster
from tests.output.sized_specs import build

SPEC = "cluster: demo\nmembers: [{name: a, address: 10.0.0.1}]\n"


def format_steps(more: str) -> str:
    return load_target("incus").get_instructions(make_cluster(SPEC + more).spec)


@pytest.mark.parametrize("network", ["{prefix: 24}", "{dhcp: true}"])
def test_the_nic_is_selected_by_the_mac_that_the_instance_gets(tmp_path, network):
    build(tmp_path, f"{SPEC}network: {network}", "--target", "incus")
    folder = tmp_path / "out/demo/members/a/incus"
    config = yaml.safe_load((folder / "instance.yaml").read_text())["config"]
    [nic] = yaml.safe_load(config["cloud-init.network-config"])["ethernets"].values()
    [mac] = re.findall(r"eth0,hwaddr=(\S+)", (folder / "launch").read_text())
    assert nic["match"] == {"macaddress": mac}
    assert config["volatile.eth0.hwaddr"] == mac


@pytest.mark.parametrize(
    ("distribution", "image"),
    [("ubuntu-24.04", "images:ubuntu/24.04/cloud"), ("rhel-9", "YOUR_IMAGE")],
)
def test_the_image_has_the_specs_system(distribution, image):
    steps = format_steps(f"distribution: {distribution}\ninstall: {{mode: preinstalled}}")
    assert f"IMAGE={image} " in steps


@pytest.mark.parametrize(
    "more", ["", "first_boot: plain\n", "distribution: rocky-9\ninstall: {mode: preinstalled}\n"]
)
def test_the_steps_ask_for_an_ssh_server_until_the_spec_has_one(more):
    [setting] = re.findall("add '(.*)' to the spec", format_steps(more))
    assert "openssh" not in format_steps(more + setting)
