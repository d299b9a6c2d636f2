"""The public API in imagegen/__init__.py: complete, documented and imported lazily."""

import ast
import subprocess
import sys
from datetime import datetime

import pytest

import imagegen
from tests.conftest import NOW, ROOT

#: Functions for running clusters.
FUNCTIONS = {
    "status", "renew", "revoke", "rotate_ca", "upgrade", "replace_member", "add_member",
    "remove_member", "save_snapshot", "compare",
}  # fmt: skip


#: Functions that return the plan of a change.
PLAN_FUNCTIONS = {
    "plan_renewal", "plan_revocation", "plan_rotation", "plan_upgrade", "plan_replacement",
    "plan_addition", "plan_removal",
}  # fmt: skip


def test_every_public_name_can_be_imported():
    assert set(imagegen.__all__) >= FUNCTIONS | PLAN_FUNCTIONS
    assert set(dir(imagegen)) >= set(imagegen.__all__)
    for name in imagegen.__all__:
        assert getattr(imagegen, name).__doc__ or name == "__version__", name


def test_type_checkers_see_the_same_names():
    """Compare the imports under TYPE_CHECKING with those at run time."""
    tree = ast.parse((ROOT / "imagegen/__init__.py").read_text())
    [block] = (node for node in tree.body if isinstance(node, ast.If))
    imports = {
        alias.asname or alias.name: (str(node.module).removeprefix("imagegen."), alias.name)
        for node in block.body
        if isinstance(node, ast.ImportFrom) and node.module != "typing"
        for alias in node.names
    }
    assert imports == imagegen._SOURCES
    assert {*imports, "__version__"} == set(imagegen.__all__)


def test_import_loads_no_libraries():
    program = "import imagegen, sys; dir(imagegen); print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    loaded = set(done.stdout.split())
    assert not loaded & {"cryptography", "jinja2", "yaml", "typer", "imagegen.session"}


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ({"now": datetime(2026, 12, 1)}, "datetime.now"),
        ({"output": "out"}, "pathlib.Path"),
        ({"targets": "proxmox"}, r"\('proxmox',\)"),
        ({"secrets": "splt"}, "splt"),
    ],
    ids=["time without zone", "path as text", "targets as text", "unknown value for secrets"],
)
def test_wrong_arguments_are_explained(wrong, words):
    with pytest.raises((TypeError, ValueError), match=words):
        imagegen.Options(**{"now": NOW, **wrong})


def test_unknown_name_raises_attribute_error():
    assert not hasattr(imagegen, "no_such_function")
