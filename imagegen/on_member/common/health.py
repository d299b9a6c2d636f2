"""Check that the etcd of this machine is a healthy member of its cluster."""

from __future__ import annotations

import re
from contextlib import closing
from http.client import HTTPConnection

from imagegen.on_member.common.connections import (
    connect,
    create_client_tls,
    exchange,
    find_member,
    get,
    is_same_id,
)
from imagegen.on_member.common.contract import EtcdConfig
from imagegen.on_member.common.errors import FailedError, NotYetError


def probe(config: EtcdConfig) -> tuple[str, str]:
    """Check that etcd runs as this member, with a vote, in a cluster that has a quorum.

    Returns a description of the member, and the active alarm, if any. The requests work
    whatever users, JSON gateway and listeners the operator has configured. The client port
    comes last: it does not answer a TLS handshake until this member has published itself.
    """
    member_id, url = config["member_id"], config["peer_url"]
    with closing(connect(url, create_client_tls(config["tls"], "peer"))) as connection:
        members, cluster_id = get(connection, "/members")
    if isinstance(members, dict):
        raise NotYetError("etcd has not started yet")
    if not is_same_id(cluster_id, config["cluster_id"]):
        raise FailedError(
            f"etcd at {url} belongs to cluster {cluster_id}, not {config['cluster_id']}",
            f"check {config['data_dir']}: it was not created from this seed",
        )
    member = find_member(member_id, members or ())
    if not member.get("clientURLs"):
        raise NotYetError(f"cluster {cluster_id} does not list member {member_id} as started")
    if member.get("isLearner"):
        raise NotYetError(
            f"this member is a learner in cluster {cluster_id}: it cannot vote until "
            "`imagegen member` promotes it"
        )
    tls = create_client_tls(config["tls"], "client")
    with closing(connect(config["http_url"], tls)) as connection:
        return (
            f"this is member {member_id} of cluster {cluster_id}, which has {len(members)} "
            + ("members" if len(members) > 1 else "member"),
            get_alarm(connection, config),
        )


def get_alarm(connection: HTTPConnection, config: EtcdConfig) -> str:
    """Check that this member answers at a URL and has a quorum; return its active alarm, if any."""
    _, metrics, _ = exchange(connection, "/metrics")
    for actual in re.findall(r'^etcd_server_id{server_id="(\w+)"}', metrics.decode(), re.MULTILINE):
        if not is_same_id(actual, config["member_id"]):
            raise FailedError(
                f"etcd's member ID is {actual}, not {config['member_id']}",
                f"check {config['data_dir']}: it contains another member's data",
            )
    # Send this request only once, at the end, because etcd 3.4 logs it each time.
    status, health, _ = exchange(connection, "/health")
    if status == 200:
        return ""
    get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
    # etcd 3.4 gives no reason. Another reason than an alarm, such as a time-out, has passed by now.
    alarms = "".join(re.findall("NOSPACE|CORRUPT", health.decode()))
    return alarms if re.search(rb'reason":"\w', health) else alarms or "NOSPACE or CORRUPT"
