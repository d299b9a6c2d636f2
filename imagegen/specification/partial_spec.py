"""The valid parts of a spec, for checks that involve several settings.

A :class:`~imagegen.specification.model.Spec` exists only if all of its values are valid. Until
then, a `PartialSpec` collects the valid values. It has a section only if all of that section is
valid, so its fields always have the declared types.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from imagegen.base.problems import Severity
from imagegen.specification.copied_text import trim
from imagegen.specification.yaml_nodes import Path

type Shape = str | type[str] | type[int]
"""Part of a path pattern: a key, ``str`` for any key, or ``int`` for any index."""


class SettingProblem(NamedTuple):
    """A problem with the setting at a path. The reader adds the line and column."""

    path: Path
    what: str
    hint: str = ""
    severity: Severity = Severity.ERROR
    blocks_seeds: bool = False
    is_uncertain: bool = False
    spares_data: bool = False


def create_warning(path: Path, what: str, hint: str = "") -> SettingProblem:
    """Create a problem that does not make the spec invalid."""
    return SettingProblem(path, what, hint, Severity.WARNING)


def create_seed_error(path: Path, what: str, hint: str) -> SettingProblem:
    """Create an error for ``check`` and new seeds, which is a warning for a running cluster.

    Use this for a fault that concerns only new machines, so that it does not stop a renewal.
    """
    return SettingProblem(path, what, hint, Severity.WARNING, blocks_seeds=True)


def create_new_cluster_error(path: Path, what: str, hint: str) -> SettingProblem:
    """Create an error for ``check`` and the seeds of an empty cluster, which blocks no repair."""
    return create_seed_error(path, what, hint)._replace(spares_data=True)


class PartialSpec:
    """The valid values of a spec, by path. A setting that the user left out has its default."""

    def __init__(self, text: str = "") -> None:
        #: The whole spec, with its comments.
        self.text = text
        #: All paths in the file, including those of invalid values.
        self.places: dict[Path, yaml.Node] = {}
        #: Values by the first key and the length of their path, so that patterns match quickly.
        self._values: defaultdict[tuple[Path, int], dict[Path, Any]] = defaultdict(dict)

    def add(self, path: Path, value: object) -> None:
        """Add a valid value."""
        self._values[path[:1], len(path)][path] = value

    def get[T](self, cls: type[T], *path: str | int) -> T | None:
        """Return the value at ``path``, or None if there is no value of this type."""
        value = self._values[path[:1], len(path)].get(path)
        return value if isinstance(value, cls) else None

    def iterate[T](self, cls: type[T], key: str, *shape: Shape) -> Iterator[tuple[Path, T]]:
        """Yield the values of a type whose paths match a pattern, in the order of the file.

        For example, ``iterate(str, "members", int, "name")`` yields the names of all members.
        """
        for path, value in self._values[(key,), 1 + len(shape)].items():
            if isinstance(value, cls) and all(map(_matches, path[1:], shape, strict=True)):
                yield path, value

    def has_value(self, *path: str | int) -> bool:
        """Return whether the setting is valid, or was left out of a section of the spec."""
        return path in self._values[path[:1], len(path)]

    def get_text(self, *path: str | int) -> str:
        """Return a single value as the user typed it, or an empty text."""
        node = self.places.get(path)
        return trim(node.value) if isinstance(node, yaml.ScalarNode) else ""

    def get_line(self, path: Path) -> int:
        """Return the line of a path that is in the file."""
        return int(self.places[path].start_mark.line) + 1

    def count(self, *shape: Shape) -> int:
        """Count the paths in the file that match a pattern, including those of invalid values."""
        return sum(
            len(path) == len(shape) and all(map(_matches, path, shape, strict=True))
            for path in self.places
        )


def _matches(part: str | int, shape: Shape) -> bool:
    return isinstance(part, shape) if isinstance(shape, type) else part == shape
