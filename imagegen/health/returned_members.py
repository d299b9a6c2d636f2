"""Recognize old members that the user has added to an adopted cluster again."""

from collections.abc import Iterator
from datetime import datetime

from imagegen.cluster.identity import MemberAdopted
from imagegen.health.cluster_state import ClusterState
from imagegen.pki.chain import Chain
from imagegen.session.expected import ExpectedCluster
from imagegen.store.record import Event, MemberRemoved


def find_returned_members(
    expected: ExpectedCluster, state: ClusterState, at: datetime
) -> Iterator[MemberAdopted]:
    """Yield each member that runs at an old member's address, and that imagegen has not built.

    Old and new members have the same CA, so only the key shows who has built a machine.
    """
    record = expected.record
    recorded_ids = {member.member_id for member in record.current_members.values()}
    for member in state.members if state.serving else ():
        if member.member_id in recorded_ids or member.peer_urls[0] not in record.adopted_peer_urls:
            continue
        probe = state.find_probe(member) if member.client_urls else None  # only if it has started
        # A member that is still catching up may answer only at its peer port.
        if probe and _is_foreign(expected, probe.certificates or probe.peer.certificates):
            yield MemberAdopted(
                at=at,
                name=member.name,
                member_id=member.member_id,
                peer_url=member.peer_urls[0],
                client_url=probe.client_url,
            )


def _is_foreign(expected: ExpectedCluster, chain: Chain) -> bool:
    """Tell whether no generation of the store has the key of this certificate."""
    issued = expected.history.list_issued_certificates()
    return bool(chain) and all(item.public_key() != chain[0].public_key() for *_, item in issued)


def list_return_events(
    expected: ExpectedCluster, state: ClusterState, at: datetime
) -> Iterator[Event]:
    """Yield the events that record returned members, and the removal of their successors."""
    listed_ids = {member.member_id for member in state.members}
    for old in find_returned_members(expected, state, at):
        for member in expected.record.current_members.values():
            if member.peer_url == old.peer_url and member.member_id not in listed_ids:
                yield MemberRemoved(at=at, name=member.name)
        yield old
