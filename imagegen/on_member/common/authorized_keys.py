"""Read the lines of `authorized_keys`: those of a spec, and those that a member has."""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

#: A text in double quotes. For sshd, a backslash escapes only a double quote.
QUOTED_VALUE = r'"(?:[^"\\]|\\"|\\(?!"))*"'
KEY_LINE = re.compile(
    rf'[ \t]*(?!#)(?:(?P<options>(?:[^\s"]|{QUOTED_VALUE})+)[ \t]+)??'
    r"(?P<kind>[\w@.-]+)[ \t]+(?P<data>AAAA[A-Za-z0-9+/=]*)(?P<comment>\s.*)?"
)
#: In the forced command that cloud-init gives to root's copies of the default user's keys.
REDIRECTION = re.compile(r'Please login as the user \\"([^\\]+)')
#: Stands for the image's default user, whose name only the machine knows.
DEFAULT_USER = "default"


class AuthorizedKey(NamedTuple):
    """A line of `authorized_keys`."""

    line: str
    options: str
    #: The type, such as ssh-ed25519.
    kind: str
    #: The key in base64, and its fingerprint as ssh-keygen prints it.
    data: str
    fingerprint: str
    comment: str

    def describe(self) -> str:
        """Return the fingerprint and the comment."""
        comment = "".join(filter(str.isprintable, self.comment))
        return f"{self.fingerprint} ({comment})" if comment else self.fingerprint


def parse_keys(lines: Iterable[str]) -> list[AuthorizedKey]:
    """Return the keys in these lines, without comments and damaged lines."""
    keys = []
    for match in filter(None, map(KEY_LINE.fullmatch, lines)):
        with suppress(ValueError):
            digest = hashlib.sha256(base64.b64decode(match["data"])).digest()
            key = AuthorizedKey(
                line=match.string,
                options=match["options"] or "",
                kind=match["kind"],
                data=match["data"],
                fingerprint=f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}",
                comment=(match["comment"] or "").strip(),
            )
            keys.append(key)
    return keys
