"""Keep what `imagegen status` has seen apart from the record, in a file that git ignores.

Otherwise two people who only look at a cluster would have a conflict. Readers get the record with
these events, and the next change of the cluster moves them into the record itself.
"""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from imagegen.base.values import frozen
from imagegen.store.record import ClusterRecord, DataLost
from imagegen.store.state_files import OBSERVED_EVENTS, explain_unreadable, read_state


@frozen
class Observations:
    """The content of ``observed/events.json``."""

    #: The cluster, and the number of changes that its record had at that time.
    store_id: str
    changes: int
    #: Each event as JSON text, in the format of the record.
    events: tuple[str, ...]

    @classmethod
    def between(cls, saved: ClusterRecord, observed: ClusterRecord) -> Observations:
        """Return the events that a saved record lacks."""
        store_id, changes = saved.changes
        new = (json.dumps(entry) for entry in observed.observed if entry not in saved.observed)
        return cls(store_id=store_id, changes=len(changes), events=tuple(new))

    def add_to(self, record: ClusterRecord) -> ClusterRecord:
        """Return the record with these events.

        Raises:
            ValueError: an event is damaged.
        """
        store_id, changes = record.changes
        if store_id != self.store_id:
            return record
        entries: list[Any] = [json.loads(text) for text in self.events]
        if len(changes) != self.changes:
            # git has brought a newer record, which an old list of members would contradict.
            entries = [entry for entry in entries if _is_unaccepted_loss(entry, record)]
        new = (entry for entry in entries if entry not in record.observed)
        return ClusterRecord.from_json(replace(record, observed=(*record.observed, *new)).to_json())


def _is_unaccepted_loss(entry: Any, record: ClusterRecord) -> bool:
    if not isinstance(entry, dict) or entry.get("event") != DataLost.KIND:
        return False
    known = (event.raft_index for event in record.events if isinstance(event, DataLost))
    return all(index < entry.get("raft_index", 0) for index in known)


def add_observations(store: Path, record: ClusterRecord) -> ClusterRecord:
    """Return a record with what was observed since it was saved."""
    observations = read_state(store, OBSERVED_EVENTS, Observations)
    try:
        return observations.add_to(record) if observations else record
    except (TypeError, ValueError) as error:
        raise explain_unreadable(store, OBSERVED_EVENTS, error) from None
