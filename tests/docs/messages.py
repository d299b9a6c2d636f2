"""Find the files and the pages of the manual that the texts of an installed imagegen name."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

#: A path that only a checkout has. `imagegen docs examples/FILE` works everywhere.
_CHECKOUT_PATH = re.compile(
    r"(?<![\w/.-])(?<!imagegen docs )"
    r"(?:(?:docs|examples|tests)/[\w/.-]+|(?:CHANGELOG|CONTRIBUTING|SECURITY|packer/README)\.md)"
)
_DOCS_COMMAND = re.compile(
    r'(?:"(?P<heading>[^"]+)" in `?)?'
    r"imagegen docs (?P<page>[a-z][\w/-]*(?:\.[a-z]+)?)(?: (?P<anchor>[a-z][a-z0-9-]*))?"
)


def list_texts(package: Path) -> Iterator[tuple[str, str]]:
    """Yield the place and the text of each message, help text, template and example."""
    for path in sorted(package.rglob("*")):
        name = path.relative_to(package).as_posix()
        if not path.is_file() or path.suffix in (".md", ".pyc"):
            continue
        text = path.read_text(encoding="utf-8")
        if path.suffix == ".py":
            messages = _list_messages(ast.parse(text), has_help=name.startswith("cli/"))
            yield from ((f"{name}:{node.lineno}", str(node.value)) for node in messages)
        else:
            yield name, text


def _list_messages(tree: ast.Module, *, has_help: bool) -> Iterator[ast.Constant]:
    """Yield strings of several words. A docstring counts only if it may be a command's help."""
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    if has_help:
        functions = (node for node in tree.body if isinstance(node, ast.FunctionDef))
        commands = (node for node in functions if "parameters." in ast.unparse(node.args))
        docstrings -= {getattr(command.body[0], "value", None) for command in commands}
    for node in ast.walk(tree):
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str)
        if is_text and " " in node.value and node not in docstrings:
            yield node


def find_checkout_paths(text: str) -> list[str]:
    """Return the paths in a text that an installed imagegen does not have."""
    return _CHECKOUT_PATH.findall(text)


def find_docs_arguments(text: str) -> Iterator[tuple[str, ...]]:
    """Yield the arguments of `imagegen docs` for each page or section that a text names."""
    for match in _DOCS_COMMAND.finditer(text):
        yield tuple(filter(None, (match["page"], match["heading"] or match["anchor"])))
