"""Compare a member's certificates, keys, CAs and CRLs with the store."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from cryptography import x509

from imagegen.documents import guest
from imagegen.documents.member_files import FileKind, RenderedFile
from imagegen.health.machine_check import MemberStamp
from imagegen.health.renewal_advice import is_member_imported
from imagegen.operations.drift.difference import (
    APPLY,
    CATCH_UP,
    REMOVE_UNKNOWN,
    Difference,
    DifferenceKind,
    MemberPair,
)
from imagegen.operations.drift.reports import MemberState
from imagegen.pki.chain import format_ca_name
from imagegen.pki.pem import parse_certificates
from imagegen.specification.outcomes import Outcome
from imagegen.store.earlier import list_all_authorities
from imagegen.store.received import Item, compute_digest
from imagegen.store.runs import ROTATION

_RENEW = f"{Outcome.RENEW.remedy} --member NAME"
_DELIVER = "imagegen certs renew SPEC --before 0 --ssh"
_LEAF_SETTINGS = ("ETCD_CERT_FILE", "ETCD_KEY_FILE", "ETCD_PEER_CERT_FILE", "ETCD_PEER_KEY_FILE")


def compare_credentials(pair: MemberPair, files: Sequence[RenderedFile]) -> Iterator[Difference]:
    """Compare the files of these kinds. A member's CAs must always trust its certificates."""
    by_kind = {kind: [item for item in files if item.file.kind is kind] for kind in FileKind}
    certificates = by_kind[FileKind.CERTIFICATE]
    leaves = list(_compare_leaves(pair, certificates, by_kind[FileKind.KEY]))
    wrong_cas = [item for item in by_kind[FileKind.CA] if not _has_same_cas(pair.state, item)]
    remedy = APPLY
    if pair.sources.pki.rotation:
        remedy = str(ROTATION)
    elif (
        _has_other_paths(pair)
        or _is_back_at_seed(pair, certificates)
        or _has_fallen_behind(pair, wrong_cas)
    ):
        leaves = [replace(leaf, remedy=APPLY) for leaf in leaves]
    elif leaves:
        remedy = f"first correct the member's certificates, then run: {APPLY}"
    yield from leaves
    for item in by_kind[FileKind.CA]:
        yield from _compare_authorities(pair, item, remedy)
    for item in by_kind[FileKind.CRL]:
        yield from _compare_crl(pair, item, remedy if wrong_cas else APPLY)


def _has_other_paths(pair: MemberPair) -> bool:
    """Tell whether the spec has renamed a certificate or a key. Only `apply` can follow that."""
    saved = pair.state.settings
    return any(saved.get(name) not in (None, pair.settings.get(name)) for name in _LEAF_SETTINGS)


def _has_same_cas(state: MemberState, item: RenderedFile) -> bool:
    return {*state.read_certificates(item.path)} == {*parse_certificates(item.encoded)}


def _has_fallen_behind(pair: MemberPair, wrong_cas: Sequence[RenderedFile]) -> bool:
    """Tell whether the member has only earlier CAs, although the cluster uses those of the store.

    Without that evidence, new CAs and certificates at once could lock out clients and peers.
    """
    for item in wrong_cas:
        known = list_all_authorities(pair.store, pair.sources.pki)
        if any(ca not in known for ca in pair.state.read_certificates(item.path)):
            return False
        given = pair.received.files.get(item.path, Item())
        had_them = given.confirmed and given.value == compute_digest(item.data)
        users = sum(_has_same_cas(state, item) for state in pair.all_states)
        if not had_them and 2 * users <= len(pair.sources.cluster.members):
            return False
    return bool(wrong_cas)


def _is_back_at_seed(pair: MemberPair, certificates: Iterable[RenderedFile]) -> bool:
    """Tell whether cloud-init has replaced the member's certificates with those of its seed."""
    stamp = MemberStamp.parse(pair.state.read(guest.STAMP).decode(errors="replace"))
    if stamp.command:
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
    wrong_keys = [
        key for key in keys if pair.state.get_digest(key.path) != compute_digest(key.data)
    ]
    remedy = _choose_renewal(pair, wrong_keys)
    for key in wrong_keys:
        what = "is not the key in the store" if pair.state.get_digest(key.path) else "is missing"
        yield pair.differ(DifferenceKind.KEY, key.path, what, remedy)
    for item in certificates:
        wanted, present = parse_certificates(item.encoded), pair.state.read_certificates(item.path)
        if present != wanted:
            what = "is missing or damaged"
            if present:
                what = f"is not the certificate in the store: {_describe_leaf(present[0])}"
            yield pair.differ(DifferenceKind.CERTIFICATE, item.path, what, remedy)


def _choose_renewal(pair: MemberPair, wrong_keys: Sequence[RenderedFile]) -> str:
    """Return the command that gives a member the certificates and keys of the store."""
    if is_member_imported(pair.sources.cluster.spec, pair.sources.member.name):
        # A renewal delivers only the keys that the store has replaced.
        is_replaced = all(pair.received.may_have_other(key.path, key.data) for key in wrong_keys)
        return _DELIVER if is_replaced else APPLY
    if wrong_keys:
        return f"{_RENEW} --new-keys"
    return str(ROTATION) if pair.sources.pki.rotation else _RENEW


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
        outdated = pair.differ(
            DifferenceKind.CRL, item.path, "lacks the newest revocations", remedy
        )
        yield replace(outdated, has_other_content=True)
