"""The target `incus` fits the images of Incus's own server."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from imagegen.targets.target import load_target
from tests.builder.sized_specs import build
from tests.conftest import make_cluster

SPEC = "cluster: demo\nmembers: [{name: a, address: 10.0.0.1}]\n"
CLIENT = r"""#!/bin/sh
{ printf '%s\0' "$@"; printf '\f'; } >>"$(dirname "$0")/calls"
case "$1 $2" in info*) exit 1 ;; "config get") echo "$MAC" ;; esac
"""


def format_steps(more: str) -> str:
    return load_target("incus").get_instructions(make_cluster(SPEC + more).spec)


def launch(folder: Path, network: str, server_mac: str) -> list[list[str]]:
    """Run the script with a client that reports this MAC for eth0. Return the client's calls."""
    build(folder, f"{SPEC}network: {network}", "--target", "incus")
    client = folder / "client"
    client.write_text(CLIENT)
    client.chmod(0o755)
    variables = {"CLIENT": str(client), "IMAGE": "image", "MAC": server_mac}
    script = folder / "out/demo/members/a/incus/launch"
    subprocess.run(("bash", script), env=os.environ | variables, check=True)
    return [call.split("\0")[:-1] for call in (folder / "calls").read_text().split("\f")[:-1]]


@pytest.mark.parametrize("network", ["{prefix: 24}", "{dhcp: true}"])
def test_the_nic_is_selected_by_the_mac_that_the_server_has_chosen(tmp_path, network):
    mac = "52:54:00:12:34:56"  # without quotes, YAML reads this as a number
    *_, (*command, setting), start = launch(tmp_path, network, mac)
    assert (command, start) == (["config", "set", "a"], ["start", "a"])
    config = yaml.safe_load(setting.removeprefix("cloud-init.network-config="))
    assert config["ethernets"]["eth0"]["match"] == {"macaddress": mac}


def test_a_profile_may_have_its_own_device_name_or_mac(tmp_path):
    calls = launch(tmp_path, "{prefix: 24}", server_mac="")
    assert not [word for call in calls for word in call if "hwaddr=" in word or word == "set"]
    assert calls[-1] == ["start", "a"]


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
