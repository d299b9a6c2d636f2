"""Scripts and programs that follow the manual work: its exit statuses and its result fields."""

from __future__ import annotations

import typing
from collections.abc import Iterator

import pytest

import imagegen
from tests.conftest import EXAMPLES, NOW
from tests.docs.pages import list_inline_code, read_section
from tests.helpers.command import Run

SPEC = "cluster: a\nmembers: [{name: a-1, address: 192.0.2.1}]\npki: {algorithm: ed25519}\n"
FILES = {
    "cluster.yaml": SPEC,
    "changed.yaml": f"{SPEC}hosts: [{{address: 192.0.2.9, names: [b]}}]\n",
    "invalid.yaml": "cluster: a\n",
    "damaged/meta-data": "instance-id: a\n",
    "damaged/user-data": "#cloud-config\nusers: [",
}
#: Calls that need no running cluster, in this order, with their exit statuses.
CALLS = {
    "check cluster.yaml": 0,
    "check invalid.yaml": 1,
    "check damaged": 1,
    "build": 2,
    "build invalid.yaml": 1,
    "build cluster.yaml --existing-store": 1,
    "build cluster.yaml --dry-run": 0,
    "build cluster.yaml --target unknown": 2,
    "build cluster.yaml --for kubeadm": 0,
    "build changed.yaml": 1,
    "check cluster.yaml out": 0,
    "diff cluster.yaml --exit-code": 0,
    "diff changed.yaml": 0,
    "diff changed.yaml --exit-code": 2,
    "inspect out/a/members/a-1/seed.iso": 0,
    "inspect damaged": 1,
    "inspect missing": 1,
    "render cluster.yaml --member a-1": 0,
    "render cluster.yaml --member b": 1,
    "store history cluster.yaml": 0,
    "store history invalid.yaml": 1,
    "unknown": 2,
}
RESULTS = [
    (function, list_inline_code(row.split("|")[2]))
    for row in read_section("python", "Results").splitlines()
    if row.startswith("| `")
    for function in list_inline_code(row.split("|")[1])
]


def test_exit_statuses(tmp_path):
    (tmp_path / "damaged").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    assert {call: Run(*call.split(), cwd=tmp_path).status for call in CALLS} == CALLS


def list_attributes(annotation: object) -> Iterator[str]:
    """Yield the attributes of each class in an annotation, also within containers and unions."""
    for argument in typing.get_args(annotation):
        yield from list_attributes(argument)
    yield from (*dir(annotation), *getattr(annotation, "__dataclass_fields__", ()))


@pytest.mark.parametrize(("function", "fields"), RESULTS)
def test_the_documented_fields_of_results_exist(function, fields):
    result = typing.get_type_hints(getattr(imagegen, function))["return"]
    assert {field.removesuffix("()") for field in fields} <= set(list_attributes(result))


def test_notes_are_not_warnings(tmp_path):
    spec = EXAMPLES / "smallest.yaml"
    assert imagegen.check_path(spec, now=NOW) == []
    options = imagegen.Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    built = imagegen.build_cluster(imagegen.load_spec(spec, now=NOW), options)
    assert built.warnings == ()
    assert {problem.severity for problem in built.problems} == {"note"}
