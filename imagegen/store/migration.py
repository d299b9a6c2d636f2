"""Derive what members have received from a store of imagegen 0.3.0 or earlier.

:mod:`imagegen.output.older_output` adds what only the output of those versions knows.
"""

from __future__ import annotations

import re

from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.etcd.ids import format_id
from imagegen.pki.model import Role
from imagegen.pki.pem import name_key_file
from imagegen.specification.model import Spec
from imagegen.store.generation import name_member_pair
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.received import Item, Received, ReceivedByMembers, compute_digest
from imagegen.store.record import ClusterRecord, ProgramsApplied
from imagegen.store.state_files import RECEIVED, read_state
from imagegen.store.store import Store, StoreContents

#: The first version that writes ``received.json``.
FIRST_WITH_RECORD = "0.4.0"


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


def guess_program_version(record: ClusterRecord, name: str) -> str:
    """Return the version that has created a cluster, or last written `apply` for this member."""
    applied = (e for e in record.events if isinstance(e, ProgramsApplied) and e.name == name)
    return [record.imagegen_version, *(event.imagegen_version for event in applied)][-1]


def is_older(version: str, other: str) -> bool:
    """Compare two versions of imagegen."""
    first, second = ([*map(int, re.findall(r"\d+", text)[:3])] for text in (version, other))
    return first < second
