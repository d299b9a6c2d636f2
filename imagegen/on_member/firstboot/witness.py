"""Ask another member whether it lists this member as started."""

from __future__ import annotations

import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from threading import Thread
from typing import Any

from imagegen.on_member.common.connections import (
    connect,
    create_client_tls,
    exchange,
    find_member,
    get,
    is_same_id,
)
from imagegen.on_member.common.contract import FirstBootConfig, Peer
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.progress import ASK_EVERY

SETTLE_TIME = 10


class Witness:
    """Another member, which is asked on its peer port whether it lists this one as started.

    Its methods return an answer for `is_accepted`, which may be empty, and a note. Each answer
    comes over one connection, and so from one process. Right after a restart, etcd lists
    members while it replays its WAL, and for a moment shows none of them as started.
    """

    def __init__(self, member: Peer, config: FirstBootConfig) -> None:
        self.member, self.config = member, config
        self.context = create_client_tls(config["tls"], "peer")
        self.connection: HTTPConnection | None = None
        self.since = 0.0

    def list_members(self) -> tuple[dict[str, Any], str]:
        """Read the member list on the same connection as before, until it is stable.

        Raises:
            NotYetError: there was no answer.
        """
        if not self.connection:
            self.connection = connect(self.member["peer_url"], self.context)
            self.since = time.monotonic()
        settled = time.monotonic() - self.since >= SETTLE_TIME
        try:
            answer, cluster_id = get(self.connection, "/members")
        except NotYetError:
            self.connection.close()
            self.connection = None
            raise
        if isinstance(answer, dict):  # a machine without data sends an object, etcd a list
            self.connection = None
            if not is_same_id(answer["cluster_id"], self.config["cluster_id"]):
                return {}, f"waiting, but for cluster {answer['cluster_id']}"
            # The member ID in this answer does not matter: other data at this address could only
            # belong to a removed member.
            return {"empty": True}, "has no data"
        if not is_same_id(cluster_id, self.config["cluster_id"]):
            return {}, f"belongs to cluster {cluster_id}, not {self.config['cluster_id']}"
        # Right after a restart etcd sends null, before it has read any member from its WAL.
        members = answer or []
        if not find_member(self.config["member_id"], members):
            note = "running, but does not list this member (removed, or not added yet)"
        elif settled:
            note = "running, lists this member as not started"
        else:
            note = "running, but its member list is not stable yet"
        return {"members": members, "settled": settled, "quorum": False}, note

    def ask_quorum(self) -> tuple[dict[str, Any], str]:
        """Read the member list after a request that needs a quorum; empty without a quorum."""
        url = self.member["peer_url"]
        # `list_members` reports the reason of a failure.
        with suppress(NotYetError), closing(connect(url, self.context)) as connection:
            members, cluster_id = get(connection, "/members")
            if isinstance(members, list) and is_same_id(cluster_id, self.config["cluster_id"]):
                status, _, _ = exchange(connection, "/downgrade/enabled")
                # etcd 3.4 does not have this path.
                if status == 200 or (status == 404 and self._is_healthy(connection, members)):
                    members, _ = get(connection, "/members")
                    return {"members": members, "settled": False, "quorum": True}, "has a quorum"
        return {}, ""

    def _is_healthy(self, connection: HTTPConnection, members: list[dict[str, Any]]) -> bool:
        """Tell whether /health, which needs a quorum, is true for the process at the peer port.

        The answer comes from a client URL. It is from the same process if the connection to the
        peer port stays open meanwhile.
        """
        answers: list[bool] = []
        entry = next((m for m in members if self.member["peer_url"] in m["peerURLs"]), {})
        for url in entry.get("clientURLs", ()):
            asking = Thread(
                target=lambda url=url: answers.append(self._reports_health(url, entry["id"]))
            )
            asking.start()
            while asking.is_alive():
                # etcd closes a connection after 5 idle seconds.
                get(connection, "/members")
                asking.join(ASK_EVERY)
        return any(answers)

    def _reports_health(self, url: str, member_id: int) -> bool:
        """Tell whether this member is healthy. Another member may answer at its URL."""
        context = create_client_tls(self.config["tls"], "client")
        with suppress(NotYetError), closing(connect(url, context)) as connection:
            _, metrics, _ = exchange(connection, "/metrics")
            # An alarm does not mean that quorum is lost.
            health, _ = get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
            is_member = f'server_id="{member_id:x}"' in metrics.decode()
            return bool(is_member and health.get("health") == "true")
        return False
