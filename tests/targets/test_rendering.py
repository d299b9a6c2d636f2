"""Names stay text in the targets' files."""

import re
import shlex
import subprocess

import pytest
import yaml

from imagegen.cluster.hardware import MachineSize
from imagegen.documents.yaml_layout import format_yaml_block
from imagegen.targets.rendering import render_script
from tests.conftest import ROOT, require_program

SCRIPTS = ROOT / "imagegen/targets/scripts"
NAME = """it's a "name" $(touch ran) {{ 1 }}"""
TEXTS = ("name", "cluster", "prefix", "serial", "root", "data", "seed", "keys", "data_device")
FLAGS = ("split", "prefers_ovf", "has_keys_disk", "embeds_keys", "through_s3")
VALUES = {
    **dict.fromkeys((*TEXTS, "instance_id", "network_by_mac"), NAME),
    **dict.fromkeys(("private", "unused_keys", "release", "keys_tag"), NAME),
    **dict.fromkeys(FLAGS, True),
    "size": MachineSize(),
    "disk_gib": 20,
    "ports": "22 and 2379",
    "image": "debian",
    "keys_label": "keys-1",
    "macs": [NAME],
    "replaced_ids": [NAME],
    "segments": [NAME],
    "nics": {"eth0": NAME},
    "subnets": {"SUBNET_ID": "", "SUBNET_ID_1": ""},
    "networks": {"NETWORK": [NAME]},
}


def list_scripts() -> list[str]:
    """Return the templates of whole scripts. The others are tested as parts of these."""
    texts = {str(path.relative_to(SCRIPTS)): path.read_text() for path in SCRIPTS.glob("*/*")}
    parts = re.findall(r'{% include "(.*)" %}', "".join(texts.values()))
    return sorted(texts.keys() - parts)


@pytest.mark.programs
@pytest.mark.parametrize("path", list_scripts())
def test_a_name_with_quotes_and_blanks_is_quoted_in_every_command(path):
    script = render_script(path, **VALUES).decode()
    code = re.sub(r"(?m)^#.*", "", script)
    assert shlex.quote(NAME) in code
    assert NAME not in code
    # SC2016 notes the $ in single quotes.
    shellcheck = (require_program("shellcheck"), "--exclude=SC2016", "-")
    subprocess.run(shellcheck, input=script, text=True, check=True)


@pytest.mark.parametrize("word", ["n", "Y", "1e3", "1e-3", "08", "0o17", "0X1f", "1.5e3", "no"])
def test_words_that_kubectl_would_misread_are_quoted(word):
    assert format_yaml_block({"name": word}) == f"name: '{word}'"


def test_other_values_are_not_quoted():
    text = "- 1\n- 1.5\n- true\n- 10.0.0.1\n- e3\n- n1"
    assert format_yaml_block(yaml.safe_load(text)) == text
