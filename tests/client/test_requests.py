"""What MemberClient sends. The bytes follow the field numbers in etcd's rpc.proto."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.client import client
from imagegen.client.client import Caller, PasswordLogin
from imagegen.client.errors import DeniedError, RefusedError
from imagegen.client.grpc import GrpcError, SilentError
from imagegen.client.messages import ListedMember

#: Responses: a header with a cluster ID, and the token "t".
HEADER, TOKEN = bytes.fromhex("0a02 0801"), bytes.fromhex("1201 74")


@pytest.fixture
def wire(monkeypatch):
    """Return the method of the connection that takes each request."""
    connection = Mock()
    connection.call.return_value = [HEADER]
    monkeypatch.setattr(client, "Connection", lambda *_: connection)
    monkeypatch.setattr(Caller, "create_tls_context", lambda _: None)
    monkeypatch.setattr(Caller, "user", "u")
    return connection.call


def connect(login=None):
    return Caller(Path("ca"), Path("crt"), Path("key"), login=login).connect("https://a:2379")


def list_requests(wire):
    """Return the name of each request, and its token."""
    calls = (call.args for call in wire.call_args_list)
    return [(path.rpartition("/")[2], dict(metadata).get("token")) for path, _, metadata in calls]


@pytest.mark.parametrize(
    ("method", "arguments", "name", "data"),
    [
        ("read_with_quorum", [], "Range", "0a0100 1801 4001"),
        ("hash_keys", [7], "HashKV", "0807"),
        ("add_learner", [("u",)], "MemberAdd", "0a0175 1001"),
        ("promote_member", [7], "MemberPromote", "0807"),
        ("remove_member", [7], "MemberRemove", "0807"),
        ("move_leader", [7], "MoveLeader", "0807"),
        ("compact", [7], "Compact", "0807 1001"),
        ("disarm_nospace", [7], "Alarm", "0802 1007 1801"),
        (
            "update_peer_urls",
            [ListedMember(member_id=7, peer_urls=("u",))],
            "MemberUpdate",
            "0807 120175",
        ),
    ],
)
def test_a_request_has_etcds_fields(wire, method, arguments, name, data):
    getattr(connect(), method)(*arguments)
    assert list_requests(wire) == [(name, None)]
    assert wire.call_args.args[1] == bytes.fromhex(data)


def test_the_keys_are_counted_without_imagegens_own(wire):
    wire.side_effect = [[bytes.fromhex("2005")], [bytes.fromhex("2001")]]
    assert connect().count_keys() == 4
    everything, own = (call.args[1] for call in wire.call_args_list)
    assert everything == bytes.fromhex("0a0100 120100 3801 4801")
    assert own == b"\n\rimagegen-crl/\x12\rimagegen-crl0" + bytes.fromhex("3801 4801")


def test_an_expired_token_is_renewed_once(wire):
    expired = GrpcError(16, "etcdserver: invalid auth token")
    wire.side_effect = [[TOKEN], expired, [TOKEN], expired]
    with pytest.raises(RefusedError):
        connect(PasswordLogin(name="u", password=b"p")).fetch_status()
    assert list_requests(wire) == [("Authenticate", None), ("Status", "t")] * 2


@pytest.mark.parametrize(
    "failure",
    [
        GrpcError(9, "etcdserver: authentication is not enabled"),
        GrpcError(9, "etcdserver: rpc not supported for learner"),
        GrpcError(14, "etcdserver: no leader"),
        SilentError(),
    ],
    ids=["disabled", "learner", "no leader", "silent"],
)
def test_a_member_that_cannot_check_a_password_is_asked_without_it(wire, failure):
    wire.side_effect = [failure, [HEADER], [HEADER]]
    etcd = connect(PasswordLogin(name="u", password=b"p"))
    assert etcd.fetch_status() == etcd.fetch_status()
    assert list_requests(wire) == [("Authenticate", None), ("Status", None), ("Status", None)]


def test_a_wrong_password_ends_the_request(wire):
    wire.side_effect = [GrpcError(3, "authentication failed, invalid user ID or password")]
    with pytest.raises(DeniedError):
        connect(PasswordLogin(name="u", password=b"p")).fetch_status()
