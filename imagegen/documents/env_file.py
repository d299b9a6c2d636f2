"""Read and write environment files for systemd's ``EnvironmentFile=`` (systemd.exec(5)).

The operator reads ``/etc/default/etcd`` too, and may source it in a shell. So this module writes
only text that means the same to systemd and to ``/bin/sh``, whose syntax differs.
"""

import re

from imagegen.on_member.common.environment import ENV_LINE, parse_environment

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
    """Parse an environment file that must mean the same to all versions of systemd."""
    if any(line["comment"].endswith("\\") for line in ENV_LINE.finditer(text) if line["comment"]):
        # https://github.com/systemd/systemd/issues/27975
        raise ValueError(
            "a comment ends in a backslash, so systemd before version 254 would ignore the"
            " next line"
        )
    return parse_environment(text)
