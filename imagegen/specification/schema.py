"""Types of settings, and the reader that reads them from YAML nodes.

A setting is declared once, as a dataclass field with a type and a description
(:func:`declare_setting`). Reading, error messages and the schema for editors all use this
declaration. Settings are read from PyYAML's nodes instead of loaded values, because loading loses
what good messages need: the line and column, the text that the user typed (``52:54:00:12:34:56``
loads as a number) and duplicate keys.
"""

import re
import unicodedata
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields
from functools import cached_property
from itertools import chain, islice
from keyword import iskeyword
from math import inf
from typing import Any

import yaml

from imagegen.base.problems import Problem, ProblemsError
from imagegen.base.yaml import DEEPEST, MOST_CHARACTERS, MOST_NODES
from imagegen.specification.copied_text import (
    COMMENT_HINT,
    FOREIGN_COMMENT,
    PEM_TEXT,
    find_lookalike,
    replace_lookalikes,
    trim,
)
from imagegen.specification.document_reader import format_excerpt
from imagegen.specification.partial_spec import PartialSpec, SettingProblem
from imagegen.specification.suggestions import (
    SEARCHED_KEYS,
    explain_duplicate,
    find_nearest,
    suggest_colon,
    suggest_dash,
    suggest_setting,
)
from imagegen.specification.yaml_nodes import (
    BOOLEANS,
    INTEGER,
    JSON_TAGS,
    MERGE,
    NULL,
    STRING,
    Path,
    construct_value,
    describe_value,
    format_flow,
    format_node,
    format_path,
    format_position,
    get_unambiguous_text,
    is_in_named_file,
)

#: The name of a setting in a message, as :func:`format_path` writes it, and its parts.
_SETTING = re.compile(r"[\w-]+(\.[\w-]+|\[[0-9]+\])*")
#: What `etcdctl member list` prints besides the name and addresses of a member.
_MEMBER_STATE = re.compile(r"^[0-9a-f]{16}, (un)?started, |, (true|false)$")
_FULL_NAME = r"([A-Za-z0-9-]+\.)+[A-Za-z]+"
_PARTS = re.compile(r"([\w-]+)|\[([0-9]+)\]")

#: Returns a hint that keeps everything in an invalid value or an unknown setting, if it has one.
Rewriter = Callable[[Path, yaml.Node], str]


class SpecReader:
    """A reader that keeps valid settings in a :class:`PartialSpec`, and reports all errors."""

    def __init__(self, source: str, text: str = "", rewrite: Rewriter | None = None) -> None:
        self.source, self.text = source, text
        self._rewrite = rewrite or (lambda _path, _node: "")
        self.partial_spec = PartialSpec(text)
        self._root: SettingType[Any] | None = None
        self._characters = 0
        #: The problems with their lines and columns.
        self.found: list[tuple[int, int, Problem]] = []

    @property
    def problems(self) -> list[Problem]:
        """Return the problems in the order of the file."""
        return [problem for _, _, problem in sorted(self.found, key=lambda found: found[:2])]

    def read(
        self, kind: SettingType[Any], node: yaml.Node, path: Path, *, keep: bool = True
    ) -> Any:
        """Return the value at ``path``, or None after an error in any part of it."""
        self._root = self._root or kind
        self.record_place(node, path)
        errors, value = len(self.found), None
        try:
            value = kind.read(node, path, self)
        except SettingError as error:
            self._report_invalid(kind, node, path, *error.args)
        if len(self.found) > errors:
            return None
        if keep:
            self.partial_spec.add(path, value)
        return value

    def _report_invalid(
        self, kind: SettingType[Any], node: yaml.Node, path: Path, what: str, hint: str = ""
    ) -> None:
        text = str(node.value) if isinstance(node, yaml.ScalarNode) else ""
        if path[:1] in (("pki",), ("backup",)) and re.search(PEM_TEXT, text):
            what, hint = _explain_pem(kind, path)
        elif path[:1] == ("backup",) and "\n" in text.strip():
            what = "has several lines"  # not shown, because they are probably secrets
        elif _has_foreign_comment(kind, node):
            hint = COMMENT_HINT
        elif _means_off(node, kind) and _is_optional(self._root, path):
            hint = "remove this setting if you do not need it"
        else:
            hint = self._rewrite(path, node) or hint
        self.report_error(path, what, hint)

    @cached_property
    def _all_paths(self) -> list[Path]:
        return _list_paths(self._root) if isinstance(self._root, Section) else []

    def record_place(self, node: yaml.Node, path: Path) -> None:
        """Record the position of ``path`` in the file."""
        self.partial_spec.places[path] = node
        if len(self.partial_spec.places) > MOST_NODES:
            message = f"together, the spec and its files have more than {MOST_NODES:,} values"
            hint = "put large sets of files in a package or in the image, not in the spec"
            if len(set(map(id, self.partial_spec.places.values()))) < MOST_NODES / 2:
                message += ", because aliases repeat them"
                hint = "use fewer aliases: each one counts as a full copy of its values"
            self.report_error(path, message, hint)
            raise ProblemsError(self.problems)
        self._characters += len(node.value) if isinstance(node, yaml.ScalarNode) else 0
        if self._characters > MOST_CHARACTERS:
            message = (
                f"together, the spec and its files have more than {MOST_CHARACTERS >> 20} MiB of"
                " text, with aliases expanded"
            )
            self.report_error(
                path, message, "put large files in a package or in the image, not in the spec"
            )
            raise ProblemsError(self.problems)
        # Only an alias can cause this, because compose_yaml checks the nesting of the text.
        if len(path) > DEEPEST:
            self.report_error(path[:3], "contains an alias of itself", "write the values instead")
            raise ProblemsError(self.problems)

    def report_error(self, path: Path, what: str, hint: str = "") -> None:
        """Report an error in the setting at ``path``."""
        self.add_problem(SettingProblem(path, what, hint))

    def report_unknown(self, path: Path, section: Section[Any], value: yaml.Node) -> str:
        """Report an unknown setting of a section, and return the most likely one instead."""
        parent = tuple(part for part in path[:-1] if isinstance(part, str))
        nested = [(*parent, *inner) for inner in _list_paths(section)]
        guess, hint = suggest_setting(
            path, section.settings, dict.fromkeys((*self._all_paths, *nested))
        )
        message, hint = "unknown setting", self._rewrite(path, value) or hint
        if found := find_lookalike(str(path[-1])):
            message, hint = found.what, found.hint
        elif guess and (letter := next((c for c in str(path[-1]) if not c.isascii()), "")):
            name = unicodedata.name(letter, "not a letter").lower()
            message += f"; it contains U+{ord(letter):04X} ({name})"
        self.report_error(path, message, hint)
        return guess

    def add_problem(self, problem: SettingProblem) -> None:
        """Add a problem at its path, or at the nearest parent that is in the file."""
        message = f"{format_path(problem.path)}: {problem.what}" if problem.path else problem.what
        self._add(problem.path, message, problem)

    def add_named_problem(self, problem: Problem) -> None:
        """Add a problem whose ``where`` begins with the name of a setting."""
        match = _SETTING.match(problem.where)
        parts = _PARTS.findall(match[0]) if match else ()
        path = tuple(int(index) if index else key for key, index in parts)
        self._add(path, f"{problem.where}: {problem.what}", problem)

    def _add(self, path: Path, message: str, problem: Problem | SettingProblem) -> None:
        while path and path not in self.partial_spec.places:
            path = path[:-1]
        where, line, column, excerpt = self.source, 0, 0, ""
        if node := self.partial_spec.places.get(path):
            line, column = node.start_mark.line + 1, node.start_mark.column + 1
            where = format_position(node.start_mark, self.source)
            if not is_in_named_file(node.start_mark):  # a cloud-config may have passwords
                excerpt = format_excerpt(self.text, line - 1, column - 1)
        located = Problem(
            where=where,
            what=message,
            hint=problem.hint,
            severity=problem.severity,
            excerpt=excerpt,
            blocks_seeds=problem.blocks_seeds,
            spares_data=problem.spares_data,
            is_uncertain=problem.is_uncertain,
        )
        self.found.append((line, column, located))


class SettingError(Exception):
    """A value is not valid. The arguments are a message and a hint."""


class SettingType[T]:
    """A type of settings, with the Python type of its values."""

    def read(self, node: yaml.Node, path: Path, reader: SpecReader, /) -> T:
        """Return the value of a node.

        Raises:
            SettingError: it is not valid. Errors in parts of it are only reported to the reader.
        """
        raise NotImplementedError


_PLACEHOLDER = "this is a placeholder: fill in the template before you use it as a spec"


@dataclass(eq=False, repr=False)
class ParsedSetting[T](SettingType[T]):
    """A value that is written as text.

    ``parse`` converts the text, or raises ValueError("reason; hint").
    """

    description: str
    parse: Callable[[str], T]
    pattern: str | None = None
    hint: str = ""
    #: Returns the text that was probably meant, for a hint.
    suggest: Callable[[str], str] | None = None

    def read(self, node: yaml.Node, *_context: object) -> T:
        """Return the parsed text."""
        text = self.get_text(node) if isinstance(node, yaml.ScalarNode) else None
        if text is None:
            message = f"expected {self.description}, got {describe_value(node)}"
            raise SettingError(message, self._suggest_type(node))
        try:
            return self._parse_text(text)
        except ValueError as error:
            # Copied text often ends with a line break or with invisible characters.
            if self.accepts(trimmed := trim(text)):
                return self._parse_text(trimmed)
            reason, _, remedy = str(error).partition("; ")
            if "does not appear to be" in reason:
                reason = ""  # omit this text of Python's ipaddress, which only repeats the value
            message = f"{format_node(node)!r} is not {self.description}{reason and f': {reason}'}"
            raise SettingError(message, remedy or self._choose_hint(text)) from None

    def _suggest_type(self, node: yaml.Node) -> str:
        """Return a hint for a value that is not text, or that YAML versions read differently."""
        if not isinstance(node, yaml.ScalarNode):
            # YAML reads {{ name }} as a mapping in a mapping.
            keys = [key for key, _ in node.value] if isinstance(node, yaml.MappingNode) else []
            is_placeholder = any(isinstance(key, yaml.MappingNode) for key in keys)
            return _PLACEHOLDER if is_placeholder else self.hint
        if node.tag != NULL and self.accepts(node.value):
            return f'quote it: "{format_node(node)}"'
        return self._choose_hint(node.value)

    def _choose_hint(self, text: str) -> str:
        """Suggest a corrected value if there is one; otherwise return the type's usual hint."""
        if re.search(r"\$\{|\{\{", text):
            return _PLACEHOLDER
        guess = self.correct(text)
        return f"write {guess}" if guess else self.hint

    def correct(self, text: str) -> str:
        """Return the text if it is valid, or else a similar valid text, or an empty text."""
        plain = replace_lookalikes(text)
        guesses = (plain, self.suggest(plain) if self.suggest else "")
        return next(filter(self.accepts, guesses), "")

    def _parse_text(self, text: str) -> T:
        if self.pattern and not re.fullmatch(self.pattern, text):
            raise ValueError
        return self.parse(text)

    def accepts(self, text: str) -> bool:
        """Return whether a text is valid."""
        with suppress(ValueError):
            self._parse_text(text)
            return True
        return False

    def get_text(self, node: yaml.ScalarNode) -> str | None:
        """Return the text as the user typed it, or None if it is ambiguous."""
        return get_unambiguous_text(node)


@dataclass(eq=False, repr=False)
class Text(ParsedSetting[str]):
    """Text that ``parse`` may change or reject."""

    parse: Callable[[str], str] = str


@dataclass(eq=False, repr=False)
class Integer(SettingType[int]):
    """A whole number between two bounds (inclusive)."""

    least: int = 0
    most: int = 2**63 - 1
    #: Returns the number that was probably meant by a text, for a hint.
    suggest: Callable[[str], str] | None = None
    unit: str = ""

    def read(self, node: yaml.Node, *_context: object) -> int:
        """Return the number, which may be quoted."""
        is_text = isinstance(node, yaml.ScalarNode) and node.tag in (INTEGER, STRING)
        text = str(node.value).strip() if is_text else ""
        if not re.fullmatch(r"-?(0|[1-9][0-9]*)", text):
            if text and node.tag == INTEGER:
                raise SettingError(
                    f"{format_node(node)} is read as {describe_value(node)}",
                    "write a plain decimal number: YAML 1.1 reads a leading 0 as octal, and colons "
                    "as base 60",
                )
            message = f"expected a whole number, got {describe_value(node)}"
            raise SettingError(message, self._suggest_number(text))
        # Python does not convert text with thousands of digits.
        if len(text) > len(str(self.most)) or not self.least <= int(text) <= self.most:
            message = f"{format_node(node)} is not between {self.least} and {self.most}"
            raise SettingError(message)
        return int(text)

    def _suggest_number(self, text: str) -> str:
        """Suggest the only number in the text if it is valid; otherwise ask for digits."""
        if self.unit:
            return f"write a number of {self.unit}, without a unit"
        numbers = re.findall(r"[1-9][0-9]{0,17}", (self.suggest and self.suggest(text)) or text)
        if len(numbers) == 1 and self.least <= int(numbers[0]) <= self.most:
            return f"write {numbers[0]}"
        return "use only digits"


class Boolean(SettingType[bool]):
    """True or false, in a spelling that all versions of YAML accept."""

    def read(self, node: yaml.Node, *_context: object) -> bool:
        """Return the boolean, which may be quoted."""
        if isinstance(node, yaml.ScalarNode) and node.value in BOOLEANS:
            return BOOLEANS[node.value]
        hint = "write true or false; yes, no, on and off are not booleans in YAML 1.2"
        raise SettingError(f"expected a boolean, got {format_node(node)!r}", hint)


@dataclass(eq=False, repr=False)
class OneOf(SettingType[str]):
    """One word of a fixed list."""

    words: tuple[str, ...]
    #: Invalid words that users may write, and the valid word to suggest for each.
    aliases: Mapping[str, str] = field(default_factory=dict)
    #: Words that are read, so that a check can explain why they do not work. Hints omit them.
    unsupported: tuple[str, ...] = ()
    #: Returns why an invalid word is not a misspelling of a valid one, or an empty text.
    explain: Callable[[str], str] = lambda _: ""

    def read(self, node: yaml.Node, *_context: object) -> str:
        """Return the word."""
        word = format_node(node).strip().lower()
        if isinstance(node, yaml.ScalarNode) and word in (*self.words, *self.unsupported):
            return word
        hint = f"use one of: {', '.join(self.words)}"
        if word in self.aliases:
            hint = f"write {self.aliases[word]}"
        elif reason := self.explain(word):
            raise SettingError(f"{format_node(node)!r} {reason}", hint)
        elif nearest := find_nearest(word, self.words):
            hint = f"did you mean {nearest}?"
        raise SettingError(f"{format_node(node)!r} is not a valid value", hint)


def _split_text(item: ParsedSetting[Any], node: yaml.Node) -> list[yaml.Node]:
    """Return the items of a list that is written as text, such as ``10.0.0.1, 10.0.0.2``.

    They are on separate lines, or separated by commas or spaces.
    """
    text = trim(node.value)
    lines = [line for line in map(str.strip, text.splitlines()) if line and line[0] != "#"]
    splits = (lines, re.split("[,;]", text), text.split())
    readings = dict.fromkeys(tuple(filter(None, map(str.strip, words))) for words in splits)
    valid = [words for words in readings if all(map(item.accepts, words))]
    if len(valid) > 1:
        hint = "write each item on its own line, starting with a dash and a space"
        raise SettingError("could be read as one item or several", hint)
    # If no reading is valid, the items of the first one with several are reported.
    words = valid[0] if valid else max(readings, key=lambda words: len(words) > 1)
    return [yaml.ScalarNode(STRING, word, node.start_mark, node.end_mark) for word in words]


@dataclass(eq=False, repr=False)
class ListOf[T](SettingType[tuple[T, ...]]):
    """A list of items of the same type, as a tuple."""

    item: SettingType[T]
    at_least: int = 0
    at_most: int | None = None
    #: The hint if there are more than ``at_most`` items.
    hint: str = ""

    def read(self, node: yaml.Node, path: Path, reader: SpecReader) -> tuple[T, ...]:
        """Return the items."""
        nodes, is_text = node.value, isinstance(node, yaml.ScalarNode) and node.tag == STRING
        if not isinstance(node, yaml.SequenceNode):
            if not (is_text and isinstance(self.item, ParsedSetting)):
                raise _explain_type(self, node, "a list")
            nodes = _split_text(self.item, node)
        elif isinstance(self.item, ParsedSetting):
            nodes = []
            for item in node.value:  # an item may have several lines, as authorized_keys has
                has_lines = isinstance(item, yaml.ScalarNode) and "\n" in item.value.strip()
                nodes += _split_text(self.item, item) if has_lines else [item]
        if len(nodes) < self.at_least:
            message = f"expected {self.at_least} or more items, got {len(nodes)}"
            raise SettingError(message)
        if self.at_most is not None and len(nodes) > self.at_most:
            message = f"expected at most {self.at_most} items, got {len(nodes)}"
            raise SettingError(message, self.hint)
        return tuple(
            reader.read(self.item, item, (*path, index)) for index, item in enumerate(nodes)
        )


def _read_entries(
    node: yaml.Node, path: Path, reader: SpecReader
) -> Iterator[tuple[str, yaml.Node, Path]]:
    """Yield key, value and path of a mapping's entries. Report invalid and duplicate keys."""
    first_lines: dict[str, int] = {}
    for key, value in node.value:
        name = str(key.value) if isinstance(key, yaml.ScalarNode) else "?"
        key_path = (*path, name)
        reader.record_place(key, key_path)
        if not isinstance(key, yaml.ScalarNode):
            reader.report_error(key_path, f"expected a name as key, got {format_node(key)}")
        elif key.tag == MERGE:
            message = "imagegen does not support merge keys (`<<`), which are not part of YAML 1.2"
            reader.report_error(key_path, message, "write these settings in full")
        elif name in first_lines:
            first = f"first defined on line {first_lines[name]}"
            message = f"duplicate key, {first}; YAML would silently use the last one"
            is_item = bool(path) and isinstance(path[-1], int)
            hint = explain_duplicate(node, key, value, is_item=is_item)
            reader.report_error(key_path, message, hint)
        else:
            first_lines[name] = key.start_mark.line + 1
            yield name, value, key_path


@dataclass(eq=False, repr=False)
class MappingOf[Key, T](SettingType[Mapping[Key, T]]):
    """A mapping from any names to values of the same type."""

    key: SettingType[Key]
    value: SettingType[T]

    def read(self, node: yaml.Node, path: Path, reader: SpecReader) -> Mapping[Key, T]:
        """Return the mapping."""
        if not isinstance(node, yaml.MappingNode):
            raise _explain_type(self, node, "a mapping of settings")
        result = {}
        for name, value_node, value_path in _read_entries(node, path, reader):
            key_node = yaml.ScalarNode(
                STRING, name, reader.partial_spec.places[value_path].start_mark
            )
            key = reader.read(self.key, key_node, value_path, keep=False)
            # Ignore a key without a value.
            if value_node.tag != NULL or not isinstance(self.value, AnyValue):
                result[key] = reader.read(self.value, value_node, value_path)
        return result


class MergedMapping(MappingOf[str, Any]):
    """A mapping that may be given as files and mappings, which are merged before it is read."""


@dataclass(eq=False, repr=False)
class Section[T](SettingType[T]):
    """A mapping whose keys are the fields of a dataclass (:func:`declare_setting`)."""

    cls: type[T]

    @property
    def settings(self) -> dict[str, Mapping[str, Any]]:
        """Return the declaration of each setting. The field of `for`, a keyword, is `for_`."""
        declared = fields(self.cls)  # type: ignore[arg-type]  # a dataclass
        return {item.name.rstrip("_"): item.metadata for item in declared if item.metadata}

    def read(self, node: yaml.Node, path: Path, reader: SpecReader) -> T:
        """Return an instance of the dataclass."""
        if not isinstance(node, yaml.MappingNode):
            raise _explain_type(self, node, "a mapping of settings")
        settings = self.settings
        values: dict[str, Any] = {}
        guessed = set()
        for name, value_node, value_path in _read_entries(node, path, reader):
            if name not in settings and (dash := _find_item_without_dash(node, name)):
                reader.report_error(value_path, "unknown setting", suggest_dash(dash))
            elif name not in settings:
                guessed.add(reader.report_unknown(value_path, self, value_node))
            # `key:` without a value means the default.
            elif value_node.tag != NULL or settings[name]["required"]:
                values[name] = reader.read(settings[name]["kind"], value_node, value_path)
        for name, setting in settings.items():
            if name not in values and not setting["required"]:
                reader.partial_spec.add((*path, name), setting["default"])
            elif name not in values:
                values[name] = None
                if name not in guessed:
                    reader.report_error(path, f"{name} is missing", setting["doc"])
        arguments = {f"{name}_" if iskeyword(name) else name: values[name] for name in values}
        return self.cls(**arguments)


class AnyValue(SettingType[Any]):
    """Any JSON value, for documents that imagegen passes on to other programs."""

    def read(self, node: yaml.Node, path: Path, reader: SpecReader) -> Any:
        """Return the value as cloud-init will load it, or report that JSON cannot represent it."""
        if isinstance(node, yaml.MappingNode):
            entries = _read_entries(node, path, reader)
            return {
                name: reader.read(self, value, value_path) for name, value, value_path in entries
            }
        if isinstance(node, yaml.SequenceNode):
            return [reader.read(self, item, (*path, n)) for n, item in enumerate(node.value)]
        assert isinstance(node, yaml.ScalarNode)  # tells mypy that no other kind is left
        # YAML 1.1 reads digits with colons as a base-60 number.
        is_portable = node.tag == STRING or (node.tag in JSON_TAGS and ":" not in node.value)
        with suppress(ValueError):
            value = construct_value(node)
            limit = 2**64 if isinstance(value, int) else inf
            if is_portable and not (isinstance(value, int | float) and not abs(value) < limit):
                return value
        message = f"{format_node(node)} is read as {describe_value(node)}"
        raise SettingError(f"{message}, which other parsers may not accept", "quote it")


def _find_item_without_dash(mapping: yaml.Node, name: str) -> int | None:
    """Return the line of an item with this key that missing indentation put outside its list."""
    item_keys: list[str] = []
    line = None
    for key, value in mapping.value[:SEARCHED_KEYS]:
        if key.value in item_keys:
            line = key.start_mark.line if key.value == item_keys[0] else line
            if key.value == name:
                return line
        elif isinstance(value, yaml.SequenceNode) and value.value and not value.flow_style:
            last, is_level = value.value[-1], value.start_mark.column == key.start_mark.column
            entries = last.value if is_level and isinstance(last, yaml.MappingNode) else ()
            item_keys, line = [str(item_key.value) for item_key, _ in entries], None
        else:
            item_keys = []
    return None


def _explain_pem(kind: SettingType[Any], path: Path) -> tuple[str, str]:
    """Return a message and a hint for a certificate or key in place of the name of its file."""
    message = "must be a file name, not the text of a certificate or key"
    name = "-".join(str(part) for part in path[1:] if part not in ("imports", "members", "files"))
    if isinstance(kind, Section) and "certificate" in kind.settings:
        written = f"`{path[-1]}: {{certificate: {name}.pem, key: {name}-key.pem}}`"
        return (
            message,
            f"save the certificate and its key as files next to the spec, and write {written}",
        )
    if not isinstance(kind, ParsedSetting) or "files" in path:
        return message, "save the text as a file next to the spec, and refer to it in pki.imports"
    mode = ", with mode 0600" if "key" in str(path[-1]) else ""
    return message, (
        f"decode the text if it is base64, save it as a file next to the spec{mode}, and write"
        f" `{path[-1]}: {name}.pem`"
    )


def _means_off(node: yaml.Node, kind: SettingType[Any]) -> bool:
    """Tell whether an invalid value is one with which other tools turn a setting off."""
    words = ("", "0", "0s", "0m", "0h") if isinstance(kind, ParsedSetting) else ("",)
    return isinstance(node, yaml.ScalarNode) and node.value in words


def _is_optional(kind: SettingType[Any] | None, path: Path) -> bool:
    """Tell whether the setting at a path may be left out."""
    is_optional = False
    for part in path:
        if isinstance(kind, Section) and (setting := kind.settings.get(str(part))):
            is_optional, kind = not setting["required"], setting["kind"]
        elif isinstance(kind, ListOf):
            is_optional, kind = False, kind.item
        else:
            return isinstance(kind, MappingOf)
    return is_optional


def _has_foreign_comment(kind: SettingType[Any], node: yaml.Node) -> bool:
    """Tell whether a value would be valid without the non-YAML comment at its end."""
    if not isinstance(node, yaml.ScalarNode) or isinstance(kind, Section | ListOf | MappingOf):
        return False
    value, *comment = re.split(rf"\s{FOREIGN_COMMENT}", node.value, maxsplit=1)
    with suppress(SettingError):
        if comment and not node.style:
            kind.read(yaml.ScalarNode(STRING, value.strip()), (), SpecReader(""))
            return True
    return False


def _explain_type(kind: SettingType[Any], node: yaml.Node, expected: str) -> SettingError:
    """Return the error for a node that is not the mapping or list that its type requires."""
    hint = f"write {format_example(kind, 'value')}"
    if isinstance(kind, ListOf) and isinstance(kind.item, Section):
        items = [
            *islice(_split_items(kind.item, node) or _convert_node(kind.item, node), kind.at_most)
        ]
        items = items or [format_example(kind.item, "")]
        hint = "\n  - ".join(("write each item on its own line:", *items))
    elif isinstance(kind, Section) and isinstance(node, yaml.ScalarNode):
        converted = (f"write {item}" for item in _convert_node(kind, node))
        hint = suggest_colon(node.value, kind.settings)[1] or next(converted, hint)
    elif isinstance(kind, Section | MappingOf) and {*map(type, node.value)} == {yaml.MappingNode}:
        hint = "remove the dash" if len(node.value) == 1 else "remove the dashes"
    # A document that is written as text may have passwords.
    is_document = isinstance(kind, MappingOf) and re.search(r"\n|: ", format_node(node))
    found = "a block of text" if is_document else repr(format_node(node))
    return SettingError(f"expected {expected}, got {found}", hint)


def _split_items(section: Section[Any], node: yaml.Node) -> list[str]:
    """Return the items of a list in which every dash is missing, which YAML reads as a mapping."""
    items: list[dict[str, str]] = []
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        name = str(key.value).removeprefix("-")
        if name not in section.settings or not (text := format_flow(value)):
            return []
        if not items or name in items[-1]:
            items.append({})
        items[-1][name] = f"{name}: {text}"
    return [f"{{{', '.join(item.values())}}}" for item in items]


def _convert_node(section: Section[Any], node: yaml.Node) -> Iterator[str]:
    """Yield the sections in other notations: a text, or a mapping from names to values."""
    if isinstance(node, yaml.ScalarNode):
        yield from convert_lines(section, node.value)
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        settings = chain(*value.value) if isinstance(value, yaml.MappingNode) else (value,)
        text = " ".join(map(format_node, (key, *settings)))
        yield from islice(convert_lines(section, text), 1)


def convert_lines(section: Section[Any], text: str) -> Iterator[str]:
    """Yield the sections in a text from another tool, such as CSV or /etc/hosts, in YAML.

    Each word is the value of one required setting. The last setting is checked first, because an
    address also looks like a name.
    """
    kinds = {name: item["kind"] for name, item in section.settings.items() if item["required"]}
    for line in text.splitlines() if kinds else ():
        if re.search(r"\b(localhost|ip6-\w+)\b", line):  # in every /etc/hosts
            continue
        values: dict[str, str] = {}
        full_name = ""
        for word in re.split(r"[\s,;|=]+", _MEMBER_STATE.sub("", line)):
            for name, kind in reversed(kinds.items()):
                if isinstance(kind, ParsedSetting) and (value := kind.correct(word)):
                    if name == "name" and name not in values and "dns_names" in section.settings:
                        full_name = word.lower() if re.fullmatch(_FULL_NAME, word) else ""
                    values.setdefault(name, f'"{value}"' if ":" in value else value)
                    break
            if len(values) == len(kinds):
                entries = [f"{name}: {values[name]}" for name in kinds]
                entries += [f"dns_names: [{full_name}]"] if full_name else []
                yield f"{{{', '.join(entries)}}}"
                values = {}


def format_example(kind: SettingType[Any], name: str) -> str:
    """Return the notation for a value of a type, with placeholders in capitals."""
    match kind:
        case ListOf():
            return f"[{format_example(kind.item, name)}]"
        case MappingOf():
            return f"{{NAME: {format_example(kind.value, 'value')}}}"
        case Section():
            settings = list(kind.settings.items())
            shown = [item for item in settings if item[1]["required"]] or settings[:1]
            texts = (f"{name}: {format_example(item['kind'], name)}" for name, item in shown)
            return f"{{{', '.join(texts)}}}"
    return "true" if isinstance(kind, Boolean) else name.upper()


def _list_paths(section: Section[Any]) -> list[Path]:
    """Return the paths of all settings in a section, without the indexes of lists."""
    paths: list[Path] = []
    for name, setting in section.settings.items():
        kind = setting["kind"].item if isinstance(setting["kind"], ListOf) else setting["kind"]
        inner = _list_paths(kind) if isinstance(kind, Section) else []
        paths += [(name,), *((name, *path) for path in inner)]
    return paths


def declare_setting(kind: SettingType[Any], doc: str, *, default: Any = None) -> Any:
    """Declare a dataclass field as an optional setting of a spec.

    ``doc`` describes the setting in the schema. Lists and mappings are empty by default.
    """
    if default is None:
        default = () if isinstance(kind, ListOf) else {} if isinstance(kind, MappingOf) else None
    metadata = {"kind": kind, "doc": doc, "required": False, "default": default}
    if isinstance(default, dict):
        return field(default_factory=dict, metadata=metadata)
    return field(default=default, metadata=metadata)


def declare_required(kind: SettingType[Any], doc: str) -> Any:
    """Declare a dataclass field as a required setting. ``doc`` is the hint if it is missing."""
    return field(metadata={"kind": kind, "doc": doc, "required": True, "default": None})
