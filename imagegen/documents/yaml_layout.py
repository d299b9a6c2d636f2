"""Lay out files and commands as YAML that a person can review line by line."""

import re
from functools import lru_cache
from textwrap import indent as indent_lines

import yaml

from imagegen.base.yaml import DUMPER, format_yaml_scalar, format_yaml_word

#: Words that are text for PyYAML, but a boolean or a number for parsers such as that of kubectl.
_AMBIGUOUS = re.compile(r"(?i)([yn]|[-+]?(0[box][\da-f_]+|(\d[\d_]*\.?|\.\d)\d*(e[-+]?\d+)?))$")


class _PortableDumper(DUMPER):  # type: ignore[misc]
    """A dumper that also quotes the words that only other parsers would misread."""


_PortableDumper.add_implicit_resolver("!ambiguous", _AMBIGUOUS, None)


@lru_cache(maxsize=64)  # all members have the same long programs
def format_yaml_text(value: str, indent: int) -> str:
    """Format text as a literal block if possible, otherwise in quotes. Both keep its lines."""
    if "\n" not in value:
        return format_yaml_scalar(value)
    if _is_literal(value):
        header = "|" if value.endswith("\n") else "|-"
        return f"{header}\n" + indent_lines(value.removesuffix("\n"), " " * indent)
    lines = (format_yaml_scalar(line)[1:-1] for line in value.splitlines(keepends=True))
    # A backslash continues a line, or keeps the blank at its beginning.
    text = "\\\n".join(re.sub("^ ", r"\\ ", line) for line in lines)
    return '"\\\n' + indent_lines(f'{text}"', " " * indent)


def _is_literal(value: str) -> bool:
    """Tell whether a literal block can represent a text exactly.

    It needs printable lines without trailing blanks, which an editor might remove.
    """
    return (
        value.isascii()
        and value[:1].strip() != ""
        and not value.endswith(("\n\n", " ", "\t"))
        and value.replace("\n", "").replace("\t", "").isprintable()
        and not any(blank in value for blank in (" \n", "\t\n"))
    )


def format_yaml_command(command: str) -> str:
    """Format shell commands as an entry of `bootcmd` or `runcmd`."""
    if "\n" in command:
        return format_yaml_text(command, 4)
    return format_yaml_word(command)


def format_yaml_entry(entry: object) -> str:
    """Format a file or a command of the site as an entry of its list."""
    if isinstance(entry, dict):
        lines = [f"{format_yaml_word(key)}: {_format_value(entry[key], 6)}" for key in entry]
    elif isinstance(entry, list) and any("\n" in str(word) for word in entry):
        lines = [f"- {_format_value(word, 6)}" for word in entry]
    else:
        lines = [_format_value(entry, 4)]
    return "\n    ".join(lines)


def _format_value(value: object, indent: int) -> str:
    return format_yaml_text(value, indent) if isinstance(value, str) else format_yaml_scalar(value)


def format_yaml_block(value: object) -> str:
    """Format a structure as YAML, with one setting on each line."""
    text: str = yaml.dump(value, Dumper=_PortableDumper, sort_keys=False, default_flow_style=False)
    return text.rstrip("\n")
