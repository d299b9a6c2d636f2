"""Give the variables and functions of a Python program names of one or two letters.

This saves about 700 bytes of a compressed seed. Without them, seeds that are one document on EC2
and Linode would no longer fit. Methods and parameters keep their names.
"""

from __future__ import annotations

import ast
import re
import symtable
from collections.abc import Container, Iterator, Mapping
from itertools import product
from string import ascii_letters, ascii_lowercase, ascii_uppercase

_DEFINED_NAME = re.compile(r"(?m)(?:(?<=^def )|(?<=^class ))\w+")


def shorten_global_names(source: str) -> str:
    """Return a whole program in which the functions, classes and constants are renamed."""
    tree = ast.parse(source)
    defined = [node for node in tree.body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    uses, fixed = _list_uses(tree), set(_list_other_forms(tree, ignored=defined))
    constants = [use.id for use in uses if use.id.isupper() and not use.col_offset]
    names = [name for name in (*constants, *(node.name for node in defined)) if name not in fixed]
    pairs = map("".join, product(ascii_uppercase, ascii_lowercase))
    unused = (pair for pair in pairs if not re.search(rf"\b{pair}\b", source))
    new_names = dict(zip(names, unused, strict=False))
    lines = source.encode().splitlines(keepends=True)
    _rename_uses(lines, uses, new_names)
    renamed = b"".join(lines).decode()
    return _DEFINED_NAME.sub(lambda old: new_names.get(old[0], old[0]), renamed)


def shorten_local_names(source: str) -> str:
    """Return a module in which the local variables are renamed."""
    lines = source.encode().splitlines(keepends=True)
    for function in _list_functions(ast.parse(source)):
        _rename_uses(lines, _list_uses(function), _choose_names(function))
    return b"".join(lines).decode()


def _rename_uses(lines: list[bytes], uses: list[ast.Name], new_names: Mapping[str, str]) -> None:
    """Change the lines in place. They are bytes, because ast counts columns in bytes."""
    for use in reversed(uses):
        if use.id in new_names:
            line, name = lines[use.lineno - 1], new_names[use.id].encode()
            lines[use.lineno - 1] = line[: use.col_offset] + name + line[use.end_col_offset :]


def _list_functions(parent: ast.Module | ast.ClassDef) -> Iterator[ast.FunctionDef]:
    """Yield the functions and methods that are not inside another function."""
    for node in parent.body:
        if isinstance(node, ast.FunctionDef):
            yield node
        elif isinstance(node, ast.ClassDef):
            yield from _list_functions(node)


def _list_uses(parent: ast.AST) -> list[ast.Name]:
    """Return each place where a variable is read or written, in the order of the source."""
    uses = (node for node in ast.walk(parent) if isinstance(node, ast.Name))
    return sorted(uses, key=lambda use: (use.lineno, use.col_offset))


def _choose_names(function: ast.FunctionDef) -> dict[str, str]:
    """Return a new name for each variable of a function that can be renamed."""
    uses, fixed = _list_uses(function), set(_list_fixed_names(function))
    assigned = dict.fromkeys(use.id for use in uses if isinstance(use.ctx, ast.Store))
    taken = fixed | {use.id for use in uses}
    letters = (letter for letter in ascii_letters if letter not in taken)
    return dict(zip((name for name in assigned if name not in fixed), letters, strict=False))


def _list_fixed_names(function: ast.FunctionDef) -> Iterator[str]:
    """Yield the names that are not local, or that also appear in another form than as a use."""
    yield from _list_globals(symtable.symtable(ast.unparse(function), function.name, "exec"))
    yield from _list_other_forms(function)


def _list_other_forms(parent: ast.AST, ignored: Container[ast.AST] = ()) -> Iterator[str]:
    """Yield the names that appear where `_rename_uses` cannot change them."""
    for node in ast.walk(parent):
        if node in ignored:
            continue
        if isinstance(node, ast.JoinedStr):  # before Python 3.12, their positions are not exact
            yield from (use.id for use in _list_uses(node))
        elif isinstance(node, ast.arg):
            yield node.arg
        elif isinstance(node, ast.Global | ast.Nonlocal):
            yield from node.names
        elif name := getattr(node, "asname", None) or getattr(node, "name", None):
            yield name


def _list_globals(scope: symtable.SymbolTable) -> Iterator[str]:
    yield from (symbol.get_name() for symbol in scope.get_symbols() if symbol.is_global())
    for child in scope.get_children():
        yield from _list_globals(child)
