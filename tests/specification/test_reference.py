"""Test the JSON Schema and the reference of all settings."""

import json
import re

import jsonschema
import pytest
import yaml

from imagegen.specification.model import Spec
from imagegen.specification.read import parse_spec
from imagegen.specification.reference import format_spec_reference, spec_schema
from imagegen.specification.schema import ListOf, MappingOf, Section


def test_schema_is_valid_and_describes_each_setting():
    schema = spec_schema()
    jsonschema.Draft202012Validator.check_schema(schema)

    def walk(node):
        if node.get("type") == "object" and "properties" in node:
            assert node["additionalProperties"] is False
            for name, child in node["properties"].items():
                assert child["description"].strip(), name
                walk(child)
        for key in ("items", "additionalProperties"):
            if isinstance(node.get(key), dict):
                walk(node[key])

    walk(schema)
    json.dumps(schema)


PAGE = format_spec_reference()
SECTIONS = re.findall(r"^```yaml\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("example", SECTIONS, ids=lambda text: text.partition(":")[0])
def test_example_is_a_valid_part_of_a_spec(example):
    members = "members: [{name: demo-1, address: 10.240.0.11, mac: '52:54:00:f0:00:0b'}]\n"
    rest = "cluster: demo\ndistribution: debian-13\n"
    rest += "" if example.startswith("members:") else members
    parse_spec(rest + example, source="example")


def list_settings(kind):
    """Yield each setting below a type, with the type of its single values."""
    for setting in kind.settings.values():
        inner = setting["kind"]
        while isinstance(inner, ListOf | MappingOf):
            inner = inner.item if isinstance(inner, ListOf) else inner.value
        yield from list_settings(inner) if isinstance(inner, Section) else [(setting, inner)]


#: The example in each row of the tables that has one, with the row's meaning.
VALUES = re.findall(r"(?m)^\|[^|]+\|[^|]+, such as `(.+?)`[^|]*\|[^|]+\| (.+) \|[^|]*\|$", PAGE)


def test_each_setting_accepts_its_example_value():
    kinds = {setting["doc"]: kind for setting, kind in list_settings(Section(Spec))}
    assert len(VALUES) > 20
    for example, meaning in VALUES:
        assert kinds[meaning].accepts(yaml.compose(example).value), example


def test_settings_do_not_share_an_example_path_or_url():
    """A path or a URL fits one purpose: the data directory is not an example of a login shell."""
    places = [example for example, _ in VALUES if example.startswith(("/", "http"))]
    assert len(places) == len(set(places)) > 0
