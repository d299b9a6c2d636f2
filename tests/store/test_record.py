"""Read and write the record of a cluster, and apply its events."""

import json
from dataclasses import replace
from typing import Any

import pytest

from imagegen.cluster.identity import JoinedMember, RecordedMember, SnapshotRestored
from imagegen.store.identity import build_record
from imagegen.store.record import (
    ClusterRecord,
    DataLost,
    Event,
    MemberAdded,
    MemberPromoted,
    MemberRemoved,
    ObservedStatus,
    event_json,
    read_event,
)
from tests.conftest import NOW, make_cluster

TWO = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.2}]\n"


def test_record_contains_the_bootstrap_values():
    cluster = make_cluster(TWO, token="t")
    document = json.loads(build_record(cluster).to_json())
    assert document["format"] == 2
    assert document["cluster"] == "c"
    assert document["token"] == "t"
    assert document["created"] == "2026-12-01T12:00:00Z"
    assert document["cluster_id"] == f"{cluster.cluster_id:x}"
    assert document["members"] == [
        {"name": m.name, "peer_url": m.peer_url, "member_id": f"{m.member_id:x}"}
        for m in cluster.members
    ]
    assert document["observed"] == []


def make_record_text(*entries: Any) -> str:
    """Return the JSON text of a record with these events."""
    return replace(build_record(make_cluster(TWO, token="t")), observed=entries).to_json()


def test_unknown_events_are_kept():
    """A later version may have written them."""
    removed = event_json(MemberRemoved(at=NOW, name="b"))
    text = make_record_text({"event": "member-moved", "where": ["x"]}, removed, {"revision": 7})
    record = ClusterRecord.from_json(text)
    assert list(record.current_members) == ["a"]
    assert record.events == (MemberRemoved(at=NOW, name="b"),)
    assert record.to_json() == text


def test_unknown_fields_of_an_event_are_kept():
    entry = event_json(MemberRemoved(at=NOW, name="b")) | {"why": "moved away"}
    text = make_record_text(entry)
    assert ClusterRecord.from_json(text).to_json() == text
    promoted = ClusterRecord.from_json(text).add_event(MemberRemoved(at=NOW, name="a"))
    assert promoted.observed[0] == entry


def test_current_members_follow_from_events():
    c = RecordedMember(name="c", peer_url="https://10.0.0.3:2380", member_id=3)
    record = build_record(make_cluster(TWO, token="t"))
    grown = record.add_event(MemberAdded(at=NOW, name="c", members=(*record.members, c)))
    assert list(grown.current_members) == ["a", "b", "c"]
    assert not grown.joined_members["c"].promoted
    assert grown.add_event(MemberPromoted(at=NOW, name="c")).joined_members["c"].promoted
    shrunk = grown.add_event(MemberRemoved(at=NOW, name="c"))
    assert (shrunk.current_members, shrunk.joined_members) == (record.current_members, {})
    again = shrunk.add_event(MemberAdded(at=NOW, name="c", members=(*record.members, c)))
    assert again.joined_members["c"].replaced_count == 1


def test_reported_replacement_changes_the_members():
    """A store restored from an old backup has no event for it, but the cluster lists it."""
    record = build_record(make_cluster(TWO, token="t"))
    a, b = record.members
    new = replace(b, member_id=0xC0FFEE)

    def make_status(
        *members: RecordedMember, cluster_id: int = record.cluster_id
    ) -> ObservedStatus:
        counters = {"raft_term": 1, "raft_index": 1, "revision": 1}
        return ObservedStatus(at=NOW, cluster_id=cluster_id, members=members, **counters)

    starting = replace(b, name="", member_id=7)
    for event in (
        make_status(a, b),
        make_status(a, new, cluster_id=1),
        make_status(a),
        make_status(a, starting),
    ):
        same = record.add_event(event)
        assert (same.current_members, same.joined_members) == (record.current_members, {})
    later = record.add_event(make_status(a, new))
    assert later.current_members == {"a": a, "b": new}
    assert later.joined_members["b"] == JoinedMember(
        member_id=0xC0FFEE, members=(a, new), replaced_count=1, earlier_ids=(b.member_id,)
    )
    # If the event is recorded too, this counts as one replacement.
    added = record.add_event(MemberAdded(at=NOW, name="b", members=(a, new)))
    assert (
        added.add_event(make_status(a, new)).joined_members
        == added.joined_members
        == later.joined_members
    )
    assert ClusterRecord.from_json(later.to_json()) == later


@pytest.mark.parametrize(
    "entry",
    [
        {"at": "2026-12-01T12:00:00Z", "event": "member-added", "name": "d", "members": []},
        {"at": "2026-12-01T12:00:00Z", "event": "member-added", "name": "d"},
        {"at": "2026-12-01T12:00:00Z", "event": "member-removed", "name": "z"},
        {"at": "2026-12-01T12:00:00Z", "event": "member-removed", "name": 1},
        {"at": "2026-12-01T12:00:00Z", "event": "member-promoted", "name": "a"},
        {"at": "yesterday", "event": "member-removed", "name": "a"},
        {"event": "restored", "at": "2026-12-01T12:00:00Z", "sha256": "00", "size": "1"},
        {"kind": "status", "at": "2026-12-01T12:00:00Z", "cluster_id": "xyz"},
        "nonsense",
    ],
)
def test_contradicting_events_are_an_error(entry):
    """They can be the result of editing the record by hand."""
    with pytest.raises(ValueError, match="observed"):
        ClusterRecord.from_json(make_record_text(entry))


def test_two_members_with_the_same_name():
    """The record does not change, because either could be the right one."""
    cluster = make_cluster(TWO, token="t")
    a, b = build_record(cluster).members
    again, copy = replace(b, member_id=7), replace(b, member_id=8, peer_url="https://10.0.0.3:2380")
    status = ObservedStatus(
        at=NOW, cluster_id=cluster.cluster_id, members=(a, again, copy),
        raft_term=1, raft_index=1, revision=1,
    )  # fmt: skip
    record = ClusterRecord.from_json(build_record(cluster).add_event(status).to_json())
    assert record.current_members == {"a": a, "b": b}


# --- events ---------------------------------------------------------------------------

MEMBER = RecordedMember(name="c", peer_url="https://10.0.0.3:2380", member_id=0xF00)
AT = "2026-12-01T12:00:00Z"
LISTED = [{"name": "c", "peer_url": "https://10.0.0.3:2380", "member_id": "f00"}]

#: An event of each kind, and the JSON object that imagegen 0.1.0 wrote for it.
KINDS: list[tuple[Event, dict[str, Any]]] = [
    (
        SnapshotRestored(at=NOW, sha256="ab", size=7, bump_revision=9),
        {"at": AT, "event": "restored", "sha256": "ab", "size": 7, "bump_revision": 9},
    ),
    (
        MemberAdded(at=NOW, name="c", members=(MEMBER,)),
        {"at": AT, "event": "member-added", "name": "c", "members": LISTED},
    ),
    (
        MemberAdded(at=NOW, name="c", members=(MEMBER,), replaces=0xBAD),
        {"at": AT, "event": "member-added", "name": "c", "replaces": "bad", "members": LISTED},
    ),
    (MemberRemoved(at=NOW, name="c"), {"at": AT, "event": "member-removed", "name": "c"}),
    (MemberPromoted(at=NOW, name="c"), {"at": AT, "event": "member-promoted", "name": "c"}),
    (
        DataLost(at=NOW, revision=3, raft_index=2),
        {"at": AT, "event": "data-lost", "revision": 3, "raft_index": 2, "accepted": False},
    ),
    (
        ObservedStatus(
            at=NOW, cluster_id=0xC, members=(MEMBER,), raft_term=1, raft_index=2, revision=3
        ),
        {
            "kind": "status",
            "at": AT,
            "cluster_id": "c",
            "members": LISTED,
            "raft_term": 1,
            "raft_index": 2,
            "revision": 3,
        },
    ),
]


@pytest.mark.parametrize(("event", "entry"), KINDS)
def test_json_of_each_kind_has_not_changed(event, entry):
    """The order of its keys is part of format 1."""
    assert json.dumps(event_json(event)) == json.dumps(entry)
    assert read_event(entry) == event


@pytest.mark.parametrize(
    "entry", [{}, {"event": "member-moved"}, {"kind": "weather"}, {"event": []}]
)
def test_unknown_kind_is_skipped(entry):
    assert read_event(entry) is None


@pytest.mark.parametrize(("event", "entry"), KINDS)
def test_missing_value_is_an_error(event, entry):
    for key in entry.keys() - {"event", "kind", "replaces"}:
        with pytest.raises(ValueError, match=key):
            read_event({k: v for k, v in entry.items() if k != key})


def test_added_member_must_be_in_the_member_list():
    with pytest.raises(ValueError, match="members: c"):
        MemberAdded(at=NOW, name="c", members=())
