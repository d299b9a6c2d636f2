"""Test the spec that `imagegen init` writes."""

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.specification.read import parse_spec
from imagegen.specification.starter import build_starter_spec


@pytest.mark.parametrize("members", [1, 3, 5])
@pytest.mark.parametrize("first", ["10.240.0.11", "2001:db8::11"])
def test_starter_spec_is_valid(members, first):
    text = build_starter_spec(cluster="mine", members=members, first_address=first)
    spec, warnings = parse_spec(text, source="cluster.yaml")
    assert len(spec.members) == members
    assert str(spec.members[0].address) == first
    assert spec.network
    assert spec.network.dns == (spec.network.gateway,)
    assert len(warnings) == (members == 1)


@pytest.mark.parametrize(
    ("cluster", "members", "first"),
    [("x", 5, "nonsense"), ("x", 5, "10.0.0.253"), ("x", 3, "10.0.0.1"), ("X Y", 3, "10.0.0.11"),
     ("x", 3, "255.255.255.254")],
)  # fmt: skip
def test_invalid_arguments_are_an_error(cluster, members, first):
    with pytest.raises(ImagegenError):
        build_starter_spec(cluster=cluster, members=members, first_address=first)


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ({"members": 0}, "3 or 5"),
        ({"members": 10**12}, "3 or 5"),
        ({"members": 100, "prefix": 26, "first_address": "10.0.0.2"}, "--prefix"),
        ({"members": 3, "first_address": "255.255.255.254"}, "such as 10.240.0.11"),
        # In the networks of 28 and 29, a member would have the last address.
        ({"members": 5, "prefix": 30}, "--prefix"),
        ({"members": 5, "prefix": 30, "gateway": "10.0.0.62"}, "--prefix"),
        ({"members": 5, "prefix": 30, "gateway": "::1"}, "--gateway"),
        # The default gateway depends on the size of the network.
        ({"members": 3, "prefix": 30, "first_address": "10.0.0.5"}, "--prefix"),
        (
            {"members": 3, "prefix": 30, "first_address": "10.0.0.1", "gateway": "10.0.0.9"},
            "--prefix",
        ),
        ({"members": 3, "prefix": 30, "first_address": "10.0.0.1"}, "another --first-address"),
        ({"members": 3, "first_address": "10.0.0.254"}, "from 10.0.0.2 to 10.0.0.252"),
        ({"members": 3, "first_address": "10.0.0.1"}, "10.0.0.2 or higher"),
    ],
)
def test_hint_suggests_valid_arguments(arguments, hint):
    with pytest.raises(ImagegenError) as caught:
        build_starter_spec(**{"cluster": "x", "first_address": "10.0.0.11"} | arguments)
    assert hint in caught.value.problems[0].hint


@pytest.mark.parametrize("cluster", ["mine", "123", "2026-12", "on"])
def test_arguments_that_look_like_other_yaml_types_are_quoted(cluster):
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA== work: laptop #2"
    text = build_starter_spec(cluster=cluster, members=3, first_address="fd00::2", ssh_keys=[key])
    spec, _ = parse_spec(text, source="cluster.yaml")
    assert (spec.cluster, spec.members[0].name) == (cluster, f"{cluster}-1")
    assert spec.ssh_authorized_keys == (key,)
