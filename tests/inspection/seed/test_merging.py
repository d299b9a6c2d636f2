"""`inspect` names the keys that are lost when another part is merged with imagegen's user-data."""

from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText

import pytest
import yaml

from imagegen.base.problems import Problem
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from tests.documents.rendered import built
from tests.helpers.cloud_init import VERSIONS, merged
from tests.inspection.seed.seeds import SECRET, inspect

RUNCMD = "#cloud-config\nruncmd: [date]\n"
APPEND = "list(append)+dict(no_replace,recurse_list)+str()"


def render(example: str = "smallest") -> str:
    cluster, pki = built(example)
    return render_node(cluster, cluster.members[0], pki, Templates()).user_data


def combine(*parts: str, rules: str = "") -> bytes:
    """Return the parts with the headers that Terraform's cloudinit_config gives them."""
    message = MIMEMultipart()
    for text in parts:
        part = MIMEText(text, "cloud-config")
        if rules:
            part["X-Merge-Type"] = rules
        message.attach(part)
    return message.as_bytes()


def find_losses(user_data: bytes) -> list[Problem]:
    return [problem for problem in inspect(user_data).problems if "earlier part" in problem.what]


@pytest.mark.parametrize(
    ("example", "own", "consequence"),
    [
        ("smallest", "runcmd: [date]", "first-boot setup will not run"),
        ("smallest", "runcmd: []", "etcd will not start"),
        ("smallest", "write_files: [{path: /etc/a}]", "certificates will not be written"),
        ("smallest", "bootcmd: [date]", "power cut"),
        ("icc-etcd-plain", "packages: [vim]", "packages will not be installed"),
        ("smallest", "manage_etc_hosts: true", "value from the spec will not be applied"),
    ],
)
def test_a_second_part_replaces_a_key(example, own, consequence):
    [problem] = find_losses(combine(render(example), f"#cloud-config\n{own}\n"))
    assert problem.what.startswith(f"{own.partition(':')[0]} replaces imagegen's value")
    assert consequence in problem.what
    assert "extra_user_data" in problem.hint
    assert problem.where.startswith("seed.iso/user-data[2]:2:")


@pytest.mark.programs
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("is_own_first", [False, True])
@pytest.mark.parametrize(
    "rules", ["", APPEND, "dict(no_replace)+list()", "dict(recurse_list)+list(replace)"]
)
def test_the_warning_agrees_with_cloud_init(rules, is_own_first, version):
    """Some merge rules keep the earlier list, or replace its first entries."""
    parts = (RUNCMD, render()) if is_own_first else (render(), RUNCMD)
    user_data = combine(*parts, rules=rules)
    commands = merged(version, user_data)["runcmd"]
    is_lost = any(command not in commands for command in yaml.safe_load(render())["runcmd"])
    assert any("first-boot" in problem.what for problem in find_losses(user_data)) == is_lost


def test_the_operators_part_comes_first():
    user_data = combine(RUNCMD, render(), rules="dict(replace)+list()")
    [problem] = (problem for problem in find_losses(user_data) if "runcmd" in problem.what)
    assert "extra_user_data" in problem.hint


def test_other_keys_are_not_reported():
    assert not find_losses(combine(render(), "#cloud-config\ntimezone: UTC\n"))


def test_parts_that_are_not_from_imagegen():
    [problem] = find_losses(combine(RUNCMD, "#cloud-config\nruncmd: [id]\n"))
    assert problem.what.startswith("runcmd overwrites the value")
    assert "extra_user_data" not in problem.hint


def test_an_unknown_key_is_not_quoted():
    [problem] = find_losses(combine(*(f"#cloud-config\n{SECRET}: {n}\n" for n in (1, 2))))
    assert SECRET not in problem.what
