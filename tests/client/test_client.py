"""imagegen.client.client: responses and errors of real etcd."""

import hashlib
import signal
import socket
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Timer
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller, caller_as, create_caller
from imagegen.client.errors import Cause, DeniedError, RefusedError, UnreachableError
from imagegen.rollout.executor import MembershipExecutor
from tests.harness.loopback.cluster import LoopbackCluster
from tests.harness.waiting import eventually
from tests.helpers.quotations import not_prose
from tests.pki.authority import Authority
from tests.pki.maker import CLIENT, SERVER, Maker


@pytest.fixture(params=["3.4", "3.7"])
def cluster(
    starts_servers: None, request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[LoopbackCluster]:
    """A running cluster of three members."""
    cluster = LoopbackCluster(tmp_path, etcd=request.param)
    try:
        cluster.form()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def single_member(starts_servers: None, tmp_path: Path) -> Iterator[LoopbackCluster]:
    """A cluster of one member, which is not running."""
    cluster = LoopbackCluster(tmp_path, etcd="3.7", size=1)
    yield cluster
    cluster.close()


def test_status_and_member_list(cluster: LoopbackCluster) -> None:
    """The IDs are those that imagegen computed."""
    first = cluster.members[0]
    statuses = []
    for member in cluster.members:
        with cluster.caller.connect(member.client_url) as etcd:
            statuses.append(etcd.fetch_status())
    assert [status.member_id for status in statuses] == [
        member.member_id for member in cluster.members
    ]
    assert {status.cluster_id for status in statuses} == {cluster.loopback.cluster_id}
    assert len({status.leader for status in statuses}) == 1
    assert statuses[0].leader in {status.member_id for status in statuses}
    assert statuses[0].version.startswith(cluster.etcd)
    assert all(0 < status.db_size_in_use <= status.db_size for status in statuses)
    assert not any(status.is_learner or status.errors for status in statuses)
    with cluster.caller.connect(first.client_url) as etcd:
        member_list = etcd.list_members()
        assert member_list.header.cluster_id == cluster.loopback.cluster_id
        assert {m.name: m.client_urls for m in member_list.members} == {
            member.name: (member.client_url,) for member in cluster.members
        }
        before = etcd.fetch_status().revision
        assert cluster.put(first, "a", "1")
        etcd.read_with_quorum()
        assert etcd.fetch_status().revision == before + 1
    response = cluster.caller.fetch(first.client_url, "/version")
    assert response.server_time
    assert response.parsed_json["etcdserver"].startswith(cluster.etcd)


def test_membership_changes(cluster: LoopbackCluster) -> None:
    """Add a learner, which cannot be promoted until it has started, and remove it."""
    # A new cluster rejects changes at first.
    responses = []

    def add() -> bool:
        try:
            responses.append(etcd.add_learner(("https://127.0.0.1:23999",)))
        except RefusedError as error:
            return "unhealthy" not in error.message
        return True

    with cluster.caller.connect(cluster.members[0].client_url) as etcd:
        eventually(add)
        learner = responses[0].member
        assert (learner.name, learner.is_learner, len(responses[0].members)) == ("", True, 4)
        assert learner in etcd.list_members().members
        with pytest.raises(RefusedError, match="in sync") as refused:
            etcd.promote_member(learner.member_id)
        assert refused.value.code == 9  # gRPC's FailedPrecondition
        etcd.remove_member(learner.member_id)
        assert len(etcd.list_members().members) == 3
        with pytest.raises(RefusedError, match=not_prose("member not found")):
            etcd.remove_member(learner.member_id)


def test_a_snapshot_ends_with_its_digest(cluster: LoopbackCluster) -> None:
    """The last 32 bytes are the SHA-256 of the others (etcdserver, api/v3rpc/maintenance.go)."""
    for number in range(20):  # more than HTTP/2's initial window
        assert cluster.put(cluster.members[0], f"large-{number}", "x" * 15_000)
    with cluster.caller.connect(cluster.members[0].client_url) as etcd:
        data = b"".join(etcd.stream_snapshot())
        assert len(data) > 300_000
        assert len(data) % 512 == 32
        assert hashlib.sha256(data[:-32]).digest() == data[-32:]
        assert etcd.fetch_status()  # the connection still works


def test_moving_the_leader(cluster: LoopbackCluster) -> None:
    def get_leader() -> int:
        with cluster.caller.connect(cluster.members[0].client_url) as etcd:
            return etcd.fetch_status().leader

    url = next(m.client_url for m in cluster.members if m.member_id == get_leader())
    successor = next(m for m in cluster.members if m.member_id != get_leader())
    with cluster.caller.connect(url) as etcd:
        etcd.move_leader(successor.member_id)
    eventually(lambda: get_leader() == successor.member_id)


def test_changes_have_a_longer_timeout_than_status_checks(single_member: LoopbackCluster) -> None:
    """A busy member may take several seconds to answer."""
    [member] = single_member.members
    process = single_member.form()[member.name]
    executor = MembershipExecutor(
        single_member.root / single_member.model.name, create_caller, print
    )
    process.send_signal(signal.SIGSTOP)
    timer = Timer(6, process.send_signal, [signal.SIGCONT])
    timer.start()
    assert executor.promote(member.client_url, member.member_id)
    timer.join()


def test_causes_of_failed_connections(cluster: LoopbackCluster, tmp_path: Path) -> None:
    """A closed port, a server that does not answer, and another CA on either side."""
    url, caller = cluster.members[0].client_url, cluster.caller

    def get_cause(caller: Caller, url: str = url) -> Cause:
        with pytest.raises(UnreachableError) as error, caller.connect(url) as etcd:
            etcd.fetch_status()
        with pytest.raises(UnreachableError) as http_error:
            caller.fetch(url, "/version")
        # HTTP requests do not distinguish a server that does not answer from a missing one.
        assert http_error.value.cause in (error.value.cause, Cause.UNREACHABLE)
        return error.value.cause

    assert get_cause(caller, "https://127.0.0.1:1") is Cause.CLOSED
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent_url = f"https://127.0.0.1:{silent.getsockname()[1]}"
        assert get_cause(replace(caller, timeout=0.5), silent_url) is Cause.SILENT
    other_ca = Authority(tmp_path / "other", "other")
    assert get_cause(replace(caller, ca=other_ca.path)) is Cause.SERVER_CERTIFICATE
    certificate, key = other_ca.issue(tmp_path / "other/client")
    foreign = replace(caller, certificate=certificate, key=key)
    assert get_cause(foreign) is Cause.CLIENT_CERTIFICATE


# --- other settings of etcd -----------------------------------------------------------


@pytest.mark.parametrize(
    "flags",
    [
        ["--enable-grpc-gateway=false"],
        ["--listen-client-http-urls=https://{address}:2382"],
    ],
    ids=["no gateway", "HTTP elsewhere"],
)
def test_a_client_port_that_supports_only_grpc(
    single_member: LoopbackCluster, flags: list[str]
) -> None:
    """Status checks must not depend on HTTP at the client port."""
    address = single_member.members[0].address
    single_member.form(flags=tuple(flag.format(address=address) for flag in flags))
    with single_member.caller.connect(single_member.members[0].client_url) as etcd:
        etcd.read_with_quorum()
        assert etcd.list_members().members


@pytest.mark.programs
@pytest.mark.parametrize(
    "algorithm", ["ecdsa-p256", "ecdsa-p384", "ed25519", "rsa-2048", "rsa-3072", "rsa-4096"]
)
def test_key_algorithms(algorithm: str, tmp_path: Path) -> None:
    """The CA, the server and the client use the same algorithm."""
    cluster = LoopbackCluster(tmp_path, etcd="3.7", size=1, spec=f"pki: {{algorithm: {algorithm}}}")
    try:
        cluster.form()
        assert cluster.report().healthy
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "new_key",
    [
        partial(ec.generate_private_key, ec.SECP521R1()),
        ed25519.Ed25519PrivateKey.generate,
    ],
    ids=["P-521", "Ed25519"],
)
def test_an_intermediate_ca_is_trusted_without_its_root(
    single_member: LoopbackCluster, new_key: Callable[[], Any]
) -> None:
    """imagegen accepts the same chains as etcd."""
    [member], folder = single_member.members, single_member.members[0].folder / "pki"
    issue = partial(Maker(folder).certificate, days=36_500)
    issue("root", key=new_key(), ca=True)
    issue("middle", signer="root", key=new_key(), ca=True)
    usages = (SERVER, CLIENT)
    issue("server", signer="middle", key=new_key(), usages=usages, sans=(member.address,))
    issue("caller", signer="middle", key=new_key(), usages=(CLIENT,))
    single_member.loopback.client_ca.path.write_bytes((folder / "middle.pem").read_bytes())
    single_member.start_etcd(member)
    caller = Caller(folder / "middle.pem", folder / "caller.pem", folder / "caller-key.pem")

    def is_serving() -> bool:
        try:
            with caller.connect(member.client_url) as etcd:
                etcd.read_with_quorum()
        except UnreachableError as error:
            if error.cause is not Cause.CLOSED:
                raise
            return False
        return True

    eventually(is_serving)
    assert caller.fetch(member.client_url, "/version").certificate


# --- authentication -------------------------------------------------------------------


@pytest.mark.programs
@pytest.mark.parametrize("etcd", ["3.4", "3.5", "3.7"])
def test_users_log_in_with_a_certificate_or_a_password(etcd: str, tmp_path: Path) -> None:
    """Errors name the user and the missing permission."""
    cluster = LoopbackCluster(
        tmp_path, etcd=etcd, size=1, spec="clients: [{name: admin, common_name: root}]"
    )
    try:
        cluster.form()
        cluster.etcdctl("user", "add", "app:secret")
        cluster.enable_authentication()
        _check_users(cluster)
    finally:
        cluster.close()


@pytest.mark.programs
def test_a_password_without_quorum(tmp_path: Path) -> None:
    """etcd cannot check it. Status requests still work, and others with a certificate."""
    cluster = LoopbackCluster(
        tmp_path, etcd="3.7", spec="clients: [{name: admin, common_name: root}]"
    )
    try:
        running = cluster.form()
        cluster.etcdctl("user", "add", "app:secret")
        cluster.enable_authentication()
        first, *others = cluster.members
        cluster.loopback.end(*(running[member.name] for member in others))
        eventually(lambda: not cluster.status(first).leader)
        caller = replace(caller_as("app", b"secret")(cluster.root / "icc-etcd"), timeout=1)
        with caller.connect(first.client_url) as etcd:
            assert etcd.fetch_status().member_id == first.member_id
            assert not etcd.fetch_status().leader
            with pytest.raises(DeniedError, match="does not exist") as denied:
                list(etcd.stream_snapshot())
        assert " app" in str(denied.value)
        assert "user add" not in str(denied.value)
        with caller_as("root", None)(cluster.root / "icc-etcd").connect(first.client_url) as etcd:
            assert list(etcd.stream_snapshot())
    finally:
        cluster.close()


def _check_users(cluster: LoopbackCluster) -> None:
    store, [member] = cluster.root / "icc-etcd", cluster.members

    def has_root_role(caller: Caller) -> bool:
        """Tell whether all requests are permitted, and check the errors if they are not."""
        denied: list[str] = []
        failed: list[str] = []
        with caller.connect(member.client_url) as etcd:
            assert etcd.fetch_status().member_id == member.member_id
            assert etcd.list_members().members
            for request in (
                etcd.read_with_quorum,
                lambda: list(etcd.stream_snapshot()),
                lambda: etcd.remove_member(1),
            ):
                try:
                    request()
                except DeniedError as error:
                    denied.append(str(error))
                except RefusedError as error:  # there is no member 1
                    failed.append(error.message)
        assert all(not_prose("member not found") in text for text in failed)
        assert all("permission denied" in text and f"user {caller.user}" in text for text in denied)
        assert ["the root role" in text for text in denied] in ([], [False, True, True])
        return not denied

    assert not has_root_role(cluster.caller)
    assert has_root_role(caller_as("root", None)(store))
    assert not has_root_role(caller_as("app", b"secret")(store))
    with pytest.raises(DeniedError, match=r"\bapp\b") as denied:
        has_root_role(caller_as("app", b"wrong")(store))
    assert "wrong" not in str(denied.value)
    with pytest.raises(ImagegenError, match="boss"):
        caller_as("boss", None)(store)
    # An expired token is replaced by a new one.
    expired = caller_as("app", b"secret")(store)
    assert expired.login
    expired.login.token = "expired.1"
    assert not has_root_role(expired)
    assert expired.login.token != "expired.1"
    assert "secret" not in repr(expired)
    cluster.etcdctl("user", "grant-role", "app", "root", user="root")
    assert has_root_role(caller_as("app", b"secret")(store))
    cluster.etcdctl("auth", "disable", user="root")
    assert has_root_role(caller_as("nobody", b"nothing")(store))
