"""Tell whether this member's etcd can restart without harm to the cluster."""

from __future__ import annotations

import re
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any

from imagegen.on_member.common.connections import connect, exchange, get
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.system import parse_version


def find_unsafe_alarm(url: str, tls: Any) -> str:
    """Return why an alarm makes a restart of this etcd unsafe; an empty text if it does not.

    While an alarm is raised, etcd 3.4 and etcd 3.5 before 3.5.36 skip the permission checks of
    authentication. A member that restarts then can apply requests differently from the others, and
    their data diverges.
    """
    try:
        with closing(connect(url, tls)) as connection:
            release = read_versions(connection)[0]
            status, health, _ = exchange(connection, "/health")
            if status == 200 or parse_version(release) >= (3, 5, 36):
                return ""
            # This fails if etcd is unhealthy for another reason than the alarm.
            get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
            if not has_authentication(connection):
                return ""
    except (FailedError, NotYetError):
        return ""
    alarm = "".join(re.findall("NOSPACE|CORRUPT", health.decode())) or "NOSPACE or CORRUPT"
    return (
        f"the {alarm} alarm is active, and restarting etcd {release} now could make members' "
        "data diverge. Disarm it as `imagegen status SPEC` describes, then run this script again"
    )


def has_authentication(connection: HTTPConnection) -> bool:
    """Tell whether etcd's authentication is enabled: it then rejects a read without a password."""
    try:
        connection.request("POST", "/v3/kv/range", '{"key": "AA==", "serializable": true}')
        response = connection.getresponse()
        response.read()
    except (OSError, HTTPException) as problem:
        raise NotYetError(str(problem)) from problem
    return response.status != 200


def read_versions(connection: HTTPConnection) -> tuple[str, str]:
    """Return the version of this etcd, and the version of its cluster."""
    versions, _ = get(connection, "/version")
    if versions["etcdcluster"] == "not_decided":
        raise NotYetError("the cluster has not agreed on a version yet")
    return versions["etcdserver"], versions["etcdcluster"]
