"""Find the files of a build that contain private keys, in any of the targets' encodings."""

import base64
import gzip
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

from imagegen.documents.backup_files import SECRET_NAMES
from imagegen.documents.output_names import BUNDLE_DISC, KEYS, SNAPSHOT_DISC

_KEY = b"PRIVATE KEY-----"
_GZIP = b"\x1f\x8b"
#: Base64 that is long enough for a private key.
_BASE64 = re.compile(rb"[A-Za-z0-9+/]{150,}={0,2}")


def find_key_files(directory: Path, names: Iterable[str]) -> list[str]:
    """Return the names of those files in a cluster's output that contain a private key.

    The secrets for backups count too, if they are files beside a member's keys.
    """
    return [
        name
        for name in names
        if name not in (BUNDLE_DISC, SNAPSHOT_DISC)
        if _is_backup_secret(PurePosixPath(name)) or _holds_key((directory / name).read_bytes())
    ]


def _is_backup_secret(path: PurePosixPath) -> bool:
    return path.parent.name == KEYS and path.name in SECRET_NAMES


def _holds_key(data: bytes) -> bool:
    return _KEY in data or any(map(_holds_key, _decode(data)))


def _decode(data: bytes) -> Iterator[bytes]:
    """Yield the content of gzip data, or of each piece of base64 in other data."""
    if data.startswith(_GZIP):
        with suppress(OSError, EOFError, zlib.error):
            yield gzip.decompress(data)
        return
    for text in _BASE64.findall(data):
        with suppress(ValueError):
            yield base64.b64decode(text)
