"""Test imagegen.documents.short_names: other names for local variables, and the same program."""

from __future__ import annotations

import dis
import re
from collections.abc import Iterator
from types import CodeType

import pytest

from imagegen.documents.program import FIRST_BOOT, list_modules, read_module
from imagegen.documents.short_names import shorten_local_names


def list_instructions(code: CodeType) -> Iterator[tuple[str, object]]:
    """Yield the instructions, with each local variable as the number of its first use."""
    numbers: dict[object, int] = {}
    for step in dis.get_instructions(code):
        if isinstance(step.argval, CodeType):
            yield from list_instructions(step.argval)
        elif step.opname in ("MAKE_CELL", "LOAD_CLOSURE"):  # these are sorted by name
            yield step.opname, None
        elif step.opcode in (*dis.haslocal, *dis.hasfree):
            yield step.opname, numbers.setdefault(step.argval, len(numbers))
        else:
            yield step.opname, step.argval


def test_the_first_boot_program_has_the_same_instructions():
    modules = "".join(map(read_module, list_modules(FIRST_BOOT)))
    # Python compiles a method call differently if the variable has the name of an import.
    source = re.sub(r"(?m)^(from|import) .*\n", "", modules)
    short = shorten_local_names(source)
    assert len(short) < len(source)
    before, after = (list(list_instructions(compile(text, "", "exec"))) for text in (source, short))
    assert after == before


def test_only_local_variables_get_other_names():
    source = 'def f(path):\n\ttext="ä";size=len(text);path=g(size=size)\n\treturn a(path.size)\n'
    short = 'def f(path):\n\tb="ä";c=len(b);path=g(size=c)\n\treturn a(path.size)\n'
    assert shorten_local_names(source) == short


@pytest.mark.parametrize(
    "body",
    [
        'name=1;return f"{name}"',
        "global name;name=1",
        "return name,[1 for name in()]",
        "name=1;return lambda name:name",
        "import os as name;name=1",
        "name=1\n\ttry:pass\n\texcept OSError as name:pass",
    ],
)
def test_a_name_with_another_meaning_stays(body):
    source = f"def f():\n\t{body}\n"
    assert shorten_local_names(source) == source
