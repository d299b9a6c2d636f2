"""Imports go one way: a package imports only from itself and from earlier packages."""

import ast
import re
from collections.abc import Iterator
from graphlib import TopologicalSorter
from itertools import pairwise
from pathlib import Path

import pytest

from tests.conftest import MODULE_PATHS, ROOT

#: The stages, in the order in which data goes through them.
STAGES = (
    "_version", "base", "on_member", "etcd", "media", "specification", "cluster", "pki", "store",
    "documents", "targets", "site_checks", "session", "builder", "inspection", "client", "ssh",
    "health", "rollout", "operations", "lab", "cli", "__main__",
)  # fmt: skip
PUBLIC_API = "imagegen"
CONTRIBUTING = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")


def get_module_name(path: Path) -> str:
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


SOURCES = {get_module_name(path): path for path in MODULE_PATHS}


def find_imports(source: str) -> Iterator[str]:
    """Yield every module of imagegen that this source code imports, also within functions."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if alias.name in SOURCES)
        elif isinstance(node, ast.ImportFrom) and (node.level or node.module is None):
            raise AssertionError("relative imports hide the name of the package")
        elif isinstance(node, ast.ImportFrom) and node.module in SOURCES:
            if node.module == PUBLIC_API:
                yield PUBLIC_API
                continue
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                yield name if name in SOURCES else str(node.module)


@pytest.fixture(scope="module")
def imports() -> dict[str, set[str]]:
    return {
        name: set(find_imports(path.read_text(encoding="utf-8"))) - {name}
        for name, path in SOURCES.items()
    }


#: All modules except the public API, which imports from every package.
INTERNAL = sorted(SOURCES.keys() - {PUBLIC_API})


def get_stage(module: str) -> str:
    return module.split(".")[1]


def test_modules_do_not_import_from_later_packages(imports):
    """Check also imports within functions and for types."""
    violations = [
        f"{module} imports {imported}"
        for module in INTERNAL
        for imported in sorted(imports[module] - {PUBLIC_API})
        if STAGES.index(get_stage(imported)) > STAGES.index(get_stage(module))
    ]
    assert not violations


def test_modules_do_not_import_the_public_api(imports):
    assert not [module for module in INTERNAL if PUBLIC_API in imports[module]]


def test_packages_do_not_import_their_modules(imports):
    """Check this because importing one module would otherwise load all others of its package."""
    for name, path in SOURCES.items():
        if path.name == "__init__.py" and name != PUBLIC_API:
            assert not imports[name], name


def test_there_are_no_import_cycles(imports):
    TopologicalSorter({name: imports[name] - {PUBLIC_API} for name in INTERNAL}).prepare()


def test_diagram_in_contributing_matches_the_imports(imports):
    """Expect an arrow for each import between packages that other arrows do not imply."""
    direct: dict[str, set[str]] = {}
    for module in INTERNAL:
        direct.setdefault(get_stage(module), set()).update(
            get_stage(imported) for imported in imports[module] - {PUBLIC_API}
        )
    reachable: dict[str, set[str]] = {}
    arrows = set()
    for package in STAGES[1:-1]:
        imported = direct.get(package, set()) - {package, "_version"}
        implied = set().union(*(reachable[name] for name in imported))
        arrows |= {(name, package) for name in imported - implied}
        reachable[package] = imported | implied
    diagram = re.search(r"```mermaid\n(.*?)```", CONTRIBUTING, re.DOTALL)
    assert diagram
    rows = [row.split(" --> ") for row in diagram[1].split("\n") if "-->" in row]
    assert {(a.strip(), b) for row in rows for a, b in pairwise(row)} == arrows


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from imagegen.specification.model import Spec", {"imagegen.specification.model"}),
        ("from imagegen.documents import guest", {"imagegen.documents.guest"}),
        ("import imagegen.specification.model", {"imagegen.specification.model"}),
        ("from imagegen import parse_spec", {"imagegen"}),
        (
            "def late():\n    from imagegen.specification.model import Spec",
            {"imagegen.specification.model"},
        ),
        (
            "if TYPE_CHECKING:\n    from imagegen.specification.model import Spec",
            {"imagegen.specification.model"},
        ),
        ("from pathlib import Path", set()),
    ],
)
def test_find_imports(source, expected):
    assert set(find_imports(source)) == expected


def test_no_test_imports_another_test_module():
    statement = re.compile(
        r"^(?:from [\w.]*\btest_|import [\w.]*\btest_|from \S+ import .*\btest_)", re.M
    )
    importing = [
        str(path.relative_to(ROOT))
        for path in (ROOT / "tests").rglob("*.py")
        if statement.search(path.read_text())
    ]
    assert importing == []
