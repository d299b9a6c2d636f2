"""The cluster model, computed from a spec and the identity of the cluster."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property
from ipaddress import IPv4Address, IPv6Address
from urllib.parse import urlsplit

from imagegen.base.problems import Problem, raise_errors
from imagegen.base.values import frozen
from imagegen.cluster.endpoints import choose_endpoints, list_shared_hosts
from imagegen.cluster.identity import (
    Identity,
    JoinedMember,
    MemberAdopted,
    RecordedMember,
    compute_instance_id,
    read_generation,
)
from imagegen.etcd.ids import compute_cluster_id, compute_member_id
from imagegen.specification.cloud_config.placeholders import fill_placeholders
from imagegen.specification.model import MemberSpec, MetricsSpec, Spec
from imagegen.specification.setting_types import Address

LOOPBACK: tuple[Address, ...] = (IPv4Address("127.0.0.1"), IPv6Address("::1"))
#: Wildcard addresses. The IPv6 one also accepts IPv4 connections.
ANY: tuple[Address, ...] = (IPv4Address(0), IPv6Address(0))
#: Hosts in URLs that other machines cannot use.
_LOOPBACK_HOSTS = ("127.0.0.1", "::1", "localhost")

#: Default bootstrap deadline: enough time to ship and approve seeds. After it, the seeds cannot
#: bootstrap a second cluster next to the running one.
BOOTSTRAP_TIME = timedelta(days=30)

#: File name of the key for tokens, on the members and in the store.
TOKEN_KEY = "jwt-key.pem"  # noqa: S105 - a file name
#: The setting for the kind of token. Members get it with `authentication`.
TOKEN_SETTING = "ETCD_AUTH_TOKEN"  # noqa: S105 - a name
#: A year. Use does not extend a JWT, and many clients do not log in again when theirs expires.
_TOKEN_TTL = "8760h"  # noqa: S105 - a duration

#: Settings for 3.4 that are defaults from etcd 3.5 on: a member that was disconnected does not
#: disrupt the leader when it returns, and each log line is a JSON object.
_DEFAULTS_BEFORE_3_5 = {"ETCD_PRE_VOTE": "true", "ETCD_LOGGER": "zap"}


def format_url_host(address: Address) -> str:
    """Format an address as the host of a URL, with IPv6 in brackets (RFC 3986, 3.2.2)."""
    return f"[{address}]" if address.version == 6 else str(address)


@frozen
class CredentialPaths:
    """Paths of the certificates and keys on a member."""

    ca: str
    server: str
    server_key: str
    peer_ca: str
    peer: str
    peer_key: str
    #: The key with which etcd signs the tokens of its users.
    token_key: str


@frozen
class Member:
    """An etcd server in the cluster, and the machine it runs on."""

    #: The member's entry in the spec. Users' templates read it under this name.
    plan: MemberSpec
    member_id: int
    instance_id: str
    peer_port: int
    client_port: int
    #: Whether the member listens on all addresses. Its advertised address can then belong to
    #: another machine that forwards connections, such as a NAT gateway.
    listens_everywhere: bool = False
    domain: str | None = None
    #: The names and addresses of load balancers, under which clients reach any member.
    shared_hosts: tuple[str | Address, ...] = ()

    @property
    def name(self) -> str:
        """Return the name of the member, which is also its host name."""
        return self.plan.name

    @property
    def full_name(self) -> str:
        """Return the host name with the spec's domain, if it has one."""
        return self.plan.get_full_name(self.domain)

    @property
    def peer_address(self) -> Address:
        """Return the address for connections between members, in both directions."""
        return self.plan.peer_address or self.plan.address

    @property
    def client_address(self) -> Address:
        """Return the address that clients connect to."""
        return self.plan.client_address or self.plan.address

    @property
    def peer_url(self) -> str:
        """Return the advertised peer URL."""
        return f"https://{format_url_host(self.peer_address)}:{self.peer_port}"

    @property
    def client_url(self) -> str:
        """Return the advertised client URL."""
        return f"https://{format_url_host(self.client_address)}:{self.client_port}"

    @property
    def own_addresses(self) -> tuple[Address, ...]:
        """Return the addresses that the machine must have before etcd can start."""
        if self.listens_everywhere:
            return (self.plan.address,)
        return tuple(dict.fromkeys((self.peer_address, self.client_address)))

    @property
    def own_peer_url(self) -> str:
        """Return the peer URL for local programs: the advertised one may not work on the member."""
        return f"https://{format_url_host(self.own_addresses[0])}:{self.peer_port}"

    @property
    def listen_peer_address(self) -> Address:
        """Return the address on which the member listens for other members."""
        return ANY[self.plan.address.version == 6] if self.listens_everywhere else self.peer_address

    @property
    def listen_client_urls(self) -> tuple[str, ...]:
        """Return the URLs for clients: the advertised address, and loopback for local commands."""
        if self.listens_everywhere:
            return (f"https://{format_url_host(self.listen_peer_address)}:{self.client_port}",)
        loopback = LOOPBACK[self.client_address.version == 6]
        urls = (self.client_url, f"https://{format_url_host(loopback)}:{self.client_port}")
        return tuple(dict.fromkeys(urls))  # both URLs can have the loopback address

    def metrics_url(self, plan: MetricsSpec) -> str:
        """Return the URL of a separate port for metrics."""
        is_remote = plan.at == "member"
        scheme = "https" if (is_remote if plan.tls is None else plan.tls) else "http"
        address = LOOPBACK[self.client_address.version == 6]
        if is_remote:
            address = self.listen_peer_address if self.listens_everywhere else self.client_address
        return f"{scheme}://{format_url_host(address)}:{plan.port}"

    @property
    def server_names(self) -> tuple[str, ...]:
        """Return the DNS names of the server certificate."""
        shared = (host for host in self.shared_hosts if isinstance(host, str))
        return tuple(dict.fromkeys((*self.peer_names, *shared, "localhost")))

    @property
    def server_addresses(self) -> tuple[Address, ...]:
        """Return the IP addresses of the server certificate: all that clients can connect to."""
        entry = self.plan
        shared = (host for host in self.shared_hosts if not isinstance(host, str))
        addresses = (self.client_address, entry.address, *entry.extra_addresses, *shared, *LOOPBACK)
        return tuple(dict.fromkeys(addresses))

    @property
    def peer_names(self) -> tuple[str, ...]:
        """Return the DNS names of the peer certificate."""
        return tuple(dict.fromkeys((self.name, self.full_name, *self.plan.dns_names)))

    @property
    def peer_addresses(self) -> tuple[Address, ...]:
        """Return the IP addresses of the peer certificate.

        etcd compares them with the source address of a connection (checkCertSAN in
        client/pkg/transport), so all addresses of the machine are needed.
        """
        addresses = (self.peer_address, self.plan.address, *self.plan.extra_addresses)
        return tuple(dict.fromkeys(addresses))


@dataclass(frozen=True, kw_only=True)
class Cluster:
    """A spec with an identity: everything about the cluster except its keys."""

    spec: Spec
    identity: Identity
    #: Contents of the secret files that section `backup` names, by the name of the setting.
    backup_secrets: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def name(self) -> str:
        """Return the name of the cluster."""
        return self.spec.cluster

    @property
    def token(self) -> str:
        """Return the initial cluster token."""
        return self.identity.token

    @property
    def bootstrap_until(self) -> datetime:
        """Return the bootstrap deadline. After it, a member with an empty disk can only join."""
        return self.spec.bootstrap_until or self.identity.created + BOOTSTRAP_TIME

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """Return the members that imagegen builds and changes, in the order of the spec.

        This leaves out planned members, and those that have yet to replace an adopted member.
        """
        return tuple(
            member
            for member in self.specified_members
            if member.name not in self.identity.planned and not self.find_predecessor(member)
        )

    @cached_property
    def specified_members(self) -> tuple[Member, ...]:
        """Return all members of the spec, even those that the cluster does not have yet."""
        return tuple(map(self._create_member, self.spec.members))

    def find_predecessor(self, member: Member) -> MemberAdopted | None:
        """Return the adopted member that still has the name or the peer URL of this one."""
        adopted = self.identity.adopted
        at_same_url = (old for old in adopted.values() if old.peer_url == member.peer_url)
        return adopted.get(member.name) or next(at_same_url, None)

    def find_successor(self, old: MemberAdopted) -> Member | None:
        """Return the member of the spec that will replace an adopted member."""
        return next((m for m in self.specified_members if self.find_predecessor(m) == old), None)

    def get_machine_id(self, member: Member) -> str:
        """Return the instance-id of a member's machine, which a restore in place leaves alone."""
        for kept in self._list_restored_machines(member):
            name = kept.rsplit("-", 2)[0]
            if name == member.name and read_generation(kept) == member.plan.generation:
                return kept
        return member.instance_id

    def has_data_on(self, member: Member) -> bool:
        """Tell whether a member's machine is known to exist, and to hold the cluster's data."""
        if joined := self.joined(member):
            return joined.promoted
        return self.identity.has_run or bool(self._list_restored_machines(member))

    def _list_restored_machines(self, member: Member) -> tuple[str, ...]:
        restored = None if self.joined(member) else self.identity.restored
        return (restored and restored.machines) or ()

    def _create_member(self, entry: MemberSpec) -> Member:
        etcd, identity = self.spec.etcd, self.identity
        joined = identity.joined.get(entry.name)
        replaced_count = joined.replaced_count if joined else 0
        member = Member(
            plan=entry,
            member_id=joined.member_id if joined else 0,
            instance_id=compute_instance_id(
                identity.store_id, self.name, entry.name, entry.generation, replaced_count
            ),
            peer_port=etcd.peer_port,
            client_port=etcd.client_port,
            listens_everywhere=etcd.listen == "any",
            domain=self.spec.domain,
            shared_hosts=list_shared_hosts(self.spec),
        )
        member_id = member.member_id or compute_member_id([member.peer_url], self.token)
        return replace(member, member_id=member_id)

    @cached_property
    def bootstrap(self) -> tuple[RecordedMember, ...]:
        """Return the members with which the cluster was bootstrapped, including removed ones."""
        return self.identity.bootstrap or tuple(
            RecordedMember(name=m.name, peer_url=m.peer_url, member_id=m.member_id)
            for m in self.members
        )

    @cached_property
    def cluster_id(self) -> int:
        """Return the cluster ID that etcd computes when it bootstraps. It never changes."""
        if self.identity.adopted_id is not None:
            return self.identity.adopted_id
        return compute_cluster_id([member.member_id for member in self.bootstrap])

    def joined(self, member: Member) -> JoinedMember | None:
        """Return how the member joined the running cluster; None if it was there from the start."""
        return self.identity.joined.get(member.name)

    def get_stamp(self, member: Member) -> str:
        """Return the stamp for a member's seed and scripts; empty if the store has none."""
        stamps = self.identity.stamps.get(member.name)
        return stamps[-1] if stamps else ""

    def initial_members(self, member: Member) -> tuple[RecordedMember, ...]:
        """Return all members in a member's ETCD_INITIAL_CLUSTER, including itself."""
        joined = self.joined(member)
        return joined.members if joined else self.bootstrap

    @property
    def client_urls(self) -> tuple[str, ...]:
        """Return the members' client URLs. Adopted members count only while there is no other."""
        members = self.members or self.identity.adopted.values()
        return tuple(member.client_url for member in members)

    @property
    def endpoints(self) -> tuple[str, ...]:
        """Return the URLs for the files of clients, as `client_endpoints` chooses them."""
        entries = [member.plan for member in self.members]
        return choose_endpoints(self.spec, entries, self.client_urls)

    @property
    def one_credential(self) -> bool:
        """Return whether members use one certificate for clients and peers, with one CA."""
        return self.spec.pki.layout != "separate"

    @property
    def data_directory(self) -> str:
        """Return etcd's data directory on the members."""
        return self.spec.etcd.get_data_directory(self.spec.data_disk)

    @cached_property
    def credential_paths(self) -> CredentialPaths:
        """Return the paths of the certificates. Layouts with one CA use the lab's file names."""
        directory, names = self.spec.pki.directory, self.spec.pki.files
        server = "kubernetes" if self.one_credential else "server"
        paths = CredentialPaths(
            ca=f"{directory}/{names.ca or 'ca.pem'}",
            server=f"{directory}/{names.server or f'{server}.pem'}",
            server_key=f"{directory}/{names.server_key or f'{server}-key.pem'}",
            peer_ca=f"{directory}/{names.peer_ca or 'peer-ca.pem'}",
            peer=f"{directory}/{names.peer or 'peer.pem'}",
            peer_key=f"{directory}/{names.peer_key or 'peer-key.pem'}",
            token_key=f"{directory}/{TOKEN_KEY}",
        )
        if self.one_credential:
            return replace(paths, peer_ca=paths.ca, peer=paths.server, peer_key=paths.server_key)
        return paths

    def initial_cluster(self, member: Member) -> str:
        """Return ETCD_INITIAL_CLUSTER for a member."""
        return ",".join(f"{m.name}={m.peer_url}" for m in self.initial_members(member))

    def others(self, member: Member) -> tuple[RecordedMember, ...]:
        """Return the other members in ETCD_INITIAL_CLUSTER."""
        return tuple(m for m in self.initial_members(member) if m.name != member.name)

    def list_peers(self, member: Member) -> list[Member | MemberAdopted]:
        """Return the other members that the cluster has now, including adopted ones."""
        members: list[Member | MemberAdopted] = [*self.members, *self.identity.adopted.values()]
        return [other for other in members if other.name != member.name]

    def initial_state(self, member: Member) -> str:
        """Return ETCD_INITIAL_CLUSTER_STATE: ``new`` to bootstrap, ``existing`` to join."""
        return "existing" if self.joined(member) else "new"

    @property
    def crl_path(self) -> str:
        """Return the path of the CRL for client ports."""
        return f"{self.spec.pki.directory}/client-crl.der"

    @property
    def peer_crl_path(self) -> str:
        """Return the path of the CRL for peer ports."""
        return f"{self.spec.pki.directory}/peer-crl.der"

    def settings(
        self,
        member: Member,
        peer_common_name: str | None = None,
        *,
        crl: bool = False,
        peer_crl: bool = False,
    ) -> Mapping[str, str]:
        """Return the ETCD_ variables of a member.

        If clients and peers have the same CA, the peer port would accept all client certificates.
        Pass ``peer_common_name`` then: the common name that only members have. Set ``crl`` and
        ``peer_crl`` to use the CRLs at :attr:`crl_path` and :attr:`peer_crl_path`.
        """
        paths = self.credential_paths
        settings = {
            "ETCD_NAME": member.name,
            "ETCD_DATA_DIR": self.data_directory,
            "ETCD_LISTEN_PEER_URLS": (
                f"https://{format_url_host(member.listen_peer_address)}:{member.peer_port}"
            ),
            "ETCD_LISTEN_CLIENT_URLS": ",".join(member.listen_client_urls),
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": member.peer_url,
            "ETCD_ADVERTISE_CLIENT_URLS": member.client_url,
            "ETCD_INITIAL_CLUSTER": self.initial_cluster(member),
            "ETCD_INITIAL_CLUSTER_STATE": self.initial_state(member),
            "ETCD_INITIAL_CLUSTER_TOKEN": self.token,
            "ETCD_CERT_FILE": paths.server,
            "ETCD_KEY_FILE": paths.server_key,
            "ETCD_TRUSTED_CA_FILE": paths.ca,
            "ETCD_CLIENT_CERT_AUTH": "true",
            "ETCD_PEER_CERT_FILE": paths.peer,
            "ETCD_PEER_KEY_FILE": paths.peer_key,
            "ETCD_PEER_TRUSTED_CA_FILE": paths.peer_ca,
            "ETCD_PEER_CLIENT_CERT_AUTH": "true",
        }
        metrics = self.spec.etcd.metrics
        optional = {
            "ETCD_LISTEN_METRICS_URLS": metrics and member.metrics_url(metrics),
            "ETCD_WAL_DIR": self.spec.etcd.wal_directory,
            "ETCD_PEER_CERT_ALLOWED_CN": peer_common_name,
            "ETCD_CLIENT_CRL_FILE": self.crl_path if crl else None,
            "ETCD_PEER_CRL_FILE": self.peer_crl_path if peer_crl else None,
        }
        settings |= {name: value for name, value in optional.items() if value}
        return self._merge_explicit(member, settings)

    def _merge_explicit(self, member: Member, settings: dict[str, str]) -> Mapping[str, str]:
        """Add defaults and the operator's settings, which cannot override the required ones."""
        values = member.plan.get_placeholder_values(self.name, self.spec.domain)
        explicit: dict[str, str] = fill_placeholders(self.spec.etcd.explicit_variables, values)
        raise_errors(
            Problem(
                where=f"etcd.settings.{name}",
                what=f"is {explicit[name]}, but imagegen requires {settings[name]}",
                hint="remove it",
            )
            for name in explicit.keys() & settings.keys()
            if explicit[name] != settings[name]
        )
        defaults = dict(_DEFAULTS_BEFORE_3_5) if self.spec.etcd_version.minor < 5 else {}
        if self.spec.authentication:
            # All members accept a JWT. A simple token is valid only on the member that created it.
            key = self.credential_paths.token_key
            defaults[TOKEN_SETTING] = f"jwt,priv-key={key},sign-method=ES256,ttl={_TOKEN_TTL}"
        return settings | defaults | explicit

    def http_url(self, member: Member) -> str | None:
        """Return the URL for HTTP/1.1 requests from other machines; None if there is none.

        This is the client URL, unless ETCD_LISTEN_CLIENT_HTTP_URLS moves HTTP to another port. That
        port can be limited to loopback.
        """
        url = self._choose_http_url(member, member.client_address)
        host = urlsplit(url).hostname
        return None if host in _LOOPBACK_HOSTS and host != str(member.client_address) else url

    def own_http_url(self, member: Member) -> str:
        """Return the URL for HTTP/1.1 requests from the member itself."""
        return self._choose_http_url(member, member.own_addresses[-1])

    def _choose_http_url(self, member: Member, address: Address) -> str:
        http_urls = self.settings(member).get("ETCD_LISTEN_CLIENT_HTTP_URLS")
        if not http_urls:
            return f"https://{format_url_host(address)}:{member.client_port}"
        urls = [urlsplit(url) for url in http_urls.split(",")]
        url = max(urls, key=lambda url: url.hostname not in _LOOPBACK_HOSTS)
        if url.hostname in ("0.0.0.0", "::"):  # noqa: S104  # compared, not bound
            return f"{url.scheme}://{format_url_host(address)}:{url.port}"
        return f"{url.scheme}://{url.netloc}"
