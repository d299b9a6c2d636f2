"""Let a renewal replace the backups' certificate, but not apply an edit of `backup.client`."""

from __future__ import annotations

from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import ApplyConfig
from imagegen.on_member.common.crls import openssl
from imagegen.on_member.common.openssl import is_key_of
from imagegen.on_member.scripts.new_files import NewFile


def drop_other_client(config: ApplyConfig, files: list[NewFile]) -> list[NewFile]:
    """Return the files without the backups' certificate and key, unless the member can use them."""
    renewed = [file for file in files if str(file.path) in config["renewed_client"]]
    if not renewed or is_same_client(*renewed):
        return files
    return [file for file in files if file not in renewed]


def is_same_client(certificate: NewFile, key: NewFile | None = None) -> bool:
    """Tell whether a certificate has the subject of the installed one, and will have its key."""
    new, installed = certificate.content or b"", read_file(certificate.path)
    if not installed or read_subject(new) != read_subject(installed):
        return False
    if key and key.content:
        return is_key_of(new, key.content)
    return is_key_of(new, read_file(Path(certificate.entry["key"])))


def read_subject(certificate: bytes) -> str:
    """Return the subject of a certificate."""
    return openssl(certificate, "x509", "-noout", "-subject", "-nameopt", "sep_multiline")
