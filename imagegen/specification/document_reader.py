"""Read the YAML of a spec, and quote its lines in messages."""

import io
import re
from functools import lru_cache
from itertools import takewhile

import yaml

from imagegen.base.problems import Problem, ProblemsError
from imagegen.base.yaml import LOADER, is_nested_too_deeply
from imagegen.specification.copied_text import explain_copied_text, find_copied_characters
from imagegen.specification.suggestions import explain_yaml_error, find_missing_dash, suggest_dash

#: Text that may be a key or a password.
_SECRET = re.compile(r"(?<=//)[^/\s]+(?=@)|[A-Za-z0-9+/=]{30,}")
#: The start of a document that may contain passwords: for a user, or for the network (802.1X,
#: Wi-Fi).
_WITH_PASSWORDS = re.compile(r"[^#]*\b(extra_user_data|network_config)\b")


def format_excerpt(text: str, line: int, column: int) -> str:
    """Return a line of a spec and a caret below a column, or nothing if it may contain a secret.

    Line and column are counted from 0.
    """
    lines = _list_printable_lines(text)
    if len(lines) <= line or not lines[line].strip():
        return ""
    start = max(0, column - 50)
    excerpt = lines[line][start : start + 90]
    excerpt = "".join(char if char.isprintable() else " " for char in excerpt)
    return f"    {excerpt}\n    {' ' * (column - start)}^"


@lru_cache(maxsize=1)  # cached, because a long text may have thousands of problems
def _list_printable_lines(text: str) -> list[str]:
    """Return the lines before the first document that may contain passwords, with secrets hidden.

    The end of that document is hard to find if the text is not valid YAML.
    """
    lines = takewhile(lambda line: not _WITH_PASSWORDS.match(line), text.splitlines())
    return [_SECRET.sub(lambda match: "." * len(match[0]), line) for line in lines]


def compose_yaml(text: str, source: str) -> yaml.Node:
    """Return the node tree of a single YAML document."""
    if is_nested_too_deeply(text):
        hint = "reduce the nesting: a spec needs only a few levels"
        raise _create_error("is nested too deeply", hint, source)
    try:
        node = yaml.compose(text, Loader=LOADER)
    except (yaml.YAMLError, ValueError) as error:
        mark = getattr(error, "problem_mark", None)
        _check_copied_text(text, mark.line if mark else 0, source)
        message = getattr(error, "problem", None) or str(error)
        hint = explain_yaml_error(message, text[mark.index :][:1] if mark else "")
        # libyaml may notice a missing dash only on a later line.
        marks = filter(None, (mark, getattr(error, "context_mark", None)))
        is_in_list = "'-'" in message or "expected ':'" in message or "expected key" in message
        if is_in_list and (line := find_missing_dash(text, (mark.line for mark in marks))):
            hint = suggest_dash(line)
        position = (mark.line, mark.column) if mark else None
        raise _create_error(f"invalid YAML: {message}", hint, source, text, position) from None
    if node is None:
        raise _create_error("is empty", "run `imagegen init` to create a spec", source)
    if not isinstance(node, yaml.MappingNode):
        _check_copied_text(text, node.end_mark.line, source)
        return node
    keys = [key.value for key, _ in node.value]
    if "sops" in keys or not ("cluster" in keys or "members" in keys):
        _check_copied_text(text, -1, source)
    return node


def compose_named_yaml(text: str, name: str) -> yaml.Node | None:
    """Return the nodes of a file that a spec names. Their positions have the file's name."""
    if is_nested_too_deeply(text):
        raise _create_error("is nested too deeply", "reduce the nesting", name)
    stream = io.StringIO(text)
    stream.name = name
    try:
        node: yaml.Node | None = yaml.compose(stream, Loader=LOADER)
    except (yaml.YAMLError, ValueError) as error:
        mark = getattr(error, "problem_mark", None)
        _check_copied_characters(text, mark.line if mark else 0, name)
        message = getattr(error, "problem", None) or str(error)
        hint = explain_yaml_error(message, text[mark.index :][:1] if mark else "")
        position = (mark.line, mark.column) if mark else None
        raise _create_error(f"invalid YAML: {message}", hint, name, position=position) from None
    if isinstance(node, yaml.ScalarNode):
        _check_copied_characters(text, node.end_mark.line, name)
    return node


def _check_copied_characters(text: str, line: int, name: str) -> None:
    """Raise ProblemsError without an excerpt, because a named file may have passwords."""
    if fault := find_copied_characters(text, line):
        position = (fault.line, fault.column)
        raise _create_error(fault.what, fault.hint, name, position=position) from None


def _check_copied_text(text: str, line: int, source: str) -> None:
    """Raise ProblemsError if a text is in another format or was changed by copying it."""
    if fault := explain_copied_text(text, line, source):
        position = (fault.line, fault.column)
        raise _create_error(fault.what, fault.hint, source, text, position) from None


def _create_error(
    what: str, hint: str, source: str, text: str = "", position: tuple[int, int] | None = None
) -> ProblemsError:
    excerpt = ""
    if position:
        excerpt = format_excerpt(text, *position)
        source = f"{source}:{position[0] + 1}:{position[1] + 1}"
    return ProblemsError([Problem(where=source, what=what, hint=hint, excerpt=excerpt)])
