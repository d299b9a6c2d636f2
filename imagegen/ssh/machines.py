"""List the machines of a cluster, with their logins and their ports."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.client.direct import Endpoint, parse_endpoint
from imagegen.specification.model import Spec
from imagegen.ssh.ssh_login import SshLogin
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.store import Store


@frozen
class MemberMachine:
    """A machine that etcd runs on."""

    name: str
    login: SshLogin
    #: The client port, then the peer port if it is known.
    endpoints: tuple[Endpoint, ...]
    #: The address at which the machine reaches its own etcd, if a NAT gateway may have the others.
    own_host: str | None = None

    def has_address(self, host: str) -> bool:
        """Tell whether etcd on this machine advertises an address."""
        return any(host == advertised for advertised, _ in self.endpoints)


def list_machines(spec: Spec, pki: Path) -> list[MemberMachine]:
    """Return the machines of the spec, then the members that the store has at other addresses."""
    machines = [
        MemberMachine(
            name=member.name,
            login=_create_login(spec, member.plan.ssh_address or str(member.plan.address)),
            endpoints=(parse_endpoint(member.client_url), parse_endpoint(member.peer_url)),
            own_host=str(member.plan.address) if member.listens_everywhere else None,
        )
        for member in create_unbuilt_cluster(spec).members
    ]
    with suppress(ImagegenError):  # the command reports a missing or damaged store
        for recorded in _list_recorded_machines(spec, pki):
            if not any(machine.has_address(recorded.login.host) for machine in machines):
                machines.append(recorded)
    return machines


def _list_recorded_machines(spec: Spec, pki: Path) -> Iterator[MemberMachine]:
    record = Store(pki, spec.cluster).load_existing().record
    for name, member in record.current_members.items():
        host, _ = peer = parse_endpoint(member.peer_url)
        client = (host, spec.etcd.client_port)
        if adopted := record.adopted_members.get(name):
            client = parse_endpoint(adopted.client_url)
        yield MemberMachine(name=name, login=_create_login(spec, host), endpoints=(client, peer))


def _create_login(spec: Spec, host: str) -> SshLogin:
    user, jump_host = spec.ssh.user, spec.ssh.jump_host
    if jump_host in (host, f"{user}@{host}"):  # this member is the jump host for the others
        jump_host = None
    return SshLogin(host=host, user=user, port=spec.ssh.port, jump_host=jump_host)


def describe_machine_at(client_url: str) -> MemberMachine:
    """Return a machine that no spec describes. ssh's configuration has its login."""
    host, _ = endpoint = parse_endpoint(client_url)
    return MemberMachine(name=host, login=SshLogin(host=host), endpoints=(endpoint,))
