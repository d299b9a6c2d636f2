"""Parse untrusted YAML as cloud-init does, within limits of size, depth and expansion.

cloud-init uses PyYAML's own parser. The parser of libyaml is more tolerant: it accepts a tab after
a colon, for example. Parser messages quote the text, which may be a key, so errors have only a
position.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from typing import Any, TypeGuard

import yaml

from imagegen.base.yaml import DEEPEST, MOST_NODES
from imagegen.specification.yaml_nodes import MERGE

_EXPANDED_LIMIT = 16 * 1024 * 1024
_DIGIT_LIMIT = 100


@dataclass(frozen=True, slots=True)
class YamlDocument:
    """A parsed document, with its root node, which has the position of each value."""

    value: Any
    root: yaml.Node | None = None
    #: The first and the repeated position of each duplicate key.
    duplicates: tuple[tuple[yaml.Mark, yaml.Mark], ...] = ()

    def find_node(self, *path: str | int) -> yaml.Node | None:
        """Return the node at a path, or the nearest parent that exists."""
        node = self.root
        for step in path:
            if isinstance(node, yaml.SequenceNode) and isinstance(step, int):
                node = node.value[step]
                continue
            pairs = reversed(node.value) if isinstance(node, yaml.MappingNode) else ()
            child = next((child for key, child in pairs if key.value == str(step)), None)
            if child is None:
                break
            node = child
        return node

    def find_mark(self, *path: str | int) -> yaml.Mark | None:
        """Return the position of the node at a path."""
        node = self.find_node(*path)
        return node.start_mark if node else None

    def find_key_mark(self, *path: str | int) -> yaml.Mark | None:
        """Return the position of the key at a path. Its value may begin on a later line."""
        parent = self.find_node(*path[:-1])
        keys = (key for key, _ in parent.value) if isinstance(parent, yaml.MappingNode) else ()
        marks = (key.start_mark for key in keys if key.value == str(path[-1]))
        return next(marks, self.find_mark(*path))


class InvalidYamlError(Exception):
    """A document that is not valid YAML. The error has the position, but never the text.

    ``escapes`` means that cloud-init does not catch this error, so that its whole stage fails.
    """

    def __init__(self, mark: Any = None, *, escapes: bool = False) -> None:
        super().__init__()
        self.mark, self.escapes = mark, escapes


class LimitError(Exception):
    """A document that exceeds a limit of imagegen, so that its outcome is unknown."""


class _LimitedLoader(yaml.SafeLoader):
    """PyYAML's loader, with a limit on depth and number of values."""

    _depth = _count = 0

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        """Compose a node and its children, and count them."""
        self._depth += 1
        self._count += 1
        if self._depth > DEEPEST:
            raise LimitError(f"it is nested more than {DEEPEST} levels deep")
        if self._count > MOST_NODES:
            raise LimitError(f"it has more than {MOST_NODES:,} values")
        node = super().compose_node(parent, index)
        self._depth -= 1
        return node


def parse_untrusted_yaml(text: str) -> YamlDocument:
    """Parse untrusted YAML.

    Raises:
        InvalidYamlError: the text is not valid YAML.
        LimitError: parsing the text would take too much time or memory.
    """
    try:
        loader = _LimitedLoader(text)
        root = loader.get_single_node()
        if root is None:
            return YamlDocument({})
        if _compute_expanded_size(root) > _EXPANDED_LIMIT:
            raise LimitError(f"its aliases (*) expand to more than {_EXPANDED_LIMIT >> 20} MiB")
        if any(
            node.tag.endswith((":int", ":float")) and len(node.value) > _DIGIT_LIMIT
            for node in _walk_nodes(root)
        ):
            raise LimitError(f"a number has more than {_DIGIT_LIMIT} digits")
        # Constructing copies the keys of `<<` into their mapping, where others may override them.
        duplicates = tuple(_find_duplicates(root))
        value = loader.construct_document(root)
    except LimitError:
        raise
    except yaml.MarkedYAMLError as error:
        raise InvalidYamlError(error.problem_mark or error.context_mark) from None
    # For scalars such as !!int "", PyYAML's constructors raise IndexError, KeyError and others.
    except Exception as error:
        expected = isinstance(error, yaml.YAMLError | TypeError | ValueError)
        raise InvalidYamlError(escapes=not expected) from None
    return YamlDocument(value, root, duplicates)


def _find_duplicates(root: yaml.Node) -> Iterator[tuple[yaml.Mark, yaml.Mark]]:
    for node in _walk_nodes(root):
        if not isinstance(node, yaml.MappingNode):
            continue
        first: dict[tuple[str, str], yaml.Mark] = {}
        for key in (key for key, _ in node.value if _is_scalar(key) and key.tag != MERGE):
            mark = first.setdefault((key.tag, key.value), key.start_mark)
            if mark is not key.start_mark:
                yield mark, key.start_mark


def _compute_expanded_size(root: yaml.Node) -> int:
    """Compute the size with all aliases expanded; nested aliases grow exponentially."""
    sizes: dict[int, int] = {}

    def compute_size(node: yaml.Node) -> int:
        if id(node) not in sizes:
            sizes[id(node)] = 0  # an alias can refer to a value that contains it
            parts = (
                (len(node.value),) if _is_scalar(node) else map(compute_size, _list_children(node))
            )
            sizes[id(node)] = 1 + sum(parts)
        return sizes[id(node)]

    return compute_size(root)


def _walk_nodes(root: yaml.Node) -> Iterator[yaml.Node]:
    """Yield every node once, in the order of the document."""
    remaining, visited = [root], set()
    while remaining:
        node = remaining.pop()
        if id(node) not in visited:
            visited.add(id(node))
            yield node
            remaining += reversed(_list_children(node))


def _list_children(node: yaml.Node) -> list[yaml.Node]:
    if isinstance(node, yaml.MappingNode):
        return [child for pair in node.value for child in pair]
    return node.value if isinstance(node, yaml.SequenceNode) else []


def _is_scalar(node: yaml.Node) -> TypeGuard[yaml.ScalarNode]:
    return isinstance(node, yaml.ScalarNode)


def get_items(value: Any) -> list[Any]:
    """Return a list unchanged, and an empty list for any other value."""
    return value if isinstance(value, list) else []


def format_scalar(value: Any) -> str:
    """Format a scalar as text, and anything else as an empty text."""
    # Python cannot format integers with thousands of digits.
    if isinstance(value, int) and value.bit_length() > 64:
        return ""
    return str(value) if isinstance(value, str | int | float | date) else ""
