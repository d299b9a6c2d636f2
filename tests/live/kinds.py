"""Find the kinds of findings that `status` can report."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from imagegen.live import old_store
from imagegen.live.findings import runs
from imagegen.pki.model import Role
from tests.conftest import ROOT

#: Functions whose first argument is the kind of a finding.
CONSTRUCTORS = {"error", "warning", "note", "create"}
#: Problems of other commands than `status`, which may also have a kind.
OTHER_PROBLEMS = {"Problem", "ImagegenError"}
#: The values of expressions in kinds that are f-strings.
VALUES = {"self.role": (Role.SERVER, Role.PEER), "alarm.lower()": ("corrupt", "nospace")}


def expand_kinds(node: ast.expr) -> Iterator[str]:
    """Return the kind in a string, or all possible kinds of an f-string."""
    if isinstance(node, ast.Constant):
        yield str(node.value)
    elif isinstance(node, ast.JoinedStr):
        text = ast.unparse(node)[2:-1]
        [(expression, values)] = [item for item in VALUES.items() if item[0] in text]
        for value in values:
            yield text.replace(f"{{{expression}}}", value)


def find_kinds_in_code() -> set[str]:
    kinds = {runs.KIND, old_store.KIND, old_store.ABANDONED}
    for path in (ROOT / "imagegen/live").rglob("*.py"):
        if path.parent.name == "access":  # errors of SSH are not findings about the cluster
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) not in OTHER_PROBLEMS:
                arguments = [k.value for k in node.keywords if k.arg == "kind"]
                if getattr(node.func, "id", "") in CONSTRUCTORS:
                    arguments += node.args[:1]
                for argument in arguments:
                    kinds |= set(expand_kinds(argument))
            elif isinstance(node, ast.FunctionDef) and node.name == "kind":
                [returned] = [n for n in ast.walk(node) if isinstance(n, ast.Return)]
                assert returned.value
                kinds |= set(expand_kinds(returned.value))
    return kinds


def find_warning_kinds() -> set[str]:
    """Return the kinds that are created as warnings, or with a severity that varies.

    This misses the findings that are converted from other problems.
    """
    kinds = {runs.KIND}
    for path in (ROOT / "imagegen/live").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in ("warning", "create"):
                kinds |= set(expand_kinds(node.args[0]))
    return kinds
