"""Extend a spec as docs/running-cluster.md describes."""

import re

import yaml

from tests.docs.pages import list_blocks, list_inline_code, read_section


def extend_spec(spec: dict, example: dict) -> dict:
    """Return the spec with what it lacks of the example's settings that the page names."""
    section = read_section("running-cluster", "Extend the spec")
    keys = list_inline_code(re.search(r"what your spec lacks of (.*?)\. ", section)[1])
    applies = {
        "machines that exist": "existing" in spec.get("targets", ()),
        "first_boot: plain": spec.get("first_boot") == "plain",
    }
    for kind, left_out in re.findall(r"(?m)^\| [`\[](.*?)[`\]].*? \| (.*?) \|", section):
        if applies[kind]:
            keys = [key for key in keys if key not in list_inline_code(left_out)]
    spec = _add_missing(spec, {key: example[key] for key in keys})
    if spec.get("authentication") and "backup" in spec:
        assert "backup-storage.md#with-authentication" in section
        addition = dict(list_blocks(read_section("backup-storage", "With authentication")))["yaml"]
        spec = _add_missing(spec, yaml.safe_load(addition))
    return spec


def _add_missing(own, addition):
    if isinstance(own, dict):
        return addition | {key: _add_missing(own[key], addition.get(key, own[key])) for key in own}
    if isinstance(own, list):
        names = [_identify(item) for item in own]
        return own + [item for item in addition if _identify(item) not in names]
    return own


def _identify(item):
    return item["name"] if isinstance(item, dict) else item
