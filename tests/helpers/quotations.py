"""Find the phrases that slow tests expect in an output, and look for them in imagegen's source.

A text is a quotation if a test searches for it: with ``in``, a method such as ``count``, or a
regular expression. Two functions mark the exceptions.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

#: Functions and methods whose first argument is a text to search for.
_SEARCHES = {
    *("count", "endswith", "find", "index", "partition", "rpartition", "startswith"),
    *("compile", "findall", "fullmatch", "match", "search"),
    *("wait_for_line", "quote"),
}
#: Two or more ordinary words in a row. Names, numbers, paths and options end a phrase.
_WORD = r"(?:[A-Za-z][a-z]+(?:'s)?|a(?= )|CA|CRL|ID|SSH|WAL)"
_PHRASE = re.compile(rf"(?<![\w\\/.=-]){_WORD}(?: {_WORD})+(?![\w/=-]|\.\w)")


def quote(text: str) -> str:
    """Mark imagegen's words where a test does not search for them directly, as in a table."""
    return text


def not_prose(text: str) -> str:
    """Mark a text that is not in the source: another program's message, or a test's own data."""
    return text


def list_phrases(code: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the line and the text of each phrase that some code searches for."""
    for node in ast.walk(code):
        for text in _list_literals(_get_searched(node)):
            yield from ((text.lineno, phrase) for phrase in _PHRASE.findall(text.value))


def _get_searched(node: ast.AST) -> ast.expr | None:
    match node:
        case ast.Compare(left=text, ops=[ast.In() | ast.NotIn()]):
            return text
        case ast.keyword(arg="match", value=text):
            return text
        case ast.Call(func=ast.Attribute(attr=name) | ast.Name(id=name), args=[text, *_]):
            return text if name in _SEARCHES else None
    return None


def _list_literals(node: ast.expr | None) -> Iterator[ast.Constant]:
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node
    elif isinstance(node, ast.JoinedStr | ast.IfExp | ast.Tuple):
        for child in ast.iter_child_nodes(node):
            yield from _list_literals(child)


def read_messages(path: Path) -> str:
    """Return what a file of the product can print: without docstrings and comments."""
    text = path.read_text(encoding="utf-8")
    if path.suffix != ".py":
        return re.sub(r"(?m)^ *#.*", "", text)
    nodes = list(ast.walk(ast.parse(text)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = (node for node in nodes if isinstance(node, ast.Constant))
    return "\n".join(str(node.value) for node in constants if node not in docstrings)
