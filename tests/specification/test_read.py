"""Test that a spec is read, or that all of its problems are reported."""

import jsonschema
import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from imagegen.base.problems import ImagegenError
from imagegen.specification.model import Spec
from imagegen.specification.read import parse_spec
from imagegen.specification.reference import spec_schema
from tests.conftest import EXAMPLES
from tests.helpers.examples import read_example
from tests.specification.specs import PLAIN, find_problems, list_settings_with


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "path", sorted((*EXAMPLES.glob("*.yaml"), *EXAMPLES.glob("*/cluster.yaml"))), ids=str
)
def test_examples_are_valid(path):
    text = read_example(path)
    _, warnings = parse_spec(text, source=str(path))
    assert not warnings
    jsonschema.validate(yaml.safe_load(text), spec_schema())


def test_private_key_instead_of_a_spec_is_not_shown():
    pem = "-----BEGIN {0}-----\nMC4CAQAwBQYDK2VwBCIEIAbcdef\n-----END {0}-----\n"
    [problem] = find_problems(pem.format("PRIVATE KEY"))
    assert "certificate or key" in problem
    assert "MC4C" not in problem


def test_cluster_and_members_are_the_only_required_settings():
    spec, warnings = parse_spec(PLAIN, source="c.yaml")
    assert [str(member.address) for member in spec.members] == ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
    assert spec.pki.layout == "separate"
    assert not warnings


def test_all_problems_are_reported_in_the_order_of_the_file():
    problems = find_problems(
        """\
cluster: Bad_Name
clutser: x
members:
  - {name: a, address: 10.0.0.11, mac: 52:54:00:12:34:56}
  - {name: a, address: 10.0.0.11, mac: "52:54:00:00:00:01"}
  - {name: no, address: 10.0.0.999, mac: "52:54:00:00:00:01"}
network: {prefix: 24, gateway: 10.1.0.1, dns: [10.1.0.1]}
"""
    )
    assert [problem.split(": ")[1] for problem in problems] == [
        "c.yaml:1:10",
        "c.yaml:2:1",
        "c.yaml:4:40",
        "c.yaml:5:12",
        "c.yaml:5:24",
        "c.yaml:6:12",
        "c.yaml:6:25",
        "c.yaml:6:42",
        "c.yaml:7:32",
    ]
    assert all("\nhint: " in problem for problem in problems)


def test_invalid_member_does_not_hide_a_duplicate_name():
    text = PLAIN.replace("10.0.0.1}", "nonsense}").replace("name: d", "name: b")
    assert list_settings_with("error", text) == ["members[0].address", "members[2].name"]


@pytest.mark.programs
@settings(max_examples=200, deadline=None)
@given(st.text())
def test_any_text_is_a_spec_or_an_explained_error(text):
    try:
        spec, _ = parse_spec(text, source="c.yaml")
    except ImagegenError:
        return
    assert isinstance(spec, Spec)
