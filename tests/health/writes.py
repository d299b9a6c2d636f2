"""Requests that only tests send to a cluster: writing keys and raising alarms."""

from dataclasses import dataclass

from imagegen.client.client import Caller
from imagegen.client.messages import ALARM, AlarmRequest, Call, EmptyMessage
from imagegen.client.protobuf import declare_field


@dataclass(frozen=True, slots=True, kw_only=True)
class Put:
    """A key and its new value."""

    key: bytes = declare_field(1, bytes)
    value: bytes = declare_field(2, bytes)


PUT = Call("/etcdserverpb.KV/Put", EmptyMessage, "write permission")


RAISE = 1
NOSPACE, CORRUPT = 1, 2


def raise_alarm(caller: Caller, url: str, member_id: int, alarm: int) -> None:
    """Raise an alarm for a member whose database is neither full nor corrupt."""
    with caller.connect(url) as etcd:
        etcd.call(ALARM, AlarmRequest(action=RAISE, member_id=member_id, alarm=alarm))


def put(caller: Caller, url: str, key: str, value: str) -> None:
    """Write a key.

    Raises:
        ImagegenError: the write was not acknowledged.
    """
    with caller.connect(url) as etcd:
        etcd.call(PUT, Put(key=key.encode(), value=value.encode()))
