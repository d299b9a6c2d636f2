"""Write the spec of an adopted cluster, for the user to read and to keep."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from statistics import mode
from urllib.parse import urlsplit

from imagegen.base.values import frozen
from imagegen.base.yaml import format_yaml_word
from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.quota import NO_QUOTA, QUOTA, format_quota
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.obstacles import is_address
from imagegen.operations.adopt.survey import UNSPECIFIED
from imagegen.specification.model import EtcdSpec, Spec
from imagegen.specification.read import parse_spec
from imagegen.specification.setting_types import DNS_NAME_PATTERN, LABEL

#: The name of the client that has the etcd user of the operator's certificate.
ADMIN_CLIENT = "admin"
#: The hosts that a spec does not list: every new server certificate has them, or none needs them.
_BUILT_IN = ("localhost", "127.0.0.1", "::1", *UNSPECIFIED)

_TEXT = """\
# An etcd cluster that `imagegen adopt` has taken over. Next steps: `imagegen docs adopt`.
cluster: {cluster}

# Keep these members for new machines at the same addresses. To move to other
# addresses, list the new machines instead: the store remembers the old members.
# Give them the `dns_names` and `extra_addresses` that clients will still use.
members:
{members}

# The network of new machines. Without this section, DHCP must assign each its address.
# network:
#   prefix: 24
#   gateway: ADDRESS
#   dns: [ADDRESS]

# The operating system of new machines. They install its etcd package, unless `install` is set.
distribution: {distribution}

# SSH keys of the image's default user, who can become root.
# Later maintenance requires at least one key.
# ssh_authorized_keys:
#   - ssh-ed25519 AAAA... you@example.org

# {origin}
# Delete `version` when `install` pins a release.
etcd:
{etcd}
{clients}"""
_WITH_CONFIG = "The version and the settings of the running cluster."
_WITHOUT_CONFIG = "The running cluster's version and quota. Add its other settings by hand."
_CLIENTS = """
# etcd authentication is enabled. imagegen uses this client's certificate when you pass `--user`.
clients:
  - name: {name}
    common_name: {user}
"""


@frozen
class NewSpec:
    """The values of a running cluster that its spec gets."""

    cluster: str
    members: Sequence[MemberAdopted]
    version: Version
    quota: int
    #: ETCD_ variables other than the quota.
    settings: Mapping[str, str] = field(default_factory=dict)
    #: An etcd user that gets a client certificate, if any.
    admin: str = ""
    #: Whether a member's configuration was read.
    has_config: bool = False
    listens_everywhere: bool = False
    #: The names and addresses in each old member's server certificate, by its name.
    server_names: Mapping[str, Collection[str]] = field(default_factory=dict)

    def format(self) -> str:
        """Return the text of the spec."""
        # A spec has one peer port. It need not have the members with another one.
        listed = [m for m in self.members if urlsplit(m.peer_url).port == self._peer_port]
        clients = _CLIENTS.format(name=ADMIN_CLIENT, user=format_yaml_word(self.admin))
        return _TEXT.format(
            cluster=format_yaml_word(self.cluster),
            members=_indent(self._format_members(listed)),
            origin=_WITH_CONFIG if self.has_config else _WITHOUT_CONFIG,
            distribution="debian-12" if self.version.minor < 5 else "debian-13",
            etcd=_indent(self._format_etcd()),
            clients=clients if self.admin else "",
        )

    def parse(self) -> Spec:
        """Return the spec as other commands will read it."""
        return parse_spec(self.format(), source="the new spec")[0]

    @property
    def _peer_port(self) -> int | None:
        return mode(urlsplit(member.peer_url).port for member in self.members)

    def _format_members(self, members: Iterable[MemberAdopted]) -> Iterator[str]:
        taken = [member.name for member in self.members]
        for member in members:
            name, comment = member.name, ""
            if not re.fullmatch(LABEL, name):
                taken.append(name := choose_name(member.name, taken))
                comment = f"  # now called {format_yaml_word(member.name)}"
            yield f"- name: {format_yaml_word(name)}{comment}"
            address, client_host = _get_hosts(member)
            yield f"  address: {format_yaml_word(address)}"
            if is_address(client_host) and client_host not in (address, *_BUILT_IN):
                yield f"  client_address: {format_yaml_word(client_host)}"
            yield from self._format_other_names(member, name)

    def _format_other_names(self, member: MemberAdopted, new_name: str) -> Iterator[str]:
        """Yield the settings that keep the names of a member's server certificate.

        A shared certificate also has the other members' addresses, at which this one cannot answer.
        """
        names = {*self.server_names.get(member.name, ()), _get_hosts(member)[1]}
        names -= {new_name, *_BUILT_IN}
        member_hosts = {host for other in self.members for host in _get_hosts(other)}
        addresses = {name for name in names if is_address(name)}
        for key, values in (
            ("dns_names", {n for n in names - addresses if re.fullmatch(DNS_NAME_PATTERN, n)}),
            ("extra_addresses", addresses - member_hosts),
        ):
            if values:
                yield f"  {key}: [{', '.join(map(format_yaml_word, sorted(values)))}]"

    def _format_etcd(self) -> Iterator[str]:
        yield f'version: "{self.version}"'
        settings = dict(self.settings)
        if self.quota == NO_QUOTA:
            settings[QUOTA] = str(NO_QUOTA)
        else:
            yield f"quota: {format_quota(self.quota)}"
        client_port = mode(urlsplit(member.client_url).port for member in self.members)
        if (client_port, self._peer_port) != (EtcdSpec().client_port, EtcdSpec().peer_port):
            yield from (f"client_port: {client_port}", f"peer_port: {self._peer_port}")
        if self.listens_everywhere:
            yield "listen: any"
        if settings:
            yield "settings:"
            yield from (
                f"  {name}: {format_yaml_word(settings[name])}" for name in sorted(settings)
            )


def _indent(lines: Iterable[str]) -> str:
    return "\n".join(f"  {line}" for line in lines)


def _get_hosts(member: MemberAdopted) -> tuple[str, str]:
    """Return the hosts of a member's peer URL and client URL."""
    return urlsplit(member.peer_url).hostname or "", urlsplit(member.client_url).hostname or ""


def choose_name(old_name: str, taken: Sequence[str]) -> str:
    """Return a similar name that is valid in a spec, such as cp-1 for cp-1.example.com."""
    host = old_name if is_address(old_name) else old_name.partition(".")[0]
    name = base = re.sub("[^a-z0-9]+", "-", host.lower())[:59].strip("-") or "etcd"
    number = 1
    while name in taken:
        number += 1
        name = f"{base}-{number}"
    return name
