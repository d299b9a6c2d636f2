#!/usr/bin/env python3
"""Print the files of an image that contain a private key: private_keys.py ROOT.

Manuals and libraries also contain the first line of a key, so the rest has to be complete.
"""

from __future__ import annotations

import base64
import binascii
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

TREES = ("etc", "home", "root", "opt", "srv", "var", "usr/local")
#: Only this directory is searched for binary keys, such as DER and PKCS #12.
KEY_DIRECTORY = "etc/ssl/private"
JAVA_KEY_STORE = b"\xfe\xed\xfe\xed"
FIRST_LINE = "-----BEGIN [A-Z ]*PRIVATE KEY-----"
BLOCK = re.compile(FIRST_LINE.encode() + rb"((?:(?!-----).){48,20000})-----END", re.DOTALL)
ENCRYPTION_HEADERS = re.compile(rb"Proc-Type:.*DEK-Info: *[\w-]+,[0-9A-Fa-f]+", re.DOTALL)
#: What separates the lines of a key, also in JSON and in source code.
LAYOUT = re.compile(rb"""\\+[nr]|[\s"'\\,#]""")
#: The size in bytes of an Ed25519 key without a comment.
SHORTEST_OPENSSH_KEY = 234


def is_der_sequence(data: bytes) -> bool:
    """Tell whether the data is an ASN.1 sequence with the length that it declares."""
    if len(data) < 2 or data[0] != 0x30:
        return False
    if data[1] < 0x80:
        return len(data) == 2 + data[1]
    start = 2 + data[1] - 0x80
    return len(data) == start + int.from_bytes(data[2:start], "big")


def is_key(body: bytes) -> bool:
    """Tell whether the text between the first and the last line of a block is a whole key."""
    body, is_encrypted = ENCRYPTION_HEADERS.subn(b"", body)
    try:
        data = base64.b64decode(LAYOUT.sub(b"", body), validate=True)
    except binascii.Error:
        return False
    if data.startswith(b"openssh-key-v1\0"):
        return len(data) >= SHORTEST_OPENSSH_KEY
    return bool(is_encrypted) or is_der_sequence(data)


def find_keys(root: Path) -> Iterator[Path]:
    """Yield the files with a private key."""
    search = ["grep", "-rlsE", "-e", FIRST_LINE, *(str(root / tree) for tree in TREES)]
    matches = subprocess.run(search, stdout=subprocess.PIPE, errors="surrogateescape", check=False)  # noqa: S603
    for path in map(Path, matches.stdout.splitlines()):
        if any(map(is_key, BLOCK.findall(path.read_bytes()))):
            yield path
    for path in filter(Path.is_file, root.glob(f"{KEY_DIRECTORY}/**/*")):
        content = path.read_bytes()
        if is_der_sequence(content) or content.startswith(JAVA_KEY_STORE):
            yield path


if __name__ == "__main__":
    image = Path(sys.argv[1])
    try:
        for key in sorted(set(find_keys(image))):
            print(Path("/", key.relative_to(image)))
    except OSError as error:
        sys.exit(f"verify.sh: {error.filename}: {error.strerror}")
