"""Test imagegen.documents.short_names: other names, and the same program."""

from __future__ import annotations

import dis
import re
from collections.abc import Iterator
from itertools import zip_longest
from types import CodeType

import pytest

from imagegen.documents.program import join_program
from imagegen.documents.short_names import shorten_global_names, shorten_local_names
from imagegen.documents.shorten import shorten


def list_instructions(code: CodeType) -> Iterator[tuple[str, object]]:
    """Yield the instructions, with each local variable as the number of its first use."""
    numbers: dict[object, int] = {}
    steps = list(dis.get_instructions(code))
    for step, following in zip_longest(steps, steps[1:]):
        if following and following.argval == "__static_attributes__":
            continue  # Python 3.13 lists the attributes of `self`, only as an optimisation
        if isinstance(step.argval, CodeType):
            yield from list_instructions(step.argval)
        elif step.opcode in (*dis.haslocal, *dis.hasfree):
            # Since Python 3.13, one instruction can have two variables.
            names = step.argval if isinstance(step.argval, tuple) else (step.argval,)
            for name in names:
                is_cell = name in (*code.co_cellvars, *code.co_freevars)
                if is_cell and "DEREF" not in step.opname:  # a closure's cells are sorted by name
                    yield step.opname, None
                else:
                    yield step.opname, numbers.setdefault(name, len(numbers))
        else:
            yield step.opname, step.argval


@pytest.mark.parametrize("entry", ["firstboot", "loader", "backup", "renewal"])
def test_a_program_has_the_same_instructions(entry):
    # Python compiles a method call differently if the variable has the name of an import.
    source = re.sub(r"(?m)^(from|import) .*\n", "", shorten(join_program(entry)))
    short = shorten_global_names(shorten_local_names(source))
    assert len(short) < len(source)
    before, after = (list(list_instructions(compile(text, "", "exec"))) for text in (source, short))
    names, classes = set(), re.findall(r"(?m)^class (\w+)", source)
    for old, new in zip(before, after, strict=True):
        if old[0] == new[0] in ("LOAD_GLOBAL", "LOAD_NAME", "STORE_NAME") or old[1] in classes:
            names.add((old[1], new[1]))
        else:
            assert new == old
    assert len(names) == len(dict(names)) == len({new for _, new in names})


def test_only_local_variables_get_other_names():
    source = 'def f(path):\n\ttext="ä";size=len(text);path=g(size=size)\n\treturn a(path.size)\n'
    short = 'def f(e):\n\tt="ä";r=len(t);e=g(size=r)\n\treturn a(e.size)\n'
    assert shorten_local_names(source) == short


def test_a_variable_has_its_new_name_in_texts_and_handlers():
    source = """def f(r):\n\ttry:pass\n\texcept E as x:return f"x {r['x']:x} {x.r!r}"\n"""
    short = """def f(e):\n\ttry:pass\n\texcept E as t:return f"x {e['x']:x} {t.r!r}"\n"""
    assert shorten_local_names(source) == short


@pytest.mark.parametrize(
    "body",
    [
        "global name;name=1",
        "return name,[1 for name in()]",
        "return(lambda name:name)(name=1)",
        "import os as name;name=1",
    ],
)
def test_a_name_with_another_meaning_stays(body):
    source = f"def f():\n\t{body}\n"
    assert shorten_local_names(source) == source
