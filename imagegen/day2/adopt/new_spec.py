"""Write the spec of an adopted cluster, for the user to read and to keep."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from statistics import mode
from urllib.parse import urlsplit

from imagegen.base.values import frozen
from imagegen.base.yaml import format_yaml_word
from imagegen.cluster.identity import MemberAdopted
from imagegen.day2.adopt.obstacles import is_address
from imagegen.etcd.quota import NO_QUOTA, QUOTA, format_quota
from imagegen.etcd.versions import Version
from imagegen.specification.model import EtcdSpec, Spec
from imagegen.specification.read import parse_spec
from imagegen.specification.setting_types import LABEL

#: The name of the client that has the etcd user of the operator's certificate.
ADMIN_CLIENT = "admin"

_TEXT = """\
# An etcd cluster that `imagegen adopt` has taken over. Next steps: `imagegen docs adopt`.
cluster: {cluster}

# Keep these members for new machines at the same addresses. To move to other
# addresses, list the new machines instead: the store remembers the old members.
members:
{members}

# The network of new machines. Without this section, DHCP must assign each its address.
# network:
#   prefix: 24
#   gateway: ADDRESS
#   dns: [ADDRESS]

# The operating system of new machines. They install its etcd package, unless `install` is set.
distribution: {distribution}

# SSH keys of the image's default user, who can become root. Later maintenance needs one.
# ssh_authorized_keys:
#   - ssh-ed25519 AAAA... you@example.org

# The version and the settings of the running cluster.
etcd:
{etcd}
{clients}"""
_CLIENTS = """
# The certificate for `--user`, because etcd's authentication is enabled.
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

    def format(self) -> str:
        """Return the text of the spec."""
        # A spec has one peer port. It need not have the members with another one.
        listed = [m for m in self.members if urlsplit(m.peer_url).port == self._peer_port]
        clients = _CLIENTS.format(name=ADMIN_CLIENT, user=format_yaml_word(self.admin))
        return _TEXT.format(
            cluster=format_yaml_word(self.cluster),
            members=_indent(_format_members(listed, taken=[m.name for m in self.members])),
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
        if settings:
            yield "settings:"
            yield from (
                f"  {name}: {format_yaml_word(settings[name])}" for name in sorted(settings)
            )


def _indent(lines: Iterable[str]) -> str:
    return "\n".join(f"  {line}" for line in lines)


def _format_members(members: Iterable[MemberAdopted], taken: list[str]) -> Iterator[str]:
    for member in members:
        if re.fullmatch(LABEL, member.name):
            yield f"- name: {format_yaml_word(member.name)}"
        else:
            taken.append(name := choose_name(member.name, taken))
            yield f"- name: {format_yaml_word(name)}  # now called {format_yaml_word(member.name)}"
        address, client_host = (urlsplit(u).hostname for u in (member.peer_url, member.client_url))
        yield f"  address: {format_yaml_word(address)}"
        if not is_address(client_host):
            yield f"  dns_names: [{format_yaml_word(client_host)}]"
        elif client_host not in (address, "127.0.0.1", "::1"):
            yield f"  client_address: {format_yaml_word(client_host)}"


def choose_name(old_name: str, taken: Sequence[str]) -> str:
    """Return a similar name that is valid in a spec, such as cp-1 for cp-1.example.com."""
    host = old_name if is_address(old_name) else old_name.partition(".")[0]
    name = base = re.sub("[^a-z0-9]+", "-", host.lower())[:59].strip("-") or "etcd"
    number = 1
    while name in taken:
        number += 1
        name = f"{base}-{number}"
    return name
