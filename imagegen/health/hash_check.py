"""Hash the data of the members, to find out whether it is the same."""

from contextlib import ExitStack
from dataclasses import replace

from imagegen.base.problems import ImagegenError, Problem
from imagegen.client.client import Caller
from imagegen.client.errors import DeniedError, RefusedError
from imagegen.health.cluster_state import ClusterState
from imagegen.health.data_comparison import KeyHash
from imagegen.health.findings.performance import format_size

#: Maximum size in bytes of a database that is hashed without --compare-data. A member reads its
#: whole database for a hash, and delays all writes meanwhile. If the database is not in memory,
#: that takes one second for 32 MB (measured with etcd 3.5.35 and 300 MB), so this is a delay of two
#: seconds.
HASHED_SIZE = 64 * 1024**2
#: Bytes that even a slow disk reads in a second, to limit the time for an answer.
SLOWEST = 4 * 1024**2
#: A difference counts only if it is found twice, because a compaction may be in progress.
ATTEMPTS = 2
MOVING = Problem(where="", what="a compaction interrupted the comparison")


def hash_members(
    state: ClusterState, caller: Caller, *, max_size: float = HASHED_SIZE
) -> ClusterState:
    """Return the state with a hash of each serving member's data, or why there is none."""
    # The leader is last, because every write needs it. After an error, it is not queried at all.
    member_ids = sorted(state.serving, key=lambda member_id: (member_id == state.leader, member_id))
    if len(member_ids) < 2:
        return state
    statuses = [state.statuses[member_id] for member_id in member_ids]
    size = max(status.db_size_in_use or status.db_size for status in statuses)
    if size > max_size:
        hint = (
            "To compare the data anyway (this delays writes): imagegen status SPEC --compare-data"
        )
        problem = Problem(
            where="", what=f"the database is too large ({format_size(size)})", hint=hint
        )
        return replace(state, hash_problem=problem)
    patient = replace(caller, timeout=caller.timeout + size / SLOWEST)
    is_idle = True
    for _ in range(ATTEMPTS):
        try:
            hashes = _fetch_hashes(state, patient, member_ids, is_idle=is_idle)
        except ImagegenError as error:
            state = replace(state, hashes={}, hash_problem=error.problems[0])
            if isinstance(error, DeniedError) or not isinstance(error, RefusedError):
                break  # after a timeout, do not make the busy member hash its data again
            continue
        state = replace(state, hashes=hashes, hash_problem=None)
        if state.data.is_same:
            break
        if not (is_idle := state.data.is_complete):
            state = replace(state, hash_problem=MOVING)
    return state


def _fetch_hashes(
    state: ClusterState, caller: Caller, member_ids: list[int], *, is_idle: bool
) -> dict[int, KeyHash]:
    """Return the hashes of all members at one revision.

    This is the current revision, unless a client writes meanwhile. For the revision of the last
    compaction, a member may return a hash from before the compaction.
    """
    with ExitStack() as stack:
        clients = {
            member_id: stack.enter_context(caller.connect(state.urls[member_id]))
            for member_id in member_ids
        }
        revisions = {client.fetch_status().revision for client in clients.values()}
        revision = 0 if is_idle and len(revisions) == 1 else min(revisions)
        hashes = {}
        for member_id, client in clients.items():
            answer = client.hash_keys(revision)
            hashes[member_id] = KeyHash(
                revision=revision or answer.header.revision,
                compact_revision=answer.compact_revision,
                value=answer.hash,
            )
        return hashes
