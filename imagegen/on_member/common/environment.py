"""Parse and edit environment files by the rules of systemd's ``EnvironmentFile=``.

imagegen and its scripts both use this module, so they agree on what a member's etcd reads.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

# A value can begin with several quoted parts. The rest of it is unquoted. The end of the file
# closes an open quote.
_SINGLE = r"'(?P<single>[^']*)(?:'|\Z)"
_DOUBLE = r'"(?P<double>(?:[^"\\]|\\.)*)(?:"|\\?\Z)'
_QUOTED = re.compile(f"[ \t]*(?:{_SINGLE}|{_DOUBLE})", re.DOTALL)
# Blanks belong to the value, except at the end of the line.
_REST = r"[ \t]*(?P<rest>(?:[^\\ \t\n\r]+|\\.|[ \t]+(?![ \t\n\r]|\Z))*)(?:\\\Z|[ \t]*(?=[\n\r]|\Z))"
#: A comment, an assignment with all its lines, or a line that systemd ignores.
ENV_LINE = re.compile(
    r"[ \t]*(?:"
    r"(?P<comment>[#;][^\n\r]*)"
    rf"|(?P<key>[^=\n\r]+?)[ \t]*=(?P<quoted>(?:{_QUOTED.pattern})*){_REST}"
    r"|[^\n\r]+)\r?\n?",
    re.DOTALL,
)
# The backslash is removed before any character outside quotes, and together with a line end.
_ESCAPED = re.compile(r"\\(?:[\n\r]|(.))")
_ESCAPED_IN_QUOTES = re.compile(r'\\(?:\n|(["\\$`]))')


def parse_environment(text: str) -> dict[str, str]:
    """Return the variables of a file.

    Like systemd, this ignores lines without ``=`` and invalid variable names, and uses the last of
    several assignments.
    """
    values: dict[str, str] = {}
    for line in ENV_LINE.finditer(text):
        key, quoted, rest = line.group("key", "quoted", "rest")
        if key and _NAME.fullmatch(key):
            values[key] = (quoted and _remove_quotes(quoted)) + _ESCAPED.sub(r"\1", rest)
    return values


def _remove_quotes(quoted: str) -> str:
    return "".join(
        part["single"] or _ESCAPED_IN_QUOTES.sub(r"\1", part["double"] or "")
        for part in _QUOTED.finditer(quoted)
    )


def edit_environment(text: str, lines: Mapping[str, str]) -> str:
    """Return a file with a new line for each of these variables. An empty line removes it."""
    kept = ENV_LINE.sub(lambda line: "" if line["key"] in lines else line[0], text)
    if not kept.endswith("\n"):
        kept += "\n"
    if kept.endswith("\\\n"):  # the last line would continue on the first new one
        kept += "\n"
    return kept + "".join(f"{line}\n" for line in lines.values() if line)
