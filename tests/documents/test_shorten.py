"""Test imagegen.documents.shorten: Python source without comments."""

import ast

import pytest

from imagegen.documents import shorten as shortening
from imagegen.documents.program import list_sources
from imagegen.documents.shorten import shorten


def statements(source: str) -> str:
    """Return the syntax tree of a source without docstrings and annotations."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        body = getattr(node, "body", None)
        if isinstance(node, ast.arg):
            node.annotation = None
        if isinstance(node, ast.FunctionDef):
            node.returns = None
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) and ast.get_docstring(
            node
        ):
            body[0] = ast.Pass()
        if isinstance(body, list):
            node.body = [n for n in body if not isinstance(n, ast.Pass)] or [ast.Pass()]
    return ast.dump(Untyped().visit(tree))


class Untyped(ast.NodeTransformer):
    """A transformer that removes annotations of variables."""

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        if node.value is None:  # a field of a class
            return node
        return ast.Assign(targets=[node.target], value=node.value)


@pytest.mark.sampled(19)
@pytest.mark.parametrize("path", list_sources().values(), ids=lambda path: path.stem)
def test_a_shortened_module_has_the_same_syntax_tree(path):
    source = path.read_text()
    assert statements(shorten(source)) == statements(source)


@pytest.mark.parametrize(
    ("source", "short"),
    [
        ('"""Doc."""\n\n\nx = "# no"  # yes\n# yes\n', 'x="# no"\n'),
        ('class A(Exception):\n    """Doc\n\n    more."""\n', "class A(Exception):pass\n"),
        (
            'def f(ä: "dict[str, int]" = 1, *, b: int = 2) -> str:\n'
            '    """Doc."""\n    y: int = 1\n    return f"{x + b} #" + (a or b)  # ü\n',
            'def f(ä=1,*,b=2):y=1;return f"{x + b} #"+(a or b)\n',
        ),
        (
            "while a:\n    b\n    c\n    if d:\n        e\n    f\ng\nh\n",
            "while a:\n\tb;c\n\tif d:e\n\tf\ng\nh\n",
        ),
        ('x = """a\n\n\n  # b\n"""  # why\n', 'x="""a\n\n\n  # b\n"""\n'),
        ('x = f"""{a:>{b}}\n {f\'{c}\'}}}"""\n', 'x=f"""{a:>{b}}\n {f\'{c}\'}}}"""\n'),
        (
            'x = (\n    ""\n    "a"  # b\n    if 1 in y\n    else -1\n)\n',
            'x=("" "a"if 1 in y else-1)\n',
        ),
    ],
)
def test_comments_go_and_code_stays(source, short):
    assert shorten(source) == short


def test_a_result_with_another_meaning_is_rejected(monkeypatch):
    monkeypatch.setattr(shortening, "_needs_blank", lambda *_: False)
    with pytest.raises(ValueError, match="syntax tree"):
        shorten("x = not y\n")
