"""The files that a script installs on a member, and checks that they fit the member."""

from __future__ import annotations

import base64
import gzip
import re
import zlib
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from imagegen.on_member.common.certificates import read_file, read_key
from imagegen.on_member.common.contract import ApplyConfig, FileEntry
from imagegen.on_member.common.crls import is_signed_crl, list_certificates, read_revoked_serials
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.going_back import (
    is_issued_earlier,
    is_revoked,
    list_lost_revocations,
    read_start,
)
from imagegen.on_member.common.openssl import is_key_of, is_trusted
from imagegen.on_member.common.paths import exists
from imagegen.on_member.scripts.questions import is_accepted_by_another
from imagegen.on_member.scripts.script import is_forced

#: The hint for a script whose CA is older than the member's.
OLDER_STORE = (
    "this script is from an outdated copy of the store. Use the newest copy. "
    'If it is lost, follow "The store is lost" in `imagegen docs recovery`'
)


class NewFile:
    """An entry of the member's list of files (imagegen.documents.member_files), with its content.

    The content of a secret is in a file next to the script. It is None if that file is missing,
    because the operator may have deleted it after an earlier run.
    """

    def __init__(self, entry: FileEntry, folder: Path) -> None:
        self.entry = entry
        self.path = Path(entry["path"])
        self.kind: str = entry["kind"]
        self.requires: str = entry["requires"]
        self.mode = int(entry["mode"], 8)
        self.source = folder / entry["beside"] if "beside" in entry else None
        self.content: bytes | None = None
        if not self.source:
            self.content = decode_content(entry["content"], entry["encoding"])
        elif exists(self.source):
            self.content = self.source.read_bytes()

    @property
    def is_new(self) -> bool:
        """Tell whether the member lacks this file, or has a different version."""
        if self.content is None:
            return False
        if self.path.is_symlink():
            return True
        installed = read_file(self.path)
        if source := identify_program(self.content):
            return identify_program(installed) != source
        return installed != self.content


def identify_program(content: bytes) -> bytes | None:
    """Return the part of an intact program's header that its real and its short form share."""
    header = re.match(rb"(#!.*\n# imagegen .*), file ([0-9a-f]+)\n", content)
    if header and zlib.crc32(content[header.end() :]) == int(header[2], 16):
        return header[1]
    return None


def decode_content(content: str, encoding: str) -> bytes:
    """Decode the content of a file, which has the same encodings as in user-data."""
    data = base64.b64decode(content) if encoding else content.encode()
    return gzip.decompress(data) if encoding.startswith("gz") else data


def stage_credentials(files: Iterable[NewFile], folder: Path) -> dict[str, str]:
    """Return where each new certificate, key and CA can be read before it is installed."""
    staged = {}
    for number, file in enumerate(files):
        if file.content is not None and file.kind in ("ca", "certificate", "key"):
            copy = file.source or folder / f"{number}.pem"
            if not file.source:
                copy.write_bytes(file.content)
            staged[str(file.path)] = str(copy)
    return staged


def check_new_files(
    files: Sequence[NewFile], staged: dict[str, str], member: str, may_go_back: Callable[[], bool]
) -> None:
    """Check that etcd on this member can use all files, and that none is older than its own.

    ``may_go_back`` tells whether an older certificate is welcome, because it undoes a mistake.
    """
    for file in files:
        if file.kind == "certificate":
            check_new_certificate(file, staged, member, may_go_back)
        elif file.kind == "crl":
            check_new_crl(file, staged)
        elif file.kind == "token-key" and file.content is None and not exists(file.path):
            raise FailedError(
                f"{file.path.name} is not in this script's directory; etcd cannot start without it"
            )


def check_new_certificate(
    file: NewFile, staged: dict[str, str], member: str, may_go_back: Callable[[], bool]
) -> None:
    """Check that a certificate fits the member's key and CA, or the new ones in this script."""
    ca, key = file.entry["ca"], file.entry["key"]
    new, installed = file.content or b"", read_file(file.path)
    if not is_trusted(new, staged.get(ca, ca)):
        raise FailedError(
            f"the new {file.path} has expired, is not yet valid, or is from a CA not in {ca}",
            f"compare the clocks. If they agree, {OLDER_STORE}",
        )
    if new == installed:
        return
    private_key = (
        Path(staged[key]).read_bytes() if key in staged else read_key(file.path, Path(key))
    )
    if not is_key_of(new, private_key):
        raise FailedError(
            f"the new certificate for {file.path} does not match {key}. Either this is the wrong "
            "machine, or the key was replaced, perhaps using another copy of the store",
            "if the key changed, create a new one: "
            f"imagegen certs renew SPEC --member {member} --new-keys",
        )
    if is_issued_earlier(new, installed) and not may_go_back():
        message = f"{file.path} is newer than the certificate in this script"
        raise FailedError(message, "use the newest script", kind="outdated-script")
    if is_revoked(new, file.path.parent.glob("*-crl.der")):
        message = f"the new certificate for {file.path} is revoked"
        raise FailedError(message, "use the newest script", kind="outdated-script")


def check_new_cas(config: ApplyConfig, files: Sequence[NewFile], tls: dict[str, str]) -> None:
    """Check that each new CA file still trusts the installed certificates."""
    cas = {str(file.path): file for file in files if file.kind == "ca"}
    for role in ("client", "peer"):
        ca, installed = cas.get(config["tls"][f"{role}_ca"]), config["tls"][f"{role}_cert"]
        if (
            not ca
            or is_forced()
            or is_trusted(read_file(installed), tls[f"{role}_ca"], "-no_check_time")
        ):
            continue
        old, new = (
            max(map(read_start, list_certificates(text)), default=0)
            for text in (read_file(ca.path), ca.content or b"")
        )
        # With an older CA, the member would reject all clients and members that use the present
        # one. So suggest to force the change only if the cluster has already made it.
        hint = OLDER_STORE
        if new >= old and is_accepted_by_another(tls, config["others"]):
            hint = f"{config['member']} missed a CA rotation step: rerun with IMAGEGEN_FORCE=1"
        raise FailedError(f"the new {ca.path} lacks the CA that issued {installed}", hint)


def check_new_crl(file: NewFile, staged: dict[str, str]) -> None:
    """Check that a CRL's entries are from the member's CA, and include the installed CRL's."""
    new, ca = file.content or b"", file.entry["ca"]
    if read_revoked_serials(new) and not is_signed_crl(new, staged.get(ca, ca)):
        raise FailedError(f"the CRL is not signed by the CA in {ca}")
    if missing := list_lost_revocations(new, read_file(file.path)):
        options = " ".join(f"--serial {serial}" for serial in missing)
        raise FailedError(
            f"this script's CRL lacks certificates that {file.path} revokes",
            "use the newest script. If this is the newest, add the revocations that the store"
            f" lacks: imagegen certs revoke SPEC {options}",
            kind="outdated-script",
        )
