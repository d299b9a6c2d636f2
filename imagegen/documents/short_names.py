"""Give the variables and functions of a Python program names of one or two letters.

This saves about 1,300 bytes of a compressed seed. Without them, seeds that are one document on EC2
and Linode would no longer fit. Methods keep their names, and so do parameters that a call names.
A test compares the instructions of each program before and after.
"""

from __future__ import annotations

import ast
import re
import symtable
from collections.abc import Container, Iterator, Mapping
from itertools import product
from keyword import kwlist

#: The most frequent letters come first, because gzip has the shortest codes for them.
_LETTERS = "etarnsoildcpfumhgbywvkxjqzETARNSOILDCPFUMHGBYWVKXJQZ"
_DEFINED_NAME = re.compile(r"(?m)(?:(?<=^def )|(?<=^class ))\w+")
#: A field of an f-string, and the texts and variables in it.
_FIELD = re.compile(rb"\{[^{}]*\}")
_WORD_IN_FIELD = re.compile(rb"'[^']*'|(?<![\w.!:])\w+")


def shorten_global_names(source: str) -> str:
    """Return a whole program in which the functions, classes and constants are renamed."""
    tree = ast.parse(source)
    defined = [node for node in tree.body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    uses, fixed = _list_uses(tree), set(_list_other_forms(tree, ignored=defined))
    fixed.update(node.arg for node in ast.walk(tree) if isinstance(node, ast.arg))
    constants = [use.id for use in uses if use.id.isupper() and not use.col_offset]
    names = [name for name in (*constants, *(node.name for node in defined)) if name not in fixed]
    pairs = map("".join, product(_LETTERS, _LETTERS[:12]))
    words = {*re.findall(r"\w+", source), *kwlist}
    unused = (pair for pair in pairs if pair not in words)
    new_names = dict(zip(names, unused, strict=False))
    lines = source.encode().splitlines(keepends=True)
    _rename(lines, tree, new_names)
    renamed = b"".join(lines).decode()
    return _DEFINED_NAME.sub(lambda old: new_names.get(old[0], old[0]), renamed)


def shorten_local_names(source: str) -> str:
    """Return a whole program in which the local variables and the parameters are renamed."""
    tree, lines = ast.parse(source), source.encode().splitlines(keepends=True)
    keywords = {node.arg for node in ast.walk(tree) if isinstance(node, ast.keyword)}
    for function in _list_functions(tree):
        _rename(lines, function, _choose_names(function, keywords))
    return b"".join(lines).decode()


def _rename(lines: list[bytes], parent: ast.AST, new_names: Mapping[str, str]) -> None:
    """Change the lines in place. They are bytes, because ast counts columns in bytes."""
    for row, start, end in sorted(_locate_variables(parent, lines), reverse=True):
        line = lines[row]
        if name := new_names.get(line[start:end].decode()):
            lines[row] = line[:start] + name.encode() + line[end:]


def _locate_variables(node: ast.AST, lines: list[bytes]) -> Iterator[tuple[int, int, int]]:
    """Yield the row, the start and the end of each place where a variable is named."""
    if isinstance(node, ast.JoinedStr):  # before Python 3.12, positions inside it are not exact
        row = node.lineno - 1
        for field in _FIELD.finditer(lines[row], node.col_offset, node.end_col_offset or 0):
            for word in _WORD_IN_FIELD.finditer(lines[row], *field.span()):
                yield row, word.start(), word.end()
        return
    if isinstance(node, ast.Name | ast.arg):
        yield node.lineno - 1, node.col_offset, node.end_col_offset or 0
    elif isinstance(node, ast.ExceptHandler) and node.name:
        start = lines[node.lineno - 1].index(f" {node.name}:".encode()) + 1
        yield node.lineno - 1, start, start + len(node.name)
    for child in ast.iter_child_nodes(node):
        yield from _locate_variables(child, lines)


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


def _choose_names(function: ast.FunctionDef, keywords: Container[str | None]) -> dict[str, str]:
    """Return a new name for each variable of a function that can be renamed."""
    nodes = list(ast.walk(function))
    parameters = [node.arg for node in nodes if isinstance(node, ast.arg)]
    assigned = [use.id for use in _list_uses(function) if isinstance(use.ctx, ast.Store)]
    caught = [node.name for node in nodes if isinstance(node, ast.ExceptHandler) and node.name]
    fixed = {
        *_list_globals(symtable.symtable(ast.unparse(function), function.name, "exec")),
        *_list_other_forms(function),
        *(name for name in parameters if name in keywords),
        *(parameter.arg for parameter in function.args.kwonlyargs),
    }
    names = dict.fromkeys(name for name in (*parameters, *assigned, *caught) if name not in fixed)
    letters = (letter for letter in _LETTERS if letter not in fixed)
    return dict(zip(names, letters, strict=False))


def _list_other_forms(parent: ast.AST, ignored: Container[ast.AST] = ()) -> Iterator[str]:
    """Yield the names that appear where `_rename` cannot change them."""
    for node in ast.walk(parent):
        if node in ignored or isinstance(node, ast.ExceptHandler):
            continue
        if isinstance(node, ast.FormattedValue) and not _is_simple_field(node):
            yield from (use.id for use in _list_uses(node))
        elif isinstance(node, ast.Global | ast.Nonlocal):
            yield from node.names
        elif name := getattr(node, "asname", None) or getattr(node, "name", None):
            yield name


def _is_simple_field(field: ast.FormattedValue) -> bool:
    """Tell whether a field of an f-string is without further braces, colons and keywords."""
    kinds = (ast.FormattedValue, ast.Dict, ast.Set, ast.Slice, ast.Lambda, ast.keyword)
    return not any(isinstance(node, kinds) for node in ast.walk(field) if node is not field)


def _list_globals(scope: symtable.SymbolTable) -> Iterator[str]:
    yield from (symbol.get_name() for symbol in scope.get_symbols() if symbol.is_global())
    for child in scope.get_children():
        yield from _list_globals(child)
