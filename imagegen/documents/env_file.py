"""Read and write environment files for systemd's ``EnvironmentFile=`` (systemd.exec(5)).

The operator reads ``/etc/default/etcd`` too, and may source it in a shell. So this module writes
only text that means the same to systemd and to ``/bin/sh``, whose syntax differs.
"""

from __future__ import annotations

import re

# Characters without a special meaning in a value. The tilde is not among them, because the shell
# expands it.
_PLAIN = re.compile(r"[A-Za-z0-9_@%+=:,./\[\]-]+")

#: Characters that systemd rejects: NUL, BOM, surrogates and noncharacters.
_REJECTED = re.compile(
    "[\0\ufeff\ud800-\udfff\ufdd0-\ufdef"
    + "".join(
        f"{chr(plane | 0xFFFE)}{chr(plane | 0xFFFF)}" for plane in range(0, 0x110000, 0x10000)
    )
    + "]"
)

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

# A value can begin with several quoted parts. The rest of it is unquoted. The end of the file
# closes an open quote.
_SINGLE = r"'(?P<single>[^']*)(?:'|\Z)"
_DOUBLE = r'"(?P<double>(?:[^"\\]|\\.)*)(?:"|\\?\Z)'
_QUOTED = re.compile(f"[ \t]*(?:{_SINGLE}|{_DOUBLE})", re.DOTALL)
# Blanks belong to the value, except at the end of the line.
_REST = r"[ \t]*(?P<rest>(?:[^\\ \t\n\r]+|\\.|[ \t]+(?![ \t\n\r]|\Z))*)(?:\\\Z|[ \t]*(?=[\n\r]|\Z))"
_LINE = re.compile(
    r"[ \t]*(?:"
    r"(?P<comment>[#;][^\n\r]*)"
    rf"|(?P<key>[^=\n\r]+?)[ \t]*=(?P<quoted>(?:{_QUOTED.pattern})*){_REST}"
    r"|[^\n\r]+)",
    re.DOTALL,
)
# The backslash is removed before any character outside quotes, and together with a line end.
_ESCAPED = re.compile(r"\\(?:[\n\r]|(.))")
_ESCAPED_IN_QUOTES = re.compile(r'\\(?:\n|(["\\$`]))')


def quote_env(value: str) -> str:
    """Quote a value for the right-hand side of an assignment.

    Raises:
        ValueError: systemd rejects a character. It would ignore the assignment or the whole file.
    """
    if _PLAIN.fullmatch(value):
        return value
    if rejected := _REJECTED.search(value):
        raise ValueError(
            f"an environment file cannot contain the character U+{ord(rejected[0]):04X}"
        )
    # The shell's 'it'\''s' does not work here: after an unquoted character, systemd reads further
    # quotes literally.
    if "'" not in value:
        return f"'{value}'"
    return '"' + re.sub(r'["\\$`]', r"\\\g<0>", value) + '"'


def parse_env(text: str) -> dict[str, str]:
    """Parse an environment file by systemd's rules, to compare it with the intended settings.

    Like systemd, it ignores lines without ``=`` and invalid variable names, and uses the last of
    several assignments.
    """
    values: dict[str, str] = {}
    for line in _LINE.finditer(text):
        comment, key, quoted, rest = line.group("comment", "key", "quoted", "rest")
        if comment and comment.endswith("\\"):
            # https://github.com/systemd/systemd/issues/27975
            raise ValueError(
                "a comment ends in a backslash, so systemd before version 254 would ignore the"
                " next line"
            )
        if key and _NAME.fullmatch(key):
            values[key] = (quoted and _remove_quotes(quoted)) + _ESCAPED.sub(r"\1", rest)
    return values


def _remove_quotes(quoted: str) -> str:
    return "".join(
        part["single"] or _ESCAPED_IN_QUOTES.sub(r"\1", part["double"] or "")
        for part in _QUOTED.finditer(quoted)
    )
