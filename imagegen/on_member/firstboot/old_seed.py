"""Keep a member's files if cloud-init has found a seed of imagegen that does not call seed.sh.

This runs after cloud-init's local stage, when only its cache has the user-data. It has no effect if
cloud-init finds its datasource only in the network stage.
"""

from __future__ import annotations

import email
import gzip
import pickletools
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.processes import run_program

CACHE = Path("/var/lib/cloud/instance/obj.pkl")
SEED_SCRIPT = "/usr/local/lib/imagegen/seed.sh"


def list_documents(cache: bytes) -> Iterator[str]:
    """Yield the texts in a pickle, without gzip and MIME. The pickle is not loaded."""
    for _, value, _ in pickletools.genops(cache):
        data = value.encode(errors="replace") if isinstance(value, str) else value
        if isinstance(data, bytes):
            with suppress(OSError, EOFError):
                data = gzip.decompress(data)
            for part in email.message_from_bytes(data).walk():
                yield str(part.get_payload(decode=True))


def has_old_seed(cache: bytes) -> bool:
    """Tell whether user-data writes imagegen's drop-in for etcd, without asking the script."""
    # The cache can also have single values of the previous instance's user-data.
    documents = (text for text in list_documents(cache) if "write_files" in text)
    return any(
        "etcd.service.d/10-imagegen.conf" in text and SEED_SCRIPT not in text for text in documents
    )


if __name__ == "__main__" and exists(CACHE) and has_old_seed(CACHE.read_bytes()):
    run_program("/bin/sh", SEED_SCRIPT, "keep_files")
