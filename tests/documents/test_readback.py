"""Test imagegen.documents.readback: errors for templates without required settings."""

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.documents.readback import check_rendered, parse_hosts, parse_unit
from imagegen.documents.templates import Templates
from tests.conftest import TEMPLATES
from tests.documents.rendered import documents

BROKEN = {
    "header": ("user-data.yaml.j2", "#cloud-config\n", "# mine\n#cloud-config\n", "first line"),
    "no filter": ("user-data.yaml.j2", "{{ file.content | yaml_text(6) }}", "{{ file.content }}", "YAML"),  # noqa: E501
    "mode": ("user-data-file.yaml.j2", "{{ value | yaml_word }}", "600", "write_files"),
    "runcmd": ("user-data.yaml.j2", "{% for command in config.runcmd %}", "{% for command in [] %}", "runcmd"),  # noqa: E501
    "hostname": ("user-data.yaml.j2", "hostname: {{ config.hostname | yaml_word }}", "hostname: me", "hostname"),  # noqa: E501
    "setting": ("etcd.env.j2", "{{ name }}=", "{{ name }}_=", "ETCD_NAME"),
    "comment": ("etcd.env.j2", "{{ name }}=", "# \\\n{{ name }}=", "backslash"),
    "gate": ("etcd-dropin.conf.j2", "ConditionPathExists", "#ConditionPathExists", "ConditionPathExists"),  # noqa: E501
    "check": ("etcd-dropin.conf.j2", "ExecCondition", "ExecStartPost", "ExecCondition"),
    "meta-data": ("meta-data.yaml.j2", "instance-id:", "instance_id:", "instance-id"),
    "network": ("network-config.yaml.j2", "{{ network | yaml_block }}", "version: 2", "version"),
    "unknown": ("meta-data.yaml.j2", 'meta["instance-id"]', "meta.instance_id", "undefined"),
    "undefined": ("hosts.j2", "{{ address }}", "{{ adress }}", "undefined"),
}  # fmt: skip


@pytest.mark.parametrize("name", BROKEN)
def test_a_template_without_a_required_setting_is_an_error(name, tmp_path):
    """Report each template that would create a broken seed."""
    template, old, new, word = BROKEN[name]
    text = (TEMPLATES / template).read_text()
    assert old in text
    (tmp_path / template).write_text(text.replace(old, new))
    with pytest.raises(ImagegenError) as caught:
        documents("icc-etcd", templates=Templates(tmp_path))
    assert word in str(caught.value)
    assert "PRIVATE KEY" not in str(caught.value)


def test_errors_do_not_quote_the_document(tmp_path):
    """Do not quote values, which may be keys or passwords."""
    text = (TEMPLATES / "user-data.yaml.j2").read_text()
    changed = text.replace("hostname: {{ config.hostname | yaml_word }}", "hostname: hunter2")
    (tmp_path / "user-data.yaml.j2").write_text(changed)
    with pytest.raises(ImagegenError, match="hostname") as caught:
        documents("icc-etcd", templates=Templates(tmp_path))
    assert "hunter2" not in str(caught.value)


def test_a_template_may_add_settings(tmp_path):
    """Accept a user's additional settings and commands."""
    text = (TEMPLATES / "user-data.yaml.j2").read_text()
    (tmp_path / "user-data.yaml.j2").write_text(
        text.replace(
            "write_files:\n", "  - [touch, /mine]\ntimezone: Europe/Berlin\nwrite_files:\n"
        )
    )
    config = yaml.safe_load(documents("icc-etcd", templates=Templates(tmp_path)).user_data)
    assert config["timezone"] == "Europe/Berlin"
    assert config["runcmd"][-1] == ["touch", "/mine"]


def test_comments_are_not_settings():
    assert parse_unit("[Unit]\n# A=1\n; B=2\n\nC = [3]\n") == {"Unit/C": "[3]"}
    assert list(parse_hosts("::1 a b # c")) == ["::1 a", "::1 b"]


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("[a]", "not a YAML mapping"),
        ("a: b\nc: d: e", "line 2"),
        ("write_files: 1", "not a list"),
        ("write_files: [a]", "not a list"),
        ("write_files: [{path: a}, {path: a, content: b}]", "more than once"),
    ],
)
def test_a_result_with_another_structure_is_an_error(text, fault):
    with pytest.raises(ImagegenError, match=fault):
        check_rendered("t.j2", text, yaml.safe_load, {"write_files": [{"path": "a"}]})
