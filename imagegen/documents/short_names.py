"""Give the local variables of Python functions names of one letter.

This saves about 400 bytes of a compressed seed, for which EC2 and Linode have very little room.
Functions, parameters and all other names stay, so that a traceback still leads to the source.
"""

from __future__ import annotations

import ast
import symtable
from collections.abc import Iterator
from string import ascii_letters


def shorten_local_names(source: str) -> str:
    """Return a module in which the local variables are renamed."""
    lines = source.encode().splitlines(keepends=True)  # ast counts bytes
    for function in _list_functions(ast.parse(source)):
        new_names = _choose_names(function)
        uses = [node for node in _list_uses(function) if node.id in new_names]
        for use in reversed(uses):
            line, name = lines[use.lineno - 1], new_names[use.id].encode()
            lines[use.lineno - 1] = line[: use.col_offset] + name + line[use.end_col_offset :]
    return b"".join(lines).decode()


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
    for node in ast.walk(function):
        if isinstance(node, ast.JoinedStr):  # before Python 3.12, their positions are not exact
            yield from (use.id for use in _list_uses(node))
        elif isinstance(node, ast.arg):
            yield node.arg
        elif isinstance(node, ast.Nonlocal):
            yield from node.names
        elif name := getattr(node, "asname", None) or getattr(node, "name", None):
            yield name


def _list_globals(scope: symtable.SymbolTable) -> Iterator[str]:
    yield from (symbol.get_name() for symbol in scope.get_symbols() if symbol.is_global())
    for child in scope.get_children():
        yield from _list_globals(child)
