"""Keep the record of a cluster: its bootstrap, and the events since then.

A member's files follow from the events before it joined, so later ones do not affect them.

The record stores each event as a JSON object. Only :func:`read_event` and
:func:`event_json` convert them. Objects of an unknown kind stay in the record unchanged.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import Field, dataclass, field, fields, replace
from datetime import datetime
from typing import Any, ClassVar, get_args

from imagegen.base.timestamps import format_timestamp, parse_timestamp
from imagegen.base.values import frozen
from imagegen.cluster.identity import JoinedMember, MemberAdopted, RecordedMember, SnapshotRestored
from imagegen.etcd.ids import format_id

#: The format of the store. ``cluster.json`` has it, and a JSON key for each field. So never rename
#: a field of a record, an event or a recorded member: existing records would become unreadable.
#: Raise the format if an earlier version would undo a change of this one.
FORMAT = 2

#: Fields that contain an etcd ID. The record has it in the format of etcdctl.
_IDS = ("cluster_id", "member_id", "replaces")
#: The JSON type for each other type of field.
_JSON_TYPES: dict[object, type] = {str: str, int: int, bool: bool, datetime: str}


class NewerFormatError(ValueError):
    """A later version of imagegen has written a record."""


def _list_saved_fields(value: Any) -> list[Field[Any]]:
    """Return the fields that have a JSON key."""
    return [item for item in fields(value) if item.compare]


def _to_document(value: Any) -> dict[str, Any]:
    """Return the fields of a value by name, except fields that are None."""
    named = ((item.name, getattr(value, item.name)) for item in _list_saved_fields(value))
    return {name: _write_field(name, content) for name, content in named if content is not None}


def _write_field(name: str, content: Any) -> Any:
    if name in _IDS:
        return format_id(content)
    if isinstance(content, datetime):
        return format_timestamp(content)
    if name == "members":
        return list(map(_to_document, content))
    return list(content) if isinstance(content, tuple) else content


def _from_document[T](cls: type[T], document: Mapping[str, Any]) -> T:
    """Create a dataclass object from its fields. Only those with the default None may be missing.

    Raises:
        ValueError: a field is missing or has a wrong value.
    """
    present = [f for f in _list_saved_fields(cls) if f.default is not None or f.name in document]
    return cls(**{item.name: _read_field(document, item.name, item.type) for item in present})


def _read_field(document: Mapping[str, Any], name: str, kind: object) -> Any:
    content = document.get(name)
    expected: Any = str if name in _IDS else _JSON_TYPES.get(kind, list)
    if not isinstance(content, expected):
        raise ValueError(f"{name} is missing or of the wrong type")  # noqa: TRY004  # callers expect only ValueError
    if name in _IDS:
        if not re.fullmatch("[0-9a-f]{1,16}", content):
            raise ValueError(f"{name}: {content!r} is not an etcd ID")
        return int(content, 16)
    if kind is datetime:
        return parse_timestamp(content)
    if name == "members":
        return tuple(map(_read_member, content))
    return tuple(content) if isinstance(content, list) else content


def _read_member(item: Any) -> RecordedMember:
    if not isinstance(item, dict) or set(item) != {"name", "peer_url", "member_id"}:
        raise ValueError(
            "members: each entry must have exactly the keys name, peer_url and member_id"
        )
    return _from_document(RecordedMember, item)


@frozen
class MemberAdded:
    """A member was added to the cluster as a learner.

    ``members`` are all members that the cluster listed then, including the new one. ``replaces`` is
    the ID of the previous member with this name.

    Raises:
        ValueError: ``members`` does not contain this name exactly once.
    """

    KIND: ClassVar = "member-added"

    at: datetime
    name: str
    replaces: int | None = None
    members: tuple[RecordedMember, ...]

    def __post_init__(self) -> None:
        if [member.name for member in self.members].count(self.name) != 1:
            raise ValueError(f"members: {self.name} must appear exactly once")

    @property
    def member(self) -> RecordedMember:
        """Return the new member."""
        return next(member for member in self.members if member.name == self.name)


@frozen
class MemberRemoved:
    """The operator removed a member from the cluster permanently."""

    KIND: ClassVar = "member-removed"

    at: datetime
    name: str


@frozen
class MemberPromoted:
    """A learner was promoted to a voting member."""

    KIND: ClassVar = "member-promoted"

    at: datetime
    name: str


@frozen
class ObservedStatus:
    """The status that a cluster with a quorum reported.

    The ``peer_url`` of each member contains all its peer URLs, separated by commas. The counters
    include only acknowledged writes.
    """

    KIND: ClassVar = "status"
    #: Counters that never decrease. The record keeps the highest values.
    COUNTERS: ClassVar = ("raft_term", "raft_index", "revision")

    at: datetime
    cluster_id: int
    members: tuple[RecordedMember, ...]
    raft_term: int
    raft_index: int
    revision: int


@frozen
class DataLost:
    """The cluster has lost data. The fields contain the last counters before the loss.

    New writes raise the counters again without restoring the lost data. So the loss is reported
    until the operator accepts it, which is recorded as another event of this kind.
    """

    KIND: ClassVar = "data-lost"

    at: datetime
    revision: int
    raft_index: int
    accepted: bool = False


@frozen
class ProgramsApplied:
    """`imagegen apply` has updated a member's programs. Only the migration reads this."""

    KIND: ClassVar = "programs-applied"

    at: datetime
    name: str
    imagegen_version: str


@frozen
class ClientAdopted:
    """A client of an adopted cluster, whose certificate was passed to `imagegen adopt`."""

    KIND: ClassVar = "client-adopted"

    at: datetime
    common_name: str


type Event = (
    SnapshotRestored
    | ClientAdopted
    | MemberAdopted
    | MemberAdded
    | MemberRemoved
    | MemberPromoted
    | ObservedStatus
    | DataLost
    | ProgramsApplied
)


def event_json(event: Event) -> dict[str, Any]:
    """Return an event as a JSON object for the record."""
    document = _to_document(event)
    if isinstance(event, ObservedStatus):
        return {"kind": event.KIND, **document}
    return {"at": document["at"], "event": event.KIND, **document}


def read_event(entry: Mapping[str, Any]) -> Event | None:
    """Read an event from a JSON object. Return None if its kind is unknown.

    Raises:
        ValueError: the object lacks a field that its kind requires.
    """
    # A status has its kind under another key.
    name = entry.get("event", entry.get("kind"))
    kinds = (kind for kind in get_args(Event.__value__) if name == kind.KIND)
    return next((_from_document(kind, entry) for kind in kinds), None)


@dataclass
class _Membership:
    """The members of a cluster by name, while its events are applied one after another."""

    current: dict[str, RecordedMember] = field(default_factory=dict)
    joined: dict[str, JoinedMember] = field(default_factory=dict)
    adopted: dict[str, MemberAdopted] = field(default_factory=dict)
    #: Every ID that a name has had.
    ids: dict[str, tuple[int, ...]] = field(default_factory=dict)

    def enter(self, member: RecordedMember) -> None:
        """Make a member the current one of its name."""
        self.current[member.name] = member
        self.ids[member.name] = (*self.ids.get(member.name, ()), member.member_id)
        self.adopted.pop(member.name, None)

    def apply(self, event: Event) -> None:
        """Change the members as an event describes."""
        if isinstance(event, MemberAdopted):
            self.enter(
                RecordedMember(name=event.name, peer_url=event.peer_url, member_id=event.member_id)
            )
            self.joined.pop(event.name, None)
            self.adopted[event.name] = event
        elif isinstance(event, MemberAdded):
            earlier_ids = self.ids.get(event.name, ())
            self.enter(event.member)
            self.joined[event.name] = JoinedMember(
                member_id=event.member.member_id,
                members=event.members,
                replaced_count=len(earlier_ids),
                earlier_ids=earlier_ids,
            )
        elif isinstance(event, MemberRemoved):
            self.current.pop(event.name)
            self.joined.pop(event.name, None)
            self.adopted.pop(event.name, None)
        elif isinstance(event, MemberPromoted):
            self.joined[event.name] = replace(self.joined[event.name], promoted=True)

    def apply_status(self, status: ObservedStatus) -> None:
        """Apply replacements that only a status report shows.

        A store restored from a backup lacks the events since that backup.
        """
        listed = tuple(member for member in status.members if member.name)
        names = [member.name for member in listed]
        for member in listed:
            recorded = self.current.get(member.name, member)
            if names.count(member.name) > 1:
                continue  # two members have this name: unclear which one is meant
            if recorded.member_id == member.member_id or recorded.peer_url != member.peer_url:
                continue
            if old := self.adopted.get(member.name):
                # Nothing shows that imagegen has built the new machine.
                self.apply(replace(old, member_id=member.member_id))
            else:
                self.apply(MemberAdded(at=status.at, name=member.name, members=listed))


@frozen
class ClusterRecord:
    """The values with which a cluster was bootstrapped, and the events since then.

    ``members`` are the initial members and never change. :attr:`current_members` follows from them
    and the events. ``observed`` contains the events as JSON objects, so that events from newer
    versions of imagegen are kept.

    An adopted cluster does not have initial members, so its seeds can only join it.
    """

    cluster: str
    store_id: str
    token: str
    created: datetime
    cluster_id: int
    members: tuple[RecordedMember, ...]
    imagegen_version: str
    observed: tuple[Mapping[str, Any], ...] = ()
    #: Whether another file of the store shows that the cluster has run. The store sets this.
    has_proof: bool = field(default=False, compare=False)

    @property
    def events(self) -> tuple[Event, ...]:
        """Return the events since the bootstrap. Skip events of an unknown kind.

        Raises:
            ValueError: an event lacks a field that its kind requires.
        """
        return tuple(event for event in map(read_event, self.observed) if event is not None)

    def add_event(self, event: Event) -> ClusterRecord:
        """Return the record with one more event, or the same record if it contains nothing new.

        An event that differs from the last event only in its time is not new. If a status differs
        only in its counters, they are updated in place, so that frequent checks do not grow the
        record.
        """
        entry = event_json(event)
        counters = event.COUNTERS if isinstance(event, ObservedStatus) else ()
        last = self.observed[-1] if self.observed else {}
        changed = {key for key in last.keys() | entry.keys() if last.get(key) != entry.get(key)}
        if not last or changed - {"at", *counters}:
            return replace(self, observed=(*self.observed, entry))
        raised = [key for key in changed - {"at"} if entry.get(key, 0) > last.get(key, 0)]
        if not raised:
            return self
        news = {key: entry[key] for key in (*raised, "at") if key in entry}
        return replace(self, observed=(*self.observed[:-1], {**last, **news}))

    @property
    def changes(self) -> tuple[str, tuple[Event, ...]]:
        """Return the store ID and all events except status reports."""
        return self.store_id, tuple(
            event for event in self.events if not isinstance(event, ObservedStatus)
        )

    @property
    def has_run(self) -> bool:
        """Tell whether the store shows that the cluster has run. False means that it is unknown."""
        return self.has_proof or self.had_quorum

    @property
    def is_draft(self) -> bool:
        """Tell whether the cluster is neither known to have run, nor starts from a snapshot."""
        return not (self.has_run or self.restored_snapshot)

    def starts_over_after(self, earlier: ClusterRecord) -> bool:
        """Tell whether this cluster has replaced another one without taking its data."""
        return self.store_id != earlier.store_id and not self.restored_snapshot

    @property
    def had_quorum(self) -> bool:
        """Tell whether an event shows that the members have served together."""
        return any(
            not isinstance(event, SnapshotRestored | ProgramsApplied) for event in self.events
        )

    @property
    def current_members(self) -> dict[str, RecordedMember]:
        """Return the current members by name."""
        return self._apply_events().current

    @property
    def joined_members(self) -> dict[str, JoinedMember]:
        """Return how each member that joined after the bootstrap was added, by name."""
        return self._apply_events().joined

    @property
    def former_ids(self) -> set[int]:
        """Return the IDs of the members that were replaced or removed."""
        membership = self._apply_events()
        ever = {member_id for ids in membership.ids.values() for member_id in ids}
        return ever - {member.member_id for member in membership.current.values()}

    @property
    def removed_names(self) -> set[str]:
        """Return the names of the members that were removed, and not added again."""
        removed = {event.name for event in self.events if isinstance(event, MemberRemoved)}
        return removed - self.current_members.keys()

    @property
    def is_adopted(self) -> bool:
        """Tell whether the cluster was already running when imagegen took it over."""
        return not self.members

    @property
    def adopted_members(self) -> dict[str, MemberAdopted]:
        """Return the current members that imagegen has not built, by name."""
        return self._apply_events().adopted if self.is_adopted else {}

    @property
    def adopted_peer_urls(self) -> set[str]:
        """Return the peer URLs of all adopted members, also of those that have left."""
        return {event.peer_url for event in self.events if isinstance(event, MemberAdopted)}

    @property
    def built_members(self) -> dict[str, RecordedMember]:
        """Return the current members that imagegen has built, by name."""
        adopted = self.adopted_members
        return {name: item for name, item in self.current_members.items() if name not in adopted}

    @property
    def restored_snapshot(self) -> SnapshotRestored | None:
        """Return the snapshot from which the cluster was bootstrapped, if any."""
        return next((event for event in self.events if isinstance(event, SnapshotRestored)), None)

    def find_successor(self, adopted_name: str) -> str | None:
        """Return the name of the member that has replaced an adopted member, if one has."""
        events = self.events
        ids = {
            e.member_id for e in events if isinstance(e, MemberAdopted) and e.name == adopted_name
        }
        return next(
            (e.name for e in events if isinstance(e, MemberAdded) and e.replaces in ids), None
        )

    def _apply_events(self) -> _Membership:
        membership = _Membership()
        for member in self.members:
            membership.enter(member)
        for event in self.events:
            membership.apply(event)
            if isinstance(event, ObservedStatus) and event.cluster_id == self.cluster_id:
                membership.apply_status(event)
        return membership

    def to_json(self) -> str:
        """Return the contents of ``cluster.json``. IDs have the format of etcdctl."""
        return json.dumps({"format": FORMAT, **_to_document(self)}, indent=2) + "\n"

    @classmethod
    def from_json(cls, text: str) -> ClusterRecord:
        """Read a record. Raise ValueError, with the reason, if it is not valid."""
        document = json.loads(text)
        format_version = document.get("format") if isinstance(document, dict) else None
        if not isinstance(format_version, int) or format_version < 1:
            raise ValueError("format is missing or has a wrong value")
        if format_version > FORMAT:
            raise NewerFormatError(f"has format {format_version}, of a newer version of imagegen")
        record = _from_document(cls, document)
        if unknown_keys := document.keys() - {"format"} - {f.name for f in _list_saved_fields(cls)}:
            raise ValueError(f"unknown fields: {', '.join(sorted(unknown_keys))}")
        try:
            _ = record.current_members, record.restored_snapshot
        except AttributeError, KeyError, ValueError:
            raise ValueError("observed: the events contradict each other") from None
        return record
