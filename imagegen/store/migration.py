"""Read a store of any version as one of today.

No other module compares versions of imagegen. Stores have gained these parts, and a missing part
reads as its default, unless a function here derives it:

0.2.0  a certificate with which to test each CRL
0.4.0  build.json, received.json and runs.json; names in CRLs. For an earlier store, this module
       derives received.json, and :mod:`imagegen.session.migration` reads the rest from its output
0.5.0  stamps.json and observed/; what a run replaces, and its subjects
0.6.0  `caught_up`, and the owners of the certificates that `store catch-up` has taken over
0.7.0  has-run.json; the version of the last build
0.8.0  the digest of the site's commands in build.json
0.13.0 the machines that a restore in place has kept, in its event; in received.json, the
       settings of each seed that only first boot applies; in stamps.json and build.json, the
       digests that tell an edit of SSH keys from other edits
0.14.0 format 2, which earlier versions refuse: see :mod:`imagegen.store.format`. In runs.json, the
       step for a restore's users

Reading changes nothing: the next commit saves the result. CRLs are completed only by
`certs renew` and `certs revoke`, because that needs the CA's key.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.etcd.ids import format_id
from imagegen.pki.model import Pki, Role
from imagegen.pki.passphrase import Passphrase
from imagegen.pki.pem import name_key_file
from imagegen.pki.sign import update_crls
from imagegen.specification.model import Spec
from imagegen.store.generation import name_member_pair
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.last_build import LastBuild
from imagegen.store.received import Item, Received, ReceivedByMembers, compute_digest
from imagegen.store.record import ClusterRecord, ProgramsApplied
from imagegen.store.stamps import StampHistory
from imagegen.store.state_files import RECEIVED, STAMPS, read_state
from imagegen.store.store import Store, StoreContents

#: The first version that writes ``received.json``.
FIRST_WITH_RECORD = "0.4.0"
#: The first version whose programs on the members do not have the faults in `list_faults`.
CORRECTED = "0.3.0"


def add_older_members(store: Store, spec: Spec, stored: StoreContents) -> ReceivedByMembers:
    """Return ``received.json``, with an entry for each member that is older than this file."""
    saved, record = read_state(store.path, RECEIVED, ReceivedByMembers), stored.record
    members = dict(saved.members if saved else {})
    may_have_booted = record.has_run or is_older(record.imagegen_version, FIRST_WITH_RECORD)
    for name, member in record.built_members.items():
        # Otherwise the member has no entry because its first seed is not written yet.
        is_older_member = saved is None if name in record.joined_members else may_have_booted
        if is_older_member and format_id(member.member_id) not in members:
            members[format_id(member.member_id)] = describe_unknown(store, spec, stored, name)
    return ReceivedByMembers(members=members)


def describe_unknown(store: Store, spec: Spec, stored: StoreContents, name: str) -> Received:
    """Return the entry of a member that may have any of the keys in the store's generations."""
    paths, pki = create_unbuilt_cluster(spec).credential_paths, stored.pki
    names = {
        paths.server_key: name_key_file(name_member_pair(name, pki.get_role_at(Role.SERVER))),
        paths.peer_key: name_key_file(name_member_pair(name, pki.get_role_at(Role.PEER))),
        paths.token_key: TOKEN_KEY,
    }
    files = {
        path: Item(others=tuple(sorted(compute_digest(key.encode()) for key in keys)))
        for path, file in names.items()
        if (keys := store.read_file_history(file))
    }
    programs = Item(value=guess_program_version(stored.record, name))
    return Received(name=name, programs=programs, files=files, knows_settings=False)


def read_stamps(store: Path) -> StampHistory:
    """Return the history in a store's directory. Only `store catch-up` adds foreign entries."""
    history = read_state(store, STAMPS, StampHistory) or StampHistory(stamps=())
    if history.foreign_serials or any("" in stamp.members.values() for stamp in history.stamps):
        return replace(history, caught_up=True)
    return history


def lacks_probe(pki: Pki, port: Role) -> bool:
    """Tell whether the CRL of a port revokes certificates, but has none with which to test it."""
    probe = pki.peer_probe if port is Role.PEER else pki.probe
    return probe is None and bool(pki.get_revoked_at(port))


def name_crls(pki: Pki, *, cluster: str, now: datetime, passphrase: Passphrase = None) -> Pki:
    """Sign the CRLs without a name again. Members that have a CRL with a name would reject them."""
    unnamed = {
        port: pki.get_revoked_at(port)
        for port, text in ((Role.SERVER, pki.crl_pem), (Role.PEER, pki.peer_crl_pem))
        if text and not _has_name(x509.load_pem_x509_crl(text.encode()))
    }
    return update_crls(pki, unnamed, cluster=cluster, now=now, passphrase=passphrase)


def _has_name(crl: x509.CertificateRevocationList) -> bool:
    return any(isinstance(item.value, x509.IssuerAlternativeName) for item in crl.extensions)


def list_unit_forms(unit: bytes) -> tuple[bytes, bytes]:
    """Return a member's unit as it is before and after the member's own migration.

    That migration changes one line, and the store keeps the digest from the member's seed.
    """
    before, after = b" time-sync.target\n", b" time-set.target\n"
    return unit.replace(after, before), unit.replace(before, after)


def guess_program_version(record: ClusterRecord, name: str) -> str:
    """Return the version that has created a cluster, or last written `apply` for this member."""
    applied = (e for e in record.events if isinstance(e, ProgramsApplied) and e.name == name)
    return [record.imagegen_version, *(event.imagegen_version for event in applied)][-1]


def is_older(version: str, other: str) -> bool:
    """Compare two versions of imagegen."""
    first, second = ([*map(int, re.findall(r"\d+", text)[:3])] for text in (version, other))
    return first < second


def predates_dhcp_identifier(record: ClusterRecord) -> bool:
    """Tell whether a cluster's first seeds left the DHCP identifier to the image."""
    return is_older(record.imagegen_version, "0.6.0")


def predates_kept_nic_names(record: ClusterRecord) -> bool:
    """Tell whether a cluster's first seeds renamed each NIC that they selected by its MAC."""
    return is_older(record.imagegen_version, "0.7.0")


def has_kept_documents(last: LastBuild) -> bool:
    """Tell whether the last build's Terraform module keeps the members' documents in the state."""
    return bool(last.imagegen_version) and not is_older(last.imagegen_version, "0.13.0")


def list_faults(spec: Spec) -> Iterator[str]:
    """Yield the faults of the earlier programs that a spec has installed."""
    if not spec.is_plain:
        yield "user etcd can become root"
    if spec.backup:
        yield "user backup can become root"
    if spec.renewal:
        yield "node exporter's user can overwrite certificates"
        yield "a member that starts with expired certificates never renews them"


def list_outdated_members(record: ClusterRecord, received: ReceivedByMembers) -> dict[str, str]:
    """Return the version of each member that has not received the corrected programs."""
    versions = {}
    for name, member in record.built_members.items():
        entry = received.find(member.member_id)
        versions[name] = entry.programs.value if entry else guess_program_version(record, name)
    return {name: version for name, version in versions.items() if is_older(version, CORRECTED)}


def check_member_programs(
    spec: Spec, record: ClusterRecord, received: ReceivedByMembers
) -> Iterator[Problem]:
    """Yield a warning if members may still run a faulty program."""
    if (faults := [*list_faults(spec)]) and (outdated := list_outdated_members(record, received)):
        yield create_warning(
            ", ".join(outdated),
            f"may still be running programs installed by imagegen {min(outdated.values())}, which"
            f" have known bugs: {'; '.join(faults)}. The store has no record of an update, and"
            " imagegen cannot check which version the members have",
            "Update them: imagegen apply SPEC --ssh. Without --ssh, run the members' scripts.",
        )
