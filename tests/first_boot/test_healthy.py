"""Report a member as healthy if etcd runs as this member with a quorum, whatever its settings."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.harness.loopback.members import Loopback, Member, etcd_program
from tests.harness.waiting import eventually
from tests.helpers.quotations import not_prose

FAILED = 255


@pytest.fixture(params=["3.4", "3.5", "3.7"])
def member(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Member]:
    """Return the only member of a cluster, with a name in its certificate as in a real seed."""
    etcd_program(request.param)
    (member,) = Loopback(tmp_path, size=1, etcd=request.param).members
    member.loopback.client_ca.issue(member.folder / "pki/server", member.address, name=member.name)
    member.stand_in("etcd", "echo 'etcd Version: 3.4.23'")
    member.unit(ActiveState="active")
    yield member
    member.loopback.close()


def etcdctl(member: Member, *arguments: str) -> str:
    """Run etcdctl with the member's certificate."""
    pki = member.folder / "pki"
    program = require_program(f"etcdctl-{member.loopback.etcd}")
    flags = [
        f"--endpoints={member.client_url}",
        f"--cacert={member.loopback.client_ca.path}",
        f"--cert={pki / 'server.pem'}",
        f"--key={pki / 'server-key.pem'}",
    ]
    done = subprocess.run(
        [program, *flags, *arguments], capture_output=True, text=True, timeout=30, check=False
    )
    return done.stdout + done.stderr


def starts(member: Member, *flags: str) -> None:
    """Start etcd with additional flags, and wait until it answers."""
    member.loopback.spawn([*member.etcd_command(), *flags], member)
    eventually(lambda: "is healthy" in etcdctl(member, "endpoint", "health"))


def is_healthy(member: Member) -> bool:
    """Tell whether first boot succeeds."""
    return member.run().wait(60) == 0 and member.state == "healthy" and member.finished.exists()


@pytest.mark.programs
def test_without_the_json_gateway(member: Member) -> None:
    starts(member, "--enable-grpc-gateway=false")
    assert is_healthy(member)
    ids = f"member {member.member_id:x} of cluster {member.loopback.cluster_id:x}"
    assert member.result["reason"] == f"this is {ids}, which has 1 member"
    assert "alarm" not in member.result


@pytest.mark.programs
@pytest.mark.parametrize("member", ["3.5", "3.7"], indirect=True)
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_with_a_separate_http_listener(member: Member, scheme: str) -> None:
    """Use the separate HTTP listener, because the client URL then supports only gRPC."""
    url = f"{scheme}://{member.address}:2378"
    starts(member, f"--listen-client-http-urls={url}")
    member.configure(http_url=url)
    assert is_healthy(member)


@pytest.mark.programs
def test_with_authentication(member: Member) -> None:
    """Work although etcd rejects all JSON requests from a certificate with a name."""
    starts(member)
    etcdctl(member, "user", "add", "root:secret")
    etcdctl(member, "user", "grant-role", "root", "root")
    assert not_prose("Authentication Enabled") in etcdctl(member, "auth", "enable")
    assert "user name is empty" in (error := etcdctl(member, "get", "x")) or "permission" in error
    assert is_healthy(member)


@pytest.mark.programs
def test_with_an_alarm(member: Member) -> None:
    """Report an alarm in addition to the healthy state."""
    starts(member, "--quota-backend-bytes=1000")
    assert not_prose("space exceeded") in etcdctl(member, "put", "a", "b")
    assert is_healthy(member)
    assert "NOSPACE" in member.result["alarm"]
    assert f"alarm: {member.result['alarm']}" in member.console


def test_without_a_quorum(loopback: Loopback) -> None:
    """Report the missing quorum; without one, the client port does not answer TLS handshakes."""
    member = loopback.members[0]
    member.stand_in("etcd", "echo 'etcd Version: 3.4.23'")
    member.unit(ActiveState="activating")
    member.gate.parent.mkdir()
    member.gate.touch()
    member.start_etcd()
    member.run()
    problem = f"does not list member {member.member_id:x} as started"
    eventually(lambda: problem in member.result.get("reason", ""), seconds=5)
    assert member.state == "starting"


def test_etcd_runs_as_another_member(loopback: Loopback) -> None:
    """Compare the ID that etcd reports, whatever its data directory."""
    first, second, _ = loopback.members
    loopback.form(*loopback.members)
    first.stand_in("etcd", "echo 'etcd Version: 3.4.23'")
    first.unit(ActiveState="active")
    first.configure(http_url=second.client_url)
    assert first.run().wait(60) == FAILED
    assert (
        f"etcd's member ID is {second.member_id:x}, not {first.member_id:x}"
        in first.result["reason"]
    )
    assert not first.finished.exists()
