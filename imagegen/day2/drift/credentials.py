"""Compare a member's certificates, keys, CAs and CRLs with the store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from cryptography import x509

from imagegen.day2.drift.difference import (
    APPLY,
    CATCH_UP,
    REMOVE_UNKNOWN,
    Difference,
    DifferenceKind,
    MemberPair,
)
from imagegen.documents import guest
from imagegen.documents.member_files import FileKind, RenderedFile
from imagegen.live.machine_check import MemberStamp
from imagegen.pki.chain import format_ca_name
from imagegen.pki.pem import parse_certificates
from imagegen.store.earlier import list_all_authorities
from imagegen.store.received import Item, compute_digest

_ROTATE = "imagegen certs rotate-ca SPEC --ssh"
_RENEW = "imagegen certs renew SPEC --ssh --member NAME"


def compare_credentials(pair: MemberPair, files: Sequence[RenderedFile]) -> Iterator[Difference]:
    """Compare the files of these kinds. A member needs its certificates before it needs its CAs."""
    by_kind = {kind: [item for item in files if item.file.kind is kind] for kind in FileKind}
    leaves = list(_compare_leaves(pair, by_kind[FileKind.CERTIFICATE], by_kind[FileKind.KEY]))
    is_reverted = bool(leaves) and _is_back_at_seed(pair, by_kind[FileKind.CERTIFICATE])
    if is_reverted:
        leaves = [replace(leaf, remedy=APPLY) for leaf in leaves]
    yield from leaves
    remedy = APPLY
    if pair.sources.pki.rotation:
        remedy = _ROTATE
    elif leaves and not is_reverted:
        remedy = f"first correct the member's certificates, then run: {APPLY}"
    for item in by_kind[FileKind.CA]:
        yield from _compare_authorities(pair, item, remedy)
    for item in by_kind[FileKind.CRL]:
        yield from _compare_crl(pair, item, remedy)


def _is_back_at_seed(pair: MemberPair, certificates: Iterable[RenderedFile]) -> bool:
    """Tell whether cloud-init has replaced the member's certificates with those of its seed."""
    stamp = MemberStamp.parse(pair.state.read(guest.STAMP).decode(errors="replace"))
    if stamp.command or pair.sources.pki.rotation:
        return False
    changed = [
        item
        for item in certificates
        if pair.state.read_certificates(item.path) != parse_certificates(item.encoded)
    ]
    had_newer = all(pair.received.files.get(item.path, Item()).confirmed for item in changed)
    # The store does not know of a renewal by hand. But cloud-init also gives the keys to root.
    key = pair.state.report["files"].get(pair.sources.cluster.credential_paths.peer_key)
    return bool(changed) and (had_newer or (key is not None and key["owner"] == "root"))


def _compare_leaves(
    pair: MemberPair, certificates: Iterable[RenderedFile], keys: Iterable[RenderedFile]
) -> Iterator[Difference]:
    remedy = _ROTATE if pair.sources.pki.rotation else _RENEW
    for key in keys:
        if (digest := pair.state.get_digest(key.path)) != compute_digest(key.data):
            remedy = f"{_RENEW} --new-keys"
            what = "is not the key in the store" if digest else "is missing"
            yield pair.differ(DifferenceKind.KEY, key.path, what, remedy)
    for item in certificates:
        wanted, present = parse_certificates(item.encoded), pair.state.read_certificates(item.path)
        if present != wanted:
            what = "is missing or damaged"
            if present:
                what = f"is not the certificate in the store: {_describe_leaf(present[0])}"
            yield pair.differ(DifferenceKind.CERTIFICATE, item.path, what, remedy)


def _describe_leaf(certificate: x509.Certificate) -> str:
    expiry = certificate.not_valid_after_utc
    return f"serial {certificate.serial_number:x}, valid until {expiry:%Y-%m-%d}"


def _compare_authorities(pair: MemberPair, item: RenderedFile, remedy: str) -> Iterator[Difference]:
    """Compare one file of CAs. Their order does not matter to etcd."""
    wanted, present = parse_certificates(item.encoded), pair.state.read_certificates(item.path)
    earlier = list_all_authorities(pair.store, pair.sources.pki)
    unknown = [ca for ca in present if ca not in (*wanted, *earlier)]
    if unknown and remedy == APPLY:  # a new file would also remove these
        remedy = REMOVE_UNKNOWN
    for ca in dict.fromkeys((*wanted, *present)):
        name, kind = f"{format_ca_name(ca)} ({_describe_leaf(ca)})", DifferenceKind.CA
        if ca in unknown:
            what = f"trusts {name}, which is not in the store"
            yield pair.differ(DifferenceKind.UNKNOWN_CA, item.path, what, remedy)
        elif ca not in wanted:
            yield pair.differ(kind, item.path, f"still trusts the retired {name}", remedy)
        elif ca not in present:
            yield pair.differ(kind, item.path, f"lacks {name}", remedy)
    etcd, file = pair.state.report["etcd"], pair.state.report["files"].get(item.path)
    # systemd reports the start in whole seconds.
    if {*wanted} == {*present} and etcd and file and 0 < etcd["started"] < file["modified"] - 1:
        what = "was written after etcd had started, so etcd may trust other CAs"
        yield pair.differ(DifferenceKind.RESTART, item.path, what, APPLY)


def _compare_crl(pair: MemberPair, item: RenderedFile, remedy: str) -> Iterator[Difference]:
    wanted = {entry.serial_number for entry in x509.load_der_x509_crl(item.data)}
    crl = pair.state.read_crl(item.path)
    if crl is None:
        yield pair.differ(DifferenceKind.CRL, item.path, "is missing or damaged", remedy)
    elif (present := {entry.serial_number for entry in crl}) - wanted:
        what = "revokes certificates that the store has not revoked"
        yield pair.differ(DifferenceKind.OLD_STORE, item.path, what, CATCH_UP)
    elif wanted - present:
        yield pair.differ(DifferenceKind.CRL, item.path, "lacks the newest revocations", remedy)
