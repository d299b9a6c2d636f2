"""Messages of etcd's v3 API, with the calls and fields that imagegen uses.

Paths and field numbers are etcd's (etcd.io, learning/api); some names differ.
"""

from dataclasses import dataclass

from imagegen.base.values import frozen
from imagegen.client.protobuf import declare_field


@dataclass(frozen=True, slots=True)
class Call[Answer]:
    """A gRPC method; ``right`` is what it needs if etcd's authentication is enabled."""

    path: str
    answer: type[Answer]
    right: str


ANY_USER = "an etcd user"
ROOT = "the root role"


@frozen
class EmptyMessage:
    """A message without fields, or whose fields imagegen does not use."""


@frozen
class Header:
    """The cluster and the member that answer, and the revision of the keys."""

    cluster_id: int = declare_field(1, int)
    member_id: int = declare_field(2, int)
    revision: int = declare_field(3, int)
    raft_term: int = declare_field(4, int)


@frozen
class Downgrade:
    """Whether a downgrade is in progress, and to which version."""

    enabled: bool = declare_field(1, bool)
    target: str = declare_field(2, str)


@frozen
class Status:
    """The status of a member, with sizes in bytes; ``leader`` is 0 without a leader.

    ``raft_index`` is the last committed entry of its log, ``raft_applied_index`` the last entry
    that was applied to its data. ``errors`` contains all alarms that the member knows. Only etcd
    3.6 and newer send ``storage_version`` and ``downgrade``.
    """

    header: Header = declare_field(1, Header)
    version: str = declare_field(2, str)
    db_size: int = declare_field(3, int)
    leader: int = declare_field(4, int)
    raft_index: int = declare_field(5, int)
    raft_term: int = declare_field(6, int)
    raft_applied_index: int = declare_field(7, int)
    errors: tuple[str, ...] = declare_field(8, str, repeated=True)
    db_size_in_use: int = declare_field(9, int)
    is_learner: bool = declare_field(10, bool)
    storage_version: str = declare_field(11, str)
    downgrade: Downgrade = declare_field(13, Downgrade)

    @property
    def cluster_id(self) -> int:
        """Return the ID of the member's cluster."""
        return self.header.cluster_id

    @property
    def member_id(self) -> int:
        """Return the member's ID."""
        return self.header.member_id

    @property
    def revision(self) -> int:
        """Return the revision of the member's keys."""
        return self.header.revision


STATUS = Call("/etcdserverpb.Maintenance/Status", Status, ANY_USER)


@frozen
class RangeRequest:
    """Read keys, beginning with ``key``. The read is linearizable and needs a quorum."""

    key: bytes = declare_field(1, bytes)
    limit: int = declare_field(3, int)
    keys_only: bool = declare_field(8, bool)


RANGE = Call("/etcdserverpb.KV/Range", EmptyMessage, "read permission")


@frozen
class PrefixRequest:
    """Read the keys from ``key`` up to ``range_end``."""

    key: bytes = declare_field(1, bytes)
    range_end: bytes = declare_field(2, bytes)
    keys_only: bool = declare_field(8, bool)


@frozen
class KeyValue:
    """A key with its value, and the ID of its lease or 0."""

    key: bytes = declare_field(1, bytes)
    value: bytes = declare_field(5, bytes)
    lease: int = declare_field(6, int)


@frozen
class KeyValues:
    """The keys in a range."""

    items: tuple[KeyValue, ...] = declare_field(2, KeyValue, repeated=True)


READ = Call("/etcdserverpb.KV/Range", KeyValues, "read permission")


@frozen
class Lease:
    """The ID of a lease, in a request."""

    lease: int = declare_field(1, int)


@frozen
class LeaseTime:
    """The seconds until a lease expires. ``granted`` is 0 if it has expired."""

    remaining: int = declare_field(3, int)
    granted: int = declare_field(4, int)


LEASE_TIME = Call("/etcdserverpb.Lease/LeaseTimeToLive", LeaseTime, ANY_USER)


@frozen
class LeaseGrant:
    """Create a lease with this ID."""

    seconds: int = declare_field(1, int)
    lease: int = declare_field(2, int)


@frozen
class PutRequest:
    """Write a key without a value."""

    key: bytes = declare_field(1, bytes)
    lease: int = declare_field(3, int)


LEASE_GRANT = Call("/etcdserverpb.Lease/LeaseGrant", EmptyMessage, ANY_USER)
LEASE_REVOKE = Call("/etcdserverpb.Lease/LeaseRevoke", EmptyMessage, "write permission")
PUT = Call("/etcdserverpb.KV/Put", EmptyMessage, "write permission")


@frozen
class OlderThan:
    """The condition of a transaction that a key's last change is before a revision."""

    #: For these two fields, 2 means "less" and "the revision of the last change".
    result: int = declare_field(1, int)
    target: int = declare_field(2, int)
    key: bytes = declare_field(3, bytes)
    revision: int = declare_field(6, int)


@frozen
class Deletion:
    """The step of a transaction that deletes a range."""

    request: PrefixRequest = declare_field(3, PrefixRequest)


@frozen
class Transaction:
    """Steps that etcd takes only if all conditions hold."""

    conditions: tuple[OlderThan, ...] = declare_field(1, OlderThan, repeated=True)
    steps: tuple[Deletion, ...] = declare_field(2, Deletion, repeated=True)


TRANSACTION = Call("/etcdserverpb.KV/Txn", EmptyMessage, "write permission")


@frozen
class CountRequest:
    """Count the keys in a range. A serializable read does not need a quorum."""

    key: bytes = declare_field(1, bytes)
    range_end: bytes = declare_field(2, bytes)
    serializable: bool = declare_field(7, bool)
    count_only: bool = declare_field(9, bool)


@frozen
class CountResponse:
    """The number of keys in a range."""

    count: int = declare_field(4, int)


COUNT = Call("/etcdserverpb.KV/Range", CountResponse, "read permission")


@frozen
class HashKvRequest:
    """Hash all keys up to a revision; 0 means the current revision."""

    revision: int = declare_field(1, int)


@frozen
class HashKvResponse:
    """The hash of a member's keys. It depends on which revisions a compaction has removed."""

    header: Header = declare_field(1, Header)
    hash: int = declare_field(2, int)
    compact_revision: int = declare_field(3, int)


HASH_KV = Call("/etcdserverpb.Maintenance/HashKV", HashKvResponse, ROOT)


@frozen
class ListedMember:
    """A member in the member list; without name and client URL until it has started."""

    member_id: int = declare_field(1, int)
    name: str = declare_field(2, str)
    peer_urls: tuple[str, ...] = declare_field(3, str, repeated=True)
    client_urls: tuple[str, ...] = declare_field(4, str, repeated=True)
    is_learner: bool = declare_field(5, bool)


@frozen
class MemberList:
    """The members of a cluster."""

    header: Header = declare_field(1, Header)
    members: tuple[ListedMember, ...] = declare_field(2, ListedMember, repeated=True)


@frozen
class MemberUpdateRequest:
    """The member to change, and its new peer URLs if they are to be changed."""

    member_id: int = declare_field(1, int)
    peer_urls: tuple[str, ...] = declare_field(2, str, repeated=True)


@frozen
class MemberAddRequest:
    """The peer URLs of a new member."""

    peer_urls: tuple[str, ...] = declare_field(1, str, repeated=True)
    is_learner: bool = declare_field(2, bool)


@frozen
class MemberAddResponse:
    """The new member, and the resulting member list."""

    header: Header = declare_field(1, Header)
    member: ListedMember = declare_field(2, ListedMember)
    members: tuple[ListedMember, ...] = declare_field(3, ListedMember, repeated=True)


MEMBERS = Call("/etcdserverpb.Cluster/MemberList", MemberList, ANY_USER)
ADD = Call("/etcdserverpb.Cluster/MemberAdd", MemberAddResponse, ROOT)
REMOVE = Call("/etcdserverpb.Cluster/MemberRemove", MemberList, ROOT)
UPDATE = Call("/etcdserverpb.Cluster/MemberUpdate", MemberList, ROOT)
PROMOTE = Call("/etcdserverpb.Cluster/MemberPromote", MemberList, ROOT)
MOVE_LEADER = Call("/etcdserverpb.Maintenance/MoveLeader", EmptyMessage, ROOT)


@frozen
class SnapshotChunk:
    """A part of a member's database."""

    blob: bytes = declare_field(3, bytes)


SNAPSHOT = Call("/etcdserverpb.Maintenance/Snapshot", SnapshotChunk, ROOT)


@frozen
class CompactionRequest:
    """Delete the values that were replaced before a revision; ``physical`` waits for that."""

    revision: int = declare_field(1, int)
    physical: bool = declare_field(2, bool)


@frozen
class AlarmRequest:
    """Raise or disarm an alarm of a member."""

    action: int = declare_field(1, int)
    member_id: int = declare_field(2, int)
    alarm: int = declare_field(3, int)


#: Values of an alarm request's ``action`` and ``alarm``.
DISARM, NOSPACE = 2, 1

COMPACT = Call("/etcdserverpb.KV/Compact", EmptyMessage, ROOT)
DEFRAGMENT = Call("/etcdserverpb.Maintenance/Defragment", EmptyMessage, ROOT)
ALARM = Call("/etcdserverpb.Maintenance/Alarm", EmptyMessage, ROOT)


@frozen
class AuthenticateRequest:
    """A user name and its password, which is declared as bytes to keep it out of the repr."""

    name: str = declare_field(1, str)
    password: bytes = declare_field(2, bytes)


@frozen
class AuthenticateResponse:
    """The token that authenticates later requests."""

    token: bytes = declare_field(2, bytes)


AUTHENTICATE = Call("/etcdserverpb.Auth/Authenticate", AuthenticateResponse, ANY_USER)


@frozen
class AuthStatus:
    """Whether authentication is enabled."""

    enabled: bool = declare_field(2, bool)


@frozen
class NameRequest:
    """The name of a user or a role, and the role to grant to the user or to revoke."""

    name: str = declare_field(1, str)
    role: str = declare_field(2, str)


@frozen
class NameList:
    """The names of all users or roles, or of one user's roles."""

    names: tuple[str, ...] = declare_field(2, str, repeated=True)


@frozen
class Permission:
    """What a role may do with the keys from ``key`` up to ``range_end``.

    ``access`` is 0 to read, 1 to write, and 2 for both.
    """

    access: int = declare_field(1, int)
    key: bytes = declare_field(2, bytes)
    range_end: bytes = declare_field(3, bytes)


@frozen
class RolePermissions:
    """The permissions of a role."""

    permissions: tuple[Permission, ...] = declare_field(2, Permission, repeated=True)


@frozen
class GrantRequest:
    """A role and its new permission. It replaces an earlier permission for the same keys."""

    role: str = declare_field(1, str)
    permission: Permission = declare_field(2, Permission)


@frozen
class RevokeRequest:
    """A role, and the keys of the permission to revoke."""

    role: str = declare_field(1, str)
    key: bytes = declare_field(2, bytes)
    range_end: bytes = declare_field(3, bytes)


_AUTH = "/etcdserverpb.Auth"
AUTH_STATUS = Call(f"{_AUTH}/AuthStatus", AuthStatus, ANY_USER)
AUTH_ENABLE = Call(f"{_AUTH}/AuthEnable", EmptyMessage, ROOT)
AUTH_DISABLE = Call(f"{_AUTH}/AuthDisable", EmptyMessage, ROOT)
USER_LIST = Call(f"{_AUTH}/UserList", NameList, ROOT)
USER_GET = Call(f"{_AUTH}/UserGet", NameList, ROOT)
#: The requests of these two calls contain a user name and a password.
USER_ADD = Call(f"{_AUTH}/UserAdd", EmptyMessage, ROOT)
USER_CHANGE_PASSWORD = Call(f"{_AUTH}/UserChangePassword", EmptyMessage, ROOT)
USER_DELETE = Call(f"{_AUTH}/UserDelete", EmptyMessage, ROOT)
USER_GRANT_ROLE = Call(f"{_AUTH}/UserGrantRole", EmptyMessage, ROOT)
USER_REVOKE_ROLE = Call(f"{_AUTH}/UserRevokeRole", EmptyMessage, ROOT)
ROLE_LIST = Call(f"{_AUTH}/RoleList", NameList, ROOT)
ROLE_GET = Call(f"{_AUTH}/RoleGet", RolePermissions, ROOT)
ROLE_ADD = Call(f"{_AUTH}/RoleAdd", EmptyMessage, ROOT)
ROLE_GRANT = Call(f"{_AUTH}/RoleGrantPermission", EmptyMessage, ROOT)
ROLE_REVOKE = Call(f"{_AUTH}/RoleRevokePermission", EmptyMessage, ROOT)
