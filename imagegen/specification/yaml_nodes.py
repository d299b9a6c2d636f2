"""Describe YAML nodes and their positions in messages."""

import re
from contextlib import suppress
from typing import Any

import yaml

from imagegen.base.yaml import format_yaml_scalar

type Path = tuple[str | int, ...]
"""The position of a value in a document: the keys and indexes that lead to it."""

STRING = "tag:yaml.org,2002:str"
INTEGER = "tag:yaml.org,2002:int"
BOOLEAN = "tag:yaml.org,2002:bool"
MERGE = "tag:yaml.org,2002:merge"
FLOAT = "tag:yaml.org,2002:float"
NULL = "tag:yaml.org,2002:null"
#: Names of YAML types for messages. Any other type is a value.
TYPE_OF_TAG = {
    INTEGER: "number",
    FLOAT: "number",
    BOOLEAN: "boolean",
    "tag:yaml.org,2002:timestamp": "date",
}

#: Spellings of booleans that all versions of YAML accept (YAML 1.2.2, 10.3.2).
BOOLEANS = {
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}

#: The user name and password in a URL.
_LOGIN_IN_URL = re.compile(r"(?<=://)[^/\s]+(?=@)")

#: Types that JSON has too.
JSON_TAGS = frozenset({STRING, INTEGER, BOOLEAN, NULL, FLOAT})


def format_path(path: Path) -> str:
    """Format ``("members", 2, "address")`` as ``members[2].address``."""
    text = ""
    for part in path:
        text += f"[{part}]" if isinstance(part, int) else f".{part}" if text else part
    return text


def is_in_named_file(mark: yaml.Mark) -> bool:
    """Tell whether a position is in a file that the spec names. PyYAML calls a text ``<...>``."""
    return not re.fullmatch("(<.*>)?", mark.name)


def format_position(mark: yaml.Mark, source: str) -> str:
    """Format a position as FILE:LINE:COLUMN. ``source`` is the name of the main text."""
    file = mark.name if is_in_named_file(mark) else source
    return f"{file}:{mark.line + 1}:{mark.column + 1}"


def find_node(node: yaml.Node, path: Path) -> yaml.Node | None:
    """Return the node at a path below ``node``, or None."""
    if not path:
        return node
    children: dict[Any, yaml.Node] = {}
    if isinstance(node, yaml.MappingNode):
        children = {str(key.value): value for key, value in node.value if key.value == path[0]}
    elif isinstance(node, yaml.SequenceNode):
        children = dict(enumerate(node.value))
    return find_node(children[path[0]], path[1:]) if path[0] in children else None


def format_node(node: yaml.Node) -> str:
    """Return the text that the user typed, shortened for a message."""
    if not isinstance(node, yaml.ScalarNode):
        return "a mapping" if isinstance(node, yaml.MappingNode) else "a list"
    text = str(node.value)
    if "PRIVATE KEY" in text:
        return "a private key"  # not shortened, because even its first bytes are secret
    text = _LOGIN_IN_URL.sub("...", text)
    return text if len(text) <= 60 else f"{text[:57]}..."


def format_flow(node: yaml.Node) -> str:
    """Return a value or a list of values on one line; an empty text for others, and for secrets."""
    items = node.value if isinstance(node, yaml.SequenceNode) else [node]
    texts = [item.value for item in items if isinstance(item, yaml.ScalarNode)]
    if len(texts) < len(items) or any("PRIVATE" in text or "://" in text for text in texts):
        return ""
    words = ", ".join(
        text if re.fullmatch(r"[\w./-]+", text, re.ASCII) else format_yaml_scalar(text)
        for text in texts
    )
    return f"[{words}]" if isinstance(node, yaml.SequenceNode) else words


def get_unambiguous_text(node: yaml.ScalarNode) -> str | None:
    """Return the text as the user typed it, or None if it is ambiguous.

    Ambiguous are ``3.10``, which some parsers read as 3.1, and ``010`` or ``52:54:00``, which YAML
    1.1 and 1.2 read as different numbers.
    """
    text = str(node.value)
    with suppress(ValueError):
        is_number = node.tag in (INTEGER, FLOAT)
        if node.tag == STRING or (is_number and str(construct_value(node)) == text):
            return text
    return None


def construct_value(node: yaml.ScalarNode) -> Any:
    """Return the value of a scalar, or raise ValueError if its text does not match its tag."""
    try:
        return yaml.SafeLoader("").construct_object(node)
    # PyYAML's constructors raise IndexError, KeyError and others for scalars such as !!int "".
    except Exception:
        raise ValueError from None


def describe_value(node: yaml.Node) -> str:
    """Describe the value that YAML loads from a node, as in ``the number 41135085296``."""
    if not isinstance(node, yaml.ScalarNode) or node.tag == STRING:
        return repr(format_node(node)) if node.tag == STRING else format_node(node)
    if node.tag == NULL:
        return "nothing"
    try:
        value = construct_value(node)
        text = str(value).lower() if isinstance(value, bool) else str(value)
    except ValueError:
        text = ""
    kind = TYPE_OF_TAG.get(node.tag, "value")
    return f"the {kind} {text if 0 < len(text) <= 60 else format_node(node)}"
