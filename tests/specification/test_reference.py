"""Test the JSON Schema and the reference of all settings."""

from __future__ import annotations

import json
import re

import jsonschema
import pytest

from imagegen.specification.read import parse_spec
from imagegen.specification.reference import format_spec_reference, spec_schema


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


SECTIONS = re.findall(r"^```yaml\n(.*?)^```$", format_spec_reference(), re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("example", SECTIONS, ids=lambda text: text.partition(":")[0])
def test_example_is_a_valid_part_of_a_spec(example):
    members = "members: [{name: demo-1, address: 10.240.0.11, mac: '52:54:00:f0:00:0b'}]\n"
    rest = "cluster: demo\ndistribution: debian-13\n"
    rest += "" if example.startswith("members:") else members
    parse_spec(rest + example, source="example")
