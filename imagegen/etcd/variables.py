"""The ETCD_ variables that each etcd release supports, and their valid values.

etcd only warns about an unknown variable, and exits if it cannot parse a value. It is cheaper to
find both before a machine boots. imagegen also rejects values that etcd would silently
misinterpret: relative paths, octal numbers and unknown metrics levels.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cache
from typing import NamedTuple

from imagegen.etcd.versions import Version

#: ETCD_ variables with their values.
type Variables = Mapping[str, str]


class ReleaseRange(NamedTuple):
    """The releases that have a feature.

    ``since`` names the first release with it in each branch, ``until`` the branch that removed it.
    Without both, every release in the table has the feature.
    """

    since: tuple[Version, ...] = ()
    until: Version | None = None

    @classmethod
    @cache  # many rows of the table have the same range
    def parse(cls, text: str) -> ReleaseRange:
        """Parse the table's notation: ``3.4.25,3.5.8..3.7``, which excludes 3.7."""
        since, _, until = text.partition("..")
        firsts = tuple(Version.parse(first) for first in since.split(",") if first)
        return cls(firsts, Version.parse(until) if until else None)

    def includes(self, version: Version) -> bool:
        """Return whether the release is in the range, which includes branches after ``since``."""
        if self.until and version >= self.until:
            return False
        same_branch = [first for first in self.since if first[:2] == version[:2]]
        return not self.since or version >= (same_branch or self.since)[-1]


#: Kinds of variables that set the addresses on which etcd listens.
LISTENING = ("listen", "metrics")


class VariableRule(NamedTuple):
    """A variable, its valid values, and the releases that support it."""

    kind: str
    """The name of the check for the variable's value; see :mod:`imagegen.etcd.variable_checks`."""
    releases: ReleaseRange
    bounds: tuple[int, int]
    """Limits of a number, or of a duration in nanoseconds."""
    special: frozenset[int]
    """Values outside the bounds with a special meaning, such as 0 for off."""
    limits: str
    """A description of the bounds and the special values, with units."""
    choices: Mapping[str, ReleaseRange]
    successor_text: str
    """The variable that replaces this one in newer releases, if any, with a value if needed."""

    @property
    def successor(self) -> tuple[str, str]:
        """Split ``successor_text`` into the variable and its value, or the feature gate."""
        variable, _, value = self.successor_text.partition("=")
        return variable, value.removesuffix("=true")


class RefusedVariable(NamedTuple):
    """A variable that imagegen rejects. If ``value`` is set, only that boolean is rejected."""

    value: bool | None
    why: str
    instead: str


#: The booleans that Go's strconv.ParseBool accepts.
BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}

_NANOSECONDS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9}
_DURATION_PART = r"(?=\.?[0-9])([0-9]{0,19})(?:\.([0-9]{0,18}))?(ns|us|ms|s|m|h)"

#: The longest duration, because Go stores durations as 64-bit nanoseconds.
MAX_HOURS = (2**63 - 1) // _NANOSECONDS["h"]


def parse_duration(value: str) -> int | None:
    """Return the nanoseconds of an unsigned Go duration; None if it is invalid."""
    if value == "0":
        return 0
    if not re.fullmatch(f"(?:{_DURATION_PART})+", value):
        return None
    total = 0
    for integer, fraction, unit in re.findall(_DURATION_PART, value):
        total += int(f"0{integer}{fraction}") * _NANOSECONDS[unit] // int(10 ** len(fraction))
    return total


# Every variable that has an effect in a release from 3.4 to 3.7, from etcd's source, because
# ``--help`` omits some. The columns are the name without ETCD_, the kind, the releases, and the
# limits or choices. Releases in parentheses support the same variable with the prefix
# EXPERIMENTAL_. A choice may have its own range of releases. Values before | are valid as well.
# After -> is the variable or the feature gate that replaces this one.
#
# Some limits are stricter than etcd's: it accepts more, but then fails or misinterprets the value.
# These were tested with etcd 3.4 to 3.7, or read in the source of 3.6:
#
# * MAX_REQUEST_BYTES, minimum: from 3.6 on, a member must publish its name and client URLs in a
#   request below this limit before it serves clients (publishV3, processInternalRaftRequestOnce);
#   3.4 and 3.5 reject every write instead. The longest name and URL of a spec need 151 to 160
#   bytes. 1024 bytes are enough for two DNS names of 253.
#   Maximum: the value plus 512 KiB must fit in Go's int (grpcOverheadBytes), or gRPC rejects every
#   request.
# * QUOTA_BACKEND_BYTES, minimum: an empty database has 20480 bytes, and more while etcd reads and
#   writes at the same time: with 32768, a new member sometimes rejected its first write. Maximum:
#   etcd maps 10 % more than the quota into its address space of 2^47 bytes; with 2^46, 3.6 and 3.7
#   did not always start.
#   0 means the default, -1 no quota.
# * AUTO_COMPACTION_RETENTION: etcd divides by a tenth of it, and so panics below 10ns. The timer
#   starts before the member can compact: with 10ns, 3.5 crashed.
# * WATCH_PROGRESS_NOTIFY_INTERVAL: etcd adds up to 10 %. If the sum exceeds an int64, the first
#   watch causes a panic.
# * AUTH_TOKEN_TTL is converted to nanoseconds, BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES to bytes:
#   larger numbers overflow.
# * etcd casts most unsigned values to int: above 2^63-1, MAX_SNAPSHOTS causes a panic, and
#   MAX_TXN_OPS rejects every transaction. With a negative MAX_LEARNERS, etcd exits.
# * With MAX_TXN_OPS 0 every transaction fails. With MAX_LEARNERS 0 no member can be replaced,
#   because a new member joins as a learner.
# * Negative durations disable most features, but CORRUPT_CHECK_TIME causes a panic.
_TABLE = """
# a single member
NAME                                 text     ..
DATA_DIR                             path     ..
WAL_DIR                              path     ..
CONFIG_FILE                          path     ..
LISTEN_PEER_URLS                     listen   ..
LISTEN_CLIENT_URLS                   listen   ..
LISTEN_CLIENT_HTTP_URLS              listen   3.4.25,3.5.8..
LISTEN_METRICS_URLS                  metrics  ..
MAX_SNAPSHOTS                        integer  ..
MAX_WALS                             integer  ..
SNAPSHOT_COUNT                       integer  ..                 0..18446744073709551615
SNAPSHOT_CATCHUP_ENTRIES             integer  3.6..(3.5.14..3.7) 0..18446744073709551615
HEARTBEAT_INTERVAL                   integer  ..                 1..10000
ELECTION_TIMEOUT                     integer  ..                 5..50000
INITIAL_ELECTION_TICK_ADVANCE        boolean  ..
PRE_VOTE                             boolean  ..
QUOTA_BACKEND_BYTES                  integer  ..                 -1|0|524288..35184372088832
BACKEND_BATCH_INTERVAL               duration ..
BACKEND_BATCH_LIMIT                  integer  ..
BACKEND_BBOLT_FREELIST_TYPE          choice   3.5..(..3.5)       array map
BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES integer  3.6..(3.5..3.7)    0..17592186044415
MEMORY_MLOCK                         boolean  3.6..(3.5..3.7)
UNSAFE_NO_FSYNC                      boolean  3.4.10..

# requests and connections
MAX_TXN_OPS                    integer  ..                 1..
MAX_REQUEST_BYTES              integer  ..                 1024..9223372036854251519
MAX_CONCURRENT_STREAMS         integer  3.4.20,3.5.5..     0..4294967295
GRPC_KEEPALIVE_MIN_TIME        duration ..
GRPC_KEEPALIVE_INTERVAL        duration ..
GRPC_KEEPALIVE_TIMEOUT         duration ..
SOCKET_REUSE_PORT              boolean  3.5..
SOCKET_REUSE_ADDRESS           boolean  3.5..
RAFT_READ_TIMEOUT              duration 3.5..
RAFT_WRITE_TIMEOUT             duration 3.5..
WATCH_PROGRESS_NOTIFY_INTERVAL duration 3.6..(3.4.11..3.7) 0..2329134h
WARNING_APPLY_DURATION         duration 3.6..(3.4.16..3.7)
WARNING_UNARY_REQUEST_DURATION duration 3.6..(3.6..3.7)
ENABLE_GRPC_GATEWAY            boolean  ..
CORS                           origins  ..
HOST_WHITELIST                 names    ..

# the cluster
INITIAL_ADVERTISE_PEER_URLS        advertise ..
ADVERTISE_CLIENT_URLS              advertise ..
INITIAL_CLUSTER                    text      ..
INITIAL_CLUSTER_STATE              choice    ..    new existing
INITIAL_CLUSTER_TOKEN              text      ..
STRICT_RECONFIG_CHECK              boolean   ..
FORCE_NEW_CLUSTER                  boolean   ..
MAX_LEARNERS                       integer   3.6.. 1..
DOWNGRADE_CHECK_TIME               duration  3.6..(3.5..3.7)
NEXT_CLUSTER_VERSION_COMPATIBLE    boolean   3.4.31..3.5
DISCOVERY                          text      ..3.7
DISCOVERY_PROXY                    text      ..3.7
DISCOVERY_FALLBACK                 text      ..
DISCOVERY_SRV                      text      ..
DISCOVERY_SRV_NAME                 text      ..
DISCOVERY_ENDPOINTS                names     3.6..
DISCOVERY_TOKEN                    text      3.6..
DISCOVERY_DIAL_TIMEOUT             duration  3.6..
DISCOVERY_REQUEST_TIMEOUT          duration  3.6..
DISCOVERY_KEEPALIVE_TIME           duration  3.6..
DISCOVERY_KEEPALIVE_TIMEOUT        duration  3.6..
DISCOVERY_INSECURE_TRANSPORT       boolean   3.6..
DISCOVERY_INSECURE_SKIP_TLS_VERIFY boolean   3.6..
DISCOVERY_CERT                     path      3.6..
DISCOVERY_KEY                      path      3.6..
DISCOVERY_CACERT                   path      3.6..
DISCOVERY_USER                     text      3.6..
DISCOVERY_PASSWORD                 text      3.6..

# API and proxy of etcd 2
ENABLE_V2                boolean ..3.6
EXPERIMENTAL_ENABLE_V2V3 text    ..3.6
V2_DEPRECATION           text    3.5..
PROXY                    choice  ..3.6 off
PROXY_FAILURE_WAIT       integer ..3.6
PROXY_REFRESH_INTERVAL   integer ..3.6
PROXY_DIAL_TIMEOUT       integer ..3.6
PROXY_WRITE_TIMEOUT      integer ..3.6
PROXY_READ_TIMEOUT       integer ..3.6

# certificates and users
CERT_FILE                         path    ..
KEY_FILE                          path    ..
CLIENT_CERT_FILE                  path    3.5..
CLIENT_KEY_FILE                   path    3.5..
CLIENT_CERT_AUTH                  boolean ..
CLIENT_CERT_ALLOWED_HOSTNAME      names   ..
CLIENT_CRL_FILE                   path    ..
TRUSTED_CA_FILE                   path    ..
AUTO_TLS                          boolean ..
PEER_CERT_FILE                    path    ..
PEER_KEY_FILE                     path    ..
PEER_CLIENT_CERT_FILE             path    3.5..
PEER_CLIENT_KEY_FILE              path    3.5..
PEER_CLIENT_CERT_AUTH             boolean ..
PEER_CERT_ALLOWED_CN              names   ..
PEER_CERT_ALLOWED_HOSTNAME        names   ..
PEER_CRL_FILE                     path    ..
PEER_TRUSTED_CA_FILE              path    ..
PEER_AUTO_TLS                     boolean ..
PEER_SKIP_CLIENT_SAN_VERIFICATION boolean 3.6..(..3.7)
SELF_SIGNED_CERT_VALIDITY         integer 3.5..
CIPHER_SUITES                     choices ..
TLS_MIN_VERSION                   choice  3.4.25,3.5.8.. TLS1.2 TLS1.3
TLS_MAX_VERSION                   choice  3.4.25,3.5.8.. TLS1.2 TLS1.3
AUTH_TOKEN                        token   ..
AUTH_TOKEN_TTL                    integer 3.4.10..       0..9223372036
BCRYPT_COST                       integer ..             4..31

# logs and metrics
LOGGER                   choice  ..    zap capnslog(..3.5)
LOG_LEVEL                choice  ..    debug info warn error dpanic panic fatal
LOG_FORMAT               choice  3.6.. json console
LOG_OUTPUTS              outputs ..
ENABLE_LOG_ROTATION      boolean 3.5..
LOG_ROTATION_CONFIG_JSON json    3.5..
DEBUG                    boolean ..3.5 -> LOG_LEVEL=debug
LOG_OUTPUT               outputs ..3.5 -> LOG_OUTPUTS
LOG_PACKAGE_LEVELS       text    ..3.5 -> LOG_LEVEL
METRICS                  choice  ..    basic extensive
ENABLE_PPROF             boolean ..

# traces
ENABLE_DISTRIBUTED_TRACING        boolean 3.6..(3.5..3.7)
DISTRIBUTED_TRACING_ADDRESS       text    3.6..(3.5..3.7)
DISTRIBUTED_TRACING_SERVICE_NAME  text    3.6..(3.5..3.7)
DISTRIBUTED_TRACING_INSTANCE_ID   text    3.6..(3.5..3.7)
DISTRIBUTED_TRACING_SAMPLING_RATE integer 3.6..(3.5.11..3.7) 0..1000000

# compaction and consistency
AUTO_COMPACTION_MODE      choice    ..                periodic revision
AUTO_COMPACTION_RETENTION retention ..                0|1s..
COMPACTION_BATCH_LIMIT    integer   3.6..(..3.7)
COMPACTION_SLEEP_INTERVAL duration  3.6..(3.5.16..3.7)
CORRUPT_CHECK_TIME        duration  3.6..(..3.7)
COMPACT_HASH_CHECK_TIME   duration  3.6..(3.5.5..3.7) 1ns..
FEATURE_GATES             gates     3.6..

# replaced by feature gates; 3.6 supports both
EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED        boolean 3.5.5..3.7 -> CompactHashCheck
EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT           boolean ..3.7 -> LeaseCheckpoint
EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST   boolean 3.4.20,3.5.2..3.7 -> LeaseCheckpointPersist
EXPERIMENTAL_INITIAL_CORRUPT_CHECK             boolean ..3.7 -> InitialCorruptCheck
EXPERIMENTAL_STOP_GRPC_SERVICE_ON_DEFRAG       boolean 3.5.14..3.7 -> StopGRPCServiceOnDefrag
EXPERIMENTAL_TXN_MODE_WRITE_WITH_SHARED_BUFFER boolean 3.5..3.7 -> TxnModeWriteWithSharedBuffer
"""

_CHOICES = {
    "ETCD_FEATURE_GATES": """
        AllAlpha AllBeta CompactHashCheck FastLeaseKeepAlive(3.7..) InitialCorruptCheck
        LeaseCheckpoint LeaseCheckpointPersist PriorityRequest(3.7..) SetMemberLocalAddr
        StopGRPCServiceOnDefrag TxnModeWriteWithSharedBuffer
    """,
    # The cipher suites that Go does not list as insecure. Go does not allow users to configure the
    # suites of TLS 1.3.
    "ETCD_CIPHER_SUITES": """
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305 TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
        TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA
        TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA
    """,
}


def _parse_limit(text: str) -> int:
    duration = parse_duration(text)
    return int(text) if duration is None else duration


def _parse_table() -> dict[str, VariableRule]:
    settings = {}
    for line in _TABLE.splitlines():
        if not line or line[0] == "#":
            continue
        row, _, successor = line.partition(" -> ")
        if successor in _CHOICES["ETCD_FEATURE_GATES"].split():
            successor = f"FEATURE_GATES={successor}=true"
        suffix, kind, releases, *values = row.split()
        name, bounds, special = f"ETCD_{suffix}", (0, 2**63 - 1), frozenset[int]()
        limits = "from 0"
        if kind in ("integer", "duration", "retention") and values:
            *specials, span = values.pop().split("|")
            minimum, _, maximum = span.partition("..")
            limits = ", or ".join([f"from {minimum}{maximum and f' to {maximum}'}", *specials])
            bounds = (_parse_limit(minimum), _parse_limit(maximum) if maximum else bounds[1])
            special = frozenset(map(_parse_limit, specials))
        values = values or _CHOICES.get(name, "").split()
        choices = (value.rstrip(")").partition("(") for value in values)
        releases, _, experimental = releases.rstrip(")").partition("(")
        settings[name] = VariableRule(
            kind=kind,
            releases=ReleaseRange.parse(releases),
            bounds=bounds,
            special=special,
            limits=limits,
            choices={choice: ReleaseRange.parse(span) for choice, _, span in choices},
            successor_text=successor and f"ETCD_{successor}",
        )
        if experimental:
            settings[f"ETCD_EXPERIMENTAL_{suffix}"] = settings[name]._replace(
                releases=ReleaseRange.parse(experimental), successor_text=name
            )
    return settings


#: All variables, by full name.
SETTINGS: Mapping[str, VariableRule] = _parse_table()

#: Variables that imagegen sets, and the settings that they come from. With other values, a member
#: would not match its certificates or its cluster.
MANAGED: Mapping[str, str] = {
    "ETCD_NAME": "the member's name",
    "ETCD_DATA_DIR": "etcd.data_directory",
    # The start check reads the log in the directory that the spec names.
    "ETCD_WAL_DIR": "etcd.wal_directory",
    "ETCD_LISTEN_PEER_URLS": "the member's address and the peer port",
    "ETCD_LISTEN_CLIENT_URLS": "the member's address and the client port",
    "ETCD_INITIAL_ADVERTISE_PEER_URLS": "the member's address and the peer port",
    "ETCD_ADVERTISE_CLIENT_URLS": "the member's address and the client port",
    "ETCD_INITIAL_CLUSTER": "the list of members",
    "ETCD_INITIAL_CLUSTER_STATE": "whether the member joins a running cluster",
    "ETCD_INITIAL_CLUSTER_TOKEN": "the cluster's token",
    **dict.fromkeys(
        (
            "ETCD_CERT_FILE",
            "ETCD_KEY_FILE",
            "ETCD_CLIENT_CERT_FILE",
            "ETCD_CLIENT_KEY_FILE",
            "ETCD_CLIENT_CERT_AUTH",
            "ETCD_TRUSTED_CA_FILE",
            "ETCD_PEER_CERT_FILE",
            "ETCD_PEER_KEY_FILE",
            "ETCD_PEER_CLIENT_CERT_FILE",
            "ETCD_PEER_CLIENT_KEY_FILE",
            "ETCD_PEER_CLIENT_CERT_AUTH",
            "ETCD_PEER_CERT_ALLOWED_CN",
            "ETCD_PEER_CERT_ALLOWED_HOSTNAME",
            "ETCD_PEER_TRUSTED_CA_FILE",
        ),
        "pki.layout",
    ),
}

_NO_DISCOVERY = RefusedVariable(
    None, "discovery is not needed, because the spec lists all members", "remove it"
)
_NO_V2 = RefusedVariable(None, "it belongs to the v2 API, which etcd 3.6 removed", "use the v3 API")
_NO_AUTO_TLS = RefusedVariable(
    True,
    "self-signed certificates do not prove a member's identity",
    "remove it: imagegen issues certificates",
)
_NO_SAN_SKIP = RefusedVariable(
    True,
    "a machine with any peer certificate could then impersonate another member",
    "remove it: imagegen's certificates already contain each member's addresses",
)

#: Variables that would endanger a member or its data.
REFUSED: Mapping[str, RefusedVariable] = {
    "ETCD_CONFIG_FILE": RefusedVariable(
        None, "etcd would then ignore all other variables", "move the file's settings here"
    ),
    "ETCD_UNSAFE_NO_FSYNC": RefusedVariable(
        True,
        "a power failure would lose acknowledged writes",
        "remove it; if writes are too slow, use a faster disk",
    ),
    "ETCD_FORCE_NEW_CLUSTER": RefusedVariable(
        True,
        "etcd would remove all other members from the cluster at every start",
        "remove it; to recover a cluster, see etcd's disaster recovery guide",
    ),
    "ETCD_STRICT_RECONFIG_CHECK": RefusedVariable(
        False, "without this check, a membership change could cause quorum loss", "set it to true"
    ),
    "ETCD_ENABLE_PPROF": RefusedVariable(
        True, "any client could read the server's memory", "profile a test cluster instead"
    ),
    "ETCD_AUTO_TLS": _NO_AUTO_TLS,
    "ETCD_PEER_AUTO_TLS": _NO_AUTO_TLS,
    "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION": _NO_SAN_SKIP,
    "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION": _NO_SAN_SKIP,
    "ETCD_ENABLE_V2": _NO_V2._replace(value=True),
    "ETCD_EXPERIMENTAL_ENABLE_V2V3": _NO_V2,
    "ETCD_V2_DEPRECATION": _NO_V2,
    **{name: _NO_V2 for name in SETTINGS if name.startswith("ETCD_PROXY_")},
    **{name: _NO_DISCOVERY for name in SETTINGS if name.startswith("ETCD_DISCOVERY")},
}


def get_variable_name(flag: str) -> str:
    """Return the variable for a command-line flag or a configuration key, such as --log-level."""
    return "ETCD_" + flag.strip("-").replace("-", "_").upper().removeprefix("ETCD_")


def list_named_files(settings: Variables) -> Iterator[tuple[str, str]]:
    """Yield the files that etcd reads, each after the variable that names it."""
    for name, value in settings.items():
        if name.endswith("_FILE"):
            yield name, value
        elif name == "ETCD_AUTH_TOKEN":
            for path in re.findall(r",(?:priv|pub)-key=([^,]+)", value):
                yield name, path
