"""Programs and scripts that were written for earlier versions keep working."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from imagegen import Options, build_cluster, check_path, load_spec
from imagegen.base.problems import Severity
from imagegen.specification import model
from tests.compatibility import command_line, python_api
from tests.conftest import EXAMPLES, NOW, ROOT
from tests.docs.pages import list_inline_code, read_section
from tests.helpers.command import Run
from tests.releases.files import COMPATIBILITY, list_versions, read_release

VERSIONS = [COMPATIBILITY / version for version in list_versions(since="0.2.0")]


@pytest.fixture(params=VERSIONS, ids=lambda path: path.name)
def version(request: pytest.FixtureRequest) -> Path:
    """Return the directory with the descriptions of an earlier version."""
    return Path(request.param)


def read(version: Path, name: str) -> dict[str, Any]:
    return dict(json.loads(read_release(version)[f"{name}.json"]))


@pytest.mark.sampled(1)
def test_python_api(version: Path) -> None:
    today = python_api.describe_python_api(depth=2 * python_api.DEPTH)
    assert list(python_api.find_breaks(read(version, "python"), today)) == []


def test_commands_and_options(version: Path) -> None:
    today = command_line.describe_commands()
    assert list(command_line.find_breaks(read(version, "commands"), today)) == []


@pytest.mark.sampled(1)
def test_exit_statuses_and_documents(
    version: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    def run(*arguments: str) -> tuple[int, str]:
        done = Run(*arguments, cwd=tmp_path)
        return done.status, done.out

    calls = command_line.describe_calls(run)
    assert list(command_line.find_breaks(read(version, "calls"), calls)) == []
    documents = command_line.describe_documents(run, ROOT)
    assert list(command_line.find_breaks(read(version, "documents"), documents)) == []


def test_notes_are_not_warnings(tmp_path: Path) -> None:
    """Programs since 0.1.0 test whether there are warnings. Notes are only in ``problems``."""
    spec = EXAMPLES / "smallest.yaml"
    assert check_path(spec, now=NOW) == []
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    built = build_cluster(load_spec(spec, now=NOW), options)
    assert built.warnings == ()
    assert {problem.severity for problem in built.problems} == {Severity.NOTE}


def test_the_documented_fields_of_results_exist() -> None:
    api = python_api.describe_python_api()
    rows = [
        row.split("|")[1:3]
        for row in read_section("python", "Results").splitlines()
        if row.startswith("| `")
    ]
    assert rows
    for functions, fields in rows:
        for function in list_inline_code(functions):
            names = {
                name for cls in api["names"][function]["types"] for name in api["classes"][cls]
            }
            assert {field.removesuffix("()") for field in list_inline_code(fields)} <= names


def test_a_new_public_attribute_is_documented() -> None:
    """The next release would make it a promise. An internal one needs an underscore."""
    pages = (ROOT / "docs/python.md", ROOT / "cloud_init_templates/README.md")
    code = " ".join(word for page in pages for word in list_inline_code(page.read_text()))
    settings = " ".join(list_inline_code((ROOT / "docs/spec.md").read_text()))
    released = read(VERSIONS[-1], "python")["classes"]
    undocumented = [
        f"{cls}.{name}"
        for cls, attributes in python_api.describe_python_api()["classes"].items()
        for name in attributes.keys() - released.get(cls, attributes).keys()
        if name
        not in re.findall(r"\w+", f"{code} {settings}" if cls.startswith(model.__name__) else code)
    ]
    assert undocumented == []
