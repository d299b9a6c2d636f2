"""Find the members that a cluster and its predecessors of the same name have ever had."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import takewhile

from cryptography import x509

from imagegen.base.paths import list_tree
from imagegen.base.problems import ImagegenError
from imagegen.cluster.identity import MemberAdopted, RecordedMember, SnapshotRestored
from imagegen.etcd.ids import format_id
from imagegen.pki.pem import KEY_ENDING, encode_certificates
from imagegen.store.generation import MEMBERS, RECORD, read_record
from imagegen.store.record import ClusterRecord, DataLost, MemberAdded, ObservedStatus
from imagegen.store.runs import Run
from imagegen.store.store import Store


def list_former_records(store: Store) -> Iterator[ClusterRecord]:
    """Yield the records of a cluster and of its predecessors, newest first.

    Leave out clusters that have probably never run: their addresses may be mistakes.
    """
    is_restored = False
    for record in _read_records(store):
        if record.has_run or is_restored:
            yield record
        # The snapshot of a restored cluster shows that its predecessor has run.
        is_restored = record.restored_snapshot is not None


def list_addresses(records: Sequence[ClusterRecord]) -> dict[str, str]:
    """Return every peer URL in these records, with the name of the last member that had it."""
    members = (member for record in reversed(records) for member in _list_members(record))
    return {member.peer_url: member.name for member in members}


def _read_records(store: Store) -> Iterator[ClusterRecord]:
    """Yield the latest record of each cluster in the store's generations, newest first."""
    store_ids = set()
    for folder in reversed(store.list_generations().values()):
        with suppress(ImagegenError, OSError):  # damage to an old generation does no harm
            record = store.read_record(folder)
            if record.store_id not in store_ids:
                store_ids.add(record.store_id)
                yield record


def _list_members(record: ClusterRecord) -> Iterator[RecordedMember | MemberAdopted]:
    yield from record.members
    for event in record.events:
        if isinstance(event, MemberAdopted):
            yield event
        elif isinstance(event, MemberAdded | ObservedStatus):
            # A status has all peer URLs of a member in one text.
            yield from (m for m in event.members if m.name and "," not in m.peer_url)


def find_generation(store: Store, cluster_id: int) -> tuple[int, ClusterRecord] | None:
    """Return the number and the record of the newest generation of the cluster with this ID."""
    for number, record in read_generations(store):
        if record.cluster_id == cluster_id:
            return number, record
    return None


def read_generations(store: Store) -> Iterator[tuple[int, ClusterRecord]]:
    """Yield the number and the record of each readable generation, newest first."""
    for number, folder in reversed(store.list_generations().items()):
        with suppress(ImagegenError, OSError):
            yield number, read_record(folder / RECORD, store.cluster)


def remember_running(store: Store, cluster_ids: Iterable[int]) -> None:
    """Save that these clusters have run, if the store has ever described them."""
    for cluster_id in cluster_ids:
        if known := find_generation(store, cluster_id):
            # A busy or damaged store must not fail a command that only looks.
            with suppress(ImagegenError), store.lock(wait=1.0):
                store.save_proof(known[1])


def list_cluster_ids(store: Store) -> list[str]:
    """Return the ID of every cluster that the store has described, the oldest first."""
    ids = []
    for folder in store.list_generations().values():
        with suppress(ImagegenError, OSError):
            ids.append(format_id(read_record(folder / RECORD, store.cluster).cluster_id))
    return list(dict.fromkeys(ids))


def list_replaced_ids(store: Store, record: ClusterRecord, run: Run | None) -> tuple[str, ...]:
    """Return the IDs of the clusters that the unfinished restore of a record began to replace.

    If no run has recorded them, these are the clusters that precede the record in the store.
    """
    if run and run.replaces:
        return run.replaces
    own_id = format_id(record.cluster_id)
    return tuple(takewhile(lambda other: other != own_id, list_cluster_ids(store)))


def find_highest_revision(store: Store) -> int:
    """Return a revision that the clients of a cluster or of its predecessors may have seen."""
    events = [event for record in _read_records(store) for event in record.events]
    seen = (e.revision for e in events if isinstance(e, ObservedStatus | DataLost))
    raised = (e.bump_revision for e in events if isinstance(e, SnapshotRestored))
    return max((0, *seen, *raised))


def find_replaced_generation(
    store: Store, record: ClusterRecord, certificate: x509.Certificate
) -> tuple[int, ClusterRecord] | None:
    """Return the newest generation of an earlier cluster that has signed a member's certificate."""
    text, folders = encode_certificates([certificate]), store.list_generations()
    for number, other in read_generations(store):
        paths = list_tree(folders[number] / MEMBERS)
        files = (path for path in paths if path.suffix == ".pem" and KEY_ENDING not in path.name)
        if any(text in path.read_text(errors="replace") for path in files):
            is_replaced = other.store_id != record.store_id
            return find_generation(store, other.cluster_id) if is_replaced else None
    return None
