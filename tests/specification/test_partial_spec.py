"""Test that a draft contains exactly the valid parts of a spec."""

import copy
import dataclasses
import json
import typing
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Union, get_args, get_origin

import pytest
import yaml

from imagegen.specification.document_reader import compose_yaml
from imagegen.specification.model import EtcdSpec, MemberSpec, Spec
from imagegen.specification.partial_spec import PartialSpec
from imagegen.specification.schema import Section, SpecReader
from tests.conftest import EXAMPLES
from tests.specification.specs import PLAIN

get_type_hints = cache(typing.get_type_hints)


def read_partial_spec(text: str) -> PartialSpec:
    """Return the valid parts of a spec."""
    reader = SpecReader("c.yaml")
    reader.read(Section(Spec), compose_yaml(text, "c.yaml"), ())
    return reader.partial_spec


def matches_type(value: object, hint: Any) -> bool:
    """Return whether a value has the declared type of its field."""
    if isinstance(hint, typing.TypeAliasType):
        return matches_type(value, hint.__value__)
    origin, arguments = get_origin(hint), get_args(hint)
    if hint is Any:
        return True
    if origin is Union:
        return any(matches_type(value, argument) for argument in arguments)
    if origin is tuple:
        return isinstance(value, tuple) and all(matches_type(item, arguments[0]) for item in value)
    if origin is Mapping:
        return isinstance(value, Mapping) and all(
            matches_type(key, arguments[0]) and matches_type(item, arguments[1])
            for key, item in value.items()
        )
    if not isinstance(value, hint) or isinstance(value, bool) > (hint is bool):
        return False
    return not dataclasses.is_dataclass(hint) or all(
        matches_type(getattr(value, name), field) for name, field in get_type_hints(hint).items()
    )


def generate_invalid(value: Any) -> Iterator[Any]:
    """Yield copies of a value in which one part is replaced with an unsuitable value."""
    yield from (None, [], "?")
    keys = (
        value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    )
    for key in keys:
        for part in generate_invalid(value[key]):
            changed = copy.copy(value)
            changed[key] = part
            yield changed


@pytest.mark.slow
@pytest.mark.parametrize("name", ["hardened", "own-certificates", "release"])
def test_sections_in_a_draft_have_fields_of_the_declared_types(name):
    for text in map(
        json.dumps, generate_invalid(yaml.safe_load((EXAMPLES / f"{name}.yaml").read_text()))
    ):
        # Include settings that were left out and have their default.
        groups = read_partial_spec(text)._values.values()
        for path, value in (item for values in groups for item in values.items()):
            assert not dataclasses.is_dataclass(value) or matches_type(value, type(value)), (
                path,
                text,
            )


def test_draft_does_not_contain_invalid_values_or_their_sections():
    spec = read_partial_spec(
        PLAIN.replace("name: b", "name: B") + "etcd: {client_port: x, peer_port: 7}\n"
    )
    assert [path for path, _ in spec.iterate(MemberSpec, "members", int)] == [
        ("members", 0),
        ("members", 2),
    ]
    assert [name for _, name in spec.iterate(str, "members", int, "name")] == ["a", "d"]
    assert spec.count("members", int) == 3
    assert spec.get(EtcdSpec, "etcd") is None
    assert spec.get(int, "etcd", "peer_port") == 7
    assert not spec.has_value("etcd", "client_port")
    assert spec.get(Spec) is None


def test_settings_that_were_left_out_have_their_default():
    spec = read_partial_spec(PLAIN)
    assert spec.get(EtcdSpec, "etcd") == EtcdSpec()
    assert spec.has_value("distribution")
    assert spec.get(str, "distribution") is None
    assert spec.get(Spec) is not None
