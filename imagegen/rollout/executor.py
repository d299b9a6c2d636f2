"""Change the member list of a running etcd cluster."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.client.client import PATIENCE, CallerFactory, MemberClient
from imagegen.client.errors import DeniedError, RefusedError
from imagegen.client.messages import MemberAddResponse
from imagegen.etcd.ids import format_id
from imagegen.health.absence import judge_absence
from imagegen.health.cluster_state import ClusterState

#: Seconds to repeat a change: etcd rejects it until all peer connections are five seconds old.
SETTLE_TIMEOUT = 30.0


class MembershipExecutor:
    """An executor of membership changes; it reports each completed step to ``say``."""

    def __init__(self, store: Path, who: CallerFactory, say: Callable[[str], object]) -> None:
        self.caller = replace(who(store), timeout=PATIENCE)
        self.say = say

    def remove(self, state: ClusterState, member_id: int) -> None:
        """Remove a member. Succeed if the cluster no longer lists it."""
        try:
            self._change(
                state.choose_member_url(excluded_id=member_id),
                lambda etcd: etcd.remove_member(member_id),
            )
        except DeniedError:
            raise  # the message "not found" is then about the user, not the member
        except RefusedError as error:
            if "not found" not in error.message and "been removed" not in error.message:
                raise
        self.say(f"removed member {format_id(member_id)}")

    def move_leader(self, state: ClusterState, new_leader: int) -> None:
        """Transfer leadership to the member with the ID ``new_leader``, and wait until it leads."""
        url, clock = state.urls[new_leader], self.caller.clock
        with self.caller.connect(state.urls[state.leader]) as leader:
            leader.move_leader(new_leader)
        deadline = clock.now() + SETTLE_TIMEOUT
        with self.caller.connect(url) as etcd:
            while etcd.fetch_status().leader != new_leader:
                if clock.now() > deadline:
                    message = f"{format_id(new_leader)} did not become leader"
                    raise ImagegenError(message, where=url, hint="Run this command again")
                clock.sleep(0.2)
        self.say(f"member {format_id(new_leader)} is now the leader")

    def relieve_leader(self, state: ClusterState, member_id: int) -> bool:
        """Let the best other member lead before this one pauses. Tell whether the leader moved."""
        leader = judge_absence(state, member_id).leader
        if leader == state.leader:
            return False
        self.move_leader(state, leader)
        return True

    def add_learner(self, state: ClusterState, peer_url: str) -> MemberAddResponse:
        """Add a learner; the response has its ID and the new member list."""
        added = self._change(state.choose_member_url(), lambda etcd: etcd.add_learner((peer_url,)))
        self.say(f"added {peer_url} as learner {format_id(added.member.member_id)}")
        return added

    def promote(self, url: str, member_id: int) -> bool:
        """Promote a learner to a voting member. Return False if it has not caught up yet."""
        try:
            self._change(url, lambda etcd: etcd.promote_member(member_id))
        except RefusedError as error:
            if "in sync" in error.message:
                return False
            if "only promote a learner" not in error.message:
                raise
        self.say(f"promoted member {format_id(member_id)} to a voting member")
        return True

    def _change[T](self, url: str, change: Callable[[MemberClient], T]) -> T:
        """Make a change. Retry while etcd rejects it because members connected only recently."""
        clock = self.caller.clock
        deadline = clock.now() + SETTLE_TIMEOUT
        while True:
            try:
                with self.caller.connect(url) as etcd:
                    return change(etcd)
            except RefusedError as error:
                if "unhealthy cluster" not in error.message or clock.now() > deadline:
                    raise
            clock.sleep(0.5)
