"""Shorten Python source without changing what it does.

Comments, docstrings and annotations are half of the members' program, but platforms limit the size
of user-data. All names stay. The result is the same with every version of Python, because it
consists of pieces of the source: `ast` finds what to remove, and `tokenize` the pieces between.
"""

import ast
import io
import re
import tokenize
from collections.abc import Iterable, Iterator

#: A line, counted from 1, and a column in characters.
Position = tuple[int, int]
Token = tokenize.TokenInfo
#: The indentation of a simple statement within a block.
_SIMPLE = re.compile(
    r"\t++(?!@|(async|case|class|def|elif|else|except|finally|for|if|match|try|while|with)\b)"
)


def shorten(source: str) -> str:
    """Remove comments, docstrings, annotations, empty lines and needless blanks.

    Raises:
        SyntaxError: the source is not valid Python.
        ValueError: the result would be another program.
    """
    lines = io.StringIO(source).readlines()
    tree = ast.parse(source)
    tokens = _drop_spans(_read_tokens(source, lines), _find_spans(tree, lines))
    short = "".join(_join_short_blocks(_join_statements(_lay_out(tokens))))
    if ast.dump(_Bare().visit(tree)) != ast.dump(_Bare().visit(ast.parse(short))):
        raise ValueError("the shortened program has a different syntax tree")
    return short


def _read_tokens(source: str, lines: list[str]) -> Iterator[Token]:
    """Yield the tokens without comments. An f-string becomes one token, which stays as it is."""
    opened: list[Token] = []
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        name = tokenize.tok_name[token.type]
        if name.endswith("STRING_START"):
            opened.append(token)
        elif name.endswith("STRING_END"):
            start = opened.pop().start
            if not opened:
                text = _cut(lines, start, token.end)
                yield token._replace(type=tokenize.STRING, string=text, start=start)
        elif not opened and token.type not in (tokenize.COMMENT, tokenize.NL):
            yield token


def _cut(lines: list[str], start: Position, end: Position) -> str:
    """Return the source between two positions."""
    *first_lines, last_line = lines[start[0] - 1 : end[0]]
    return "".join((*first_lines, last_line[: end[1]]))[start[1] :]


def _find_spans(tree: ast.Module, lines: list[str]) -> dict[Position, Position]:
    """Return the end of each docstring and annotation, by its start."""

    def locate(line: int | None, offset: int | None) -> Position:
        assert line  # tells mypy that a parsed node has its position
        return line, len(lines[line - 1].encode()[:offset].decode())  # ast counts bytes

    nodes = (_find_removable(node) for node in ast.walk(tree))
    return {
        locate(node.lineno, node.col_offset): locate(node.end_lineno, node.end_col_offset)
        for node in filter(None, nodes)
    }


def _find_removable(node: ast.AST) -> ast.expr | ast.stmt | None:
    """Return a node's docstring or annotation, which may be the node itself."""
    if _is_docstring(node):
        assert isinstance(node, ast.Expr)  # tells mypy the result of the check
        return node
    if isinstance(node, ast.FunctionDef):
        return node.returns
    if isinstance(node, ast.arg) or (isinstance(node, ast.AnnAssign) and node.value):
        return node.annotation
    return None


def _is_docstring(node: ast.AST) -> bool:
    value = node.value if isinstance(node, ast.Expr) else None
    return isinstance(value, ast.Constant) and isinstance(value.value, str)


def _drop_spans(tokens: Iterator[Token], spans: dict[Position, Position]) -> list[Token]:
    """Leave out the tokens in these spans, and the colon or arrow before an annotation."""
    kept: list[Token] = []
    end = (0, 0)
    for token in tokens:
        is_layout = token.type in (tokenize.INDENT, tokenize.DEDENT, tokenize.NEWLINE)
        if not is_layout and token.start in spans:
            end = spans[token.start]
            if kept and kept[-1].string in (":", "->"):
                kept.pop()
        if is_layout or token.start >= end:
            kept.append(token)
    return kept


def _lay_out(tokens: list[Token]) -> Iterator[str]:
    """Yield the lines of the tokens, with one tab for each level and as few blanks as possible."""
    depth, line, is_block_empty = 0, "", False
    for token in tokens:
        if token.type == tokenize.INDENT:
            depth, is_block_empty = depth + 1, True
        elif token.type == tokenize.DEDENT:
            if is_block_empty:  # it had only a docstring
                yield "\t" * depth + "pass\n"
            depth, is_block_empty = depth - 1, False
        elif token.type != tokenize.NEWLINE:
            line += " " * _needs_blank(line, token.string) + token.string
        elif line:
            yield "\t" * depth + line + "\n"
            line, is_block_empty = "", False


def _join_statements(lines: Iterable[str]) -> list[str]:
    """Put the simple statements of a block on one line, because YAML indents each line."""
    joined: list[str] = []
    previous = None
    for line in lines:
        indentation = simple[0] if (simple := _SIMPLE.match(line)) else None
        if indentation and indentation == previous:
            joined[-1] = joined[-1].removesuffix("\n") + ";" + line.removeprefix(indentation)
        else:
            joined.append(line)
        previous = indentation
    return joined


def _join_short_blocks(lines: list[str]) -> Iterator[str]:
    """Move each block of one line onto its header line, as in `if x:y`."""
    depths = [0, *(len(line) - len(line.lstrip("\t")) for line in lines), 0]
    is_alone = [depths[at] < depths[at + 1] > depths[at + 2] for at in range(len(lines))]
    for line, is_body, is_head in zip(lines, is_alone, [*is_alone[1:], False], strict=False):
        yield line.lstrip("\t") if is_body else line.removesuffix("\n" * is_head)


def _needs_blank(line: str, text: str) -> bool:
    """Tell whether a token would merge with the end of the line, as two words would."""
    last, first = line[-1:], text[:1]
    is_word = last.isalnum() or last == "_"
    return (is_word and (first.isalnum() or first == "_")) or (last == first and last in "\"'")


class _Bare(ast.NodeTransformer):
    """A transformer that removes docstrings, annotations and ``pass`` from a syntax tree."""

    def visit_Expr(self, node: ast.Expr) -> ast.AST | None:
        return None if _is_docstring(node) else node

    def visit_Pass(self, _: ast.Pass) -> None:
        return None

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        return ast.Assign(targets=[node.target], value=node.value) if node.value else node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        node.returns = None
        return self.generic_visit(node)

    def visit_arg(self, node: ast.arg) -> ast.AST:
        return ast.arg(arg=node.arg)
