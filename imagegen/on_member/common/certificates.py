"""Install a certificate, and if necessary its private key, while etcd uses them."""

from __future__ import annotations

import os
from pathlib import Path

from imagegen.on_member.common.crls import PEM_CERTIFICATE, list_certificates
from imagegen.on_member.common.files import link, open_path, write_file


def read_file(path: str | Path) -> bytes:
    """Return a file's content, which is empty if it is missing. Do not follow a user's link."""
    if not os.path.lexists(path):
        return b""
    with os.fdopen(open_path(path), "rb") as file:
        return file.read()


def is_combined(path: Path, key_path: Path) -> bool:
    """Tell whether `install_certificate` was interrupted while one file had both parts."""
    return key_path.is_symlink() and key_path.resolve() == path.resolve()


def read_key(path: Path, key_path: Path) -> bytes:
    """Return the file with the private key of the certificate at ``path``."""
    return read_file(path if is_combined(path, key_path) else key_path)


def install_certificate(path: Path, certificate: bytes, key_path: Path, key: bytes = b"") -> None:
    """Replace a certificate, and its private key if one is given.

    For a moment, one file contains both, and the key's path is a link to it. So a single rename
    changes both at once. At every other moment the two paths contain a matching pair too, and a
    power cut never leaves a pair that etcd cannot start with. A TLS handshake fails if it reads one
    path before the rename and the other one after it; the client then connects again.
    """
    if is_combined(path, key_path):
        key = key or PEM_CERTIFICATE.sub(b"", read_file(path)).lstrip()
    if key:
        status = key_path.stat()
        access = status.st_mode & 0o777, (status.st_uid, status.st_gid)
        if not is_combined(path, key_path):
            old_certificate = b"".join(list_certificates(read_file(path)))
            write_file(path, old_certificate + read_file(key_path), *access)
            link(key_path, path.name)
        write_file(path, certificate + key, *access)
        write_file(key_path, key, *access)
    write_file(path, certificate)
