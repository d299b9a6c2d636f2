"""The field numbers of etcd's rpc.proto, for the messages that test_requests.py does not send."""

from dataclasses import astuple

import pytest

from imagegen.client import messages
from imagegen.client.protobuf import decode

#: Parts of messages, with their values.
HEADER = "0a08 0801 1002 1803 2004", (1, 2, 3, 4)
MEMBER = "0d 0807 120161 1a0170 220163 2801", (7, "a", ("p",), ("c",), True)
PERMISSION = "1208 0802 120161 1a0162", (2, b"a", b"b")


@pytest.mark.parametrize(
    ("kind", "data", "values"),
    [
        (
            messages.Status,
            f"{HEADER[0]} 120176 1803 2004 2805 3006 3807 420165 4809 5001 5a0173 6a05 0801 120174",
            (HEADER[1], "v", 3, 4, 5, 6, 7, ("e",), 9, True, "s", (True, "t")),
        ),
        (messages.MemberList, f"{HEADER[0]} 12{MEMBER[0]}", (HEADER[1], (MEMBER[1],))),
        (
            messages.MemberAddResponse,
            f"{HEADER[0]} 12{MEMBER[0]} 1a{MEMBER[0]}",
            (HEADER[1], MEMBER[1], (MEMBER[1],)),
        ),
        (messages.HashKvResponse, f"{HEADER[0]} 1007 1808", (HEADER[1], 7, 8)),
        (messages.CountResponse, "2007", (7,)),
        (messages.AuthStatus, "1001", (True,)),
        (messages.AuthenticateRequest, "0a0161 120162", ("a", b"b")),
        (messages.NameRequest, "0a0161 120162", ("a", "b")),
        (messages.NameList, "120161 120162", (("a", "b"),)),
        (messages.RolePermissions, PERMISSION[0], ((PERMISSION[1],),)),
        (messages.GrantRequest, f"0a0172 {PERMISSION[0]}", ("r", PERMISSION[1])),
        (messages.RevokeRequest, "0a0172 120161 1a0162", ("r", b"a", b"b")),
    ],
)
def test_each_field_has_etcds_number(kind, data, values):
    assert astuple(decode(kind, bytes.fromhex(data))) == values
