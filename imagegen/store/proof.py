"""Remember that a cluster has run, in ``has-run.json``, so that every copy of the store knows it.

The file has neither a time nor a counter. So everyone writes the same content, and only once.
"""

from dataclasses import replace
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.store.received import ReceivedByMembers
from imagegen.store.record import ClusterRecord
from imagegen.store.state_files import HAS_RUN, RECEIVED, read_state


@frozen
class ProvenClusters:
    """The content of ``has-run.json``. Replaced clusters stay, for `imagegen store use`."""

    store_ids: tuple[str, ...]


def extend_proof(store: Path, record: ClusterRecord) -> ProvenClusters:
    """Return the content of the file with this cluster. Damaged content is dropped."""
    try:
        earlier = _read_store_ids(store)
    except ImagegenError:
        earlier = ()
    return ProvenClusters(store_ids=tuple(sorted({*earlier, record.store_id})))


def add_proof(store: Path, record: ClusterRecord) -> ClusterRecord:
    """Return a record that knows whether the store's other files show that its cluster has run."""
    try:
        has_proof = record.store_id in _read_store_ids(store) or _has_answered(store, record)
    except ImagegenError:
        has_proof = True  # a damaged file must neither stop a repair nor remove the protection
    return replace(record, has_proof=has_proof)


def _read_store_ids(store: Path) -> tuple[str, ...]:
    proven = read_state(store, HAS_RUN, ProvenClusters)
    return proven.store_ids if proven else ()


def _has_answered(store: Path, record: ClusterRecord) -> bool:
    """Tell whether a member has confirmed a change over SSH."""
    received = read_state(store, RECEIVED, ReceivedByMembers) or ReceivedByMembers()
    entries = (received.find(member.member_id) for member in record.members)
    return any(entry and entry.is_confirmed for entry in entries)
