"""The kinds of findings of ``status``. docs/troubleshooting.md explains each of them."""

from enum import StrEnum

from imagegen.base.problems import Severity

_ERROR, _WARNING, _NOTE = Severity.ERROR, Severity.WARNING, Severity.NOTE


class Kind(StrEnum):
    """The name by which scripts know a finding, and the severities that the finding can have."""

    severities: tuple[Severity, ...]

    def __new__(cls, name: str, *severities: Severity) -> Kind:
        """Create a member whose value is only its name."""
        kind = str.__new__(cls, name)
        kind._value_, kind.severities = name, severities
        return kind

    ABANDONED_CLUSTER = "abandoned-cluster", _ERROR
    ACCIDENTAL_CLUSTER = "accidental-cluster", _ERROR
    ALARM_CORRUPT = "alarm-corrupt", _ERROR
    ALARM_NOSPACE = "alarm-nospace", _ERROR
    AUTHENTICATION = "authentication", _ERROR, _NOTE
    AUTHENTICATION_OFF = "authentication-off", _ERROR, _WARNING
    BACKUP = "backup", _WARNING, _NOTE
    CA_ROTATION = "ca-rotation", _NOTE
    CERTIFICATE_EXPIRY = "certificate-expiry", _WARNING, _NOTE
    CLIENT_CERTIFICATE = "client-certificate", _ERROR
    CLOCK_SKEW = "clock-skew", _ERROR, _WARNING
    CRASHES = "crashes", _WARNING
    CUT_OFF = "cut-off", _ERROR
    DATA_DIFFERS = "data-differs", _ERROR
    DATA_LOST = "data-lost", _ERROR, _WARNING
    DATA_NOT_COMPARED = "data-not-compared", _NOTE
    DATABASE = "database", _WARNING
    DISK_FULL = "disk-full", _WARNING
    ETCD_ERROR = "etcd-error", _ERROR
    ETCD_RELEASE = "etcd-release", _WARNING, _NOTE
    FIRST_BOOT = "first-boot", _ERROR, _NOTE
    FOREIGN_CLUSTER = "foreign-cluster", _ERROR
    FOREIGN_DATA = "foreign-data", _ERROR
    GONE_BACK = "gone-back", _ERROR
    IGNORED_SEED = "ignored-seed", _ERROR, _WARNING
    LAG = "lag", _WARNING
    LEARNER = "learner", _ERROR
    LINK = "link", _ERROR, _NOTE
    MEMBER_ID = "member-id", _ERROR, _WARNING
    MEMBER_IS_USER = "member-is-user", _ERROR
    MEMBER_PROGRAMS = "member-programs", _WARNING
    MISSING_USERS = "missing-users", _WARNING
    MTU = "mtu", _ERROR
    NAME = "name", _WARNING
    NEVER_STARTED = "never-started", _ERROR
    NO_QUORUM = "no-quorum", _ERROR
    NO_TLS = "no-tls", _ERROR
    NOT_IN_SPEC = "not-in-spec", _ERROR
    NOT_LISTED = "not-listed", _ERROR, _NOTE
    NOT_STARTED = "not-started", _ERROR
    ODD_ANSWER = "odd-answer", _ERROR
    OLD_DISK = "old-disk", _ERROR
    OLD_MEMBERS = "old-members", _WARNING, _NOTE
    OLD_STORE = "old-store", _WARNING
    OPEN_TO_ANYONE = "open-to-anyone", _ERROR
    PEER_CERTIFICATE = "peer-certificate", _ERROR, _WARNING, _NOTE
    QUORUM_UNKNOWN = "quorum-unknown", _ERROR
    REFUSED = "refused", _ERROR
    REFUSED_START = "refused-start", _ERROR
    REJECTED_CLIENT = "rejected-client", _WARNING, _NOTE
    RESTORED_PASSWORD = "restored-password", _ERROR
    REVOCATION_LIST = "revocation-list", _ERROR, _WARNING, _NOTE
    SECOND_CLUSTER = "second-cluster", _ERROR, _WARNING
    SERVER_CERTIFICATE = "server-certificate", _ERROR, _WARNING, _NOTE
    SHARED_CA = "shared-ca", _NOTE
    SITE_ERROR = "site-error", _WARNING
    SLOW = "slow", _WARNING
    SLOW_DISK = "slow-disk", _WARNING, _NOTE
    SOURCE_ADDRESS = "source-address", _ERROR
    SPLIT = "split", _ERROR
    STALLED_DISK = "stalled-disk", _ERROR, _WARNING
    STORE_UNCHECKED = "store-unchecked", _NOTE
    UNFINISHED_RUN = "unfinished-run", _ERROR, _WARNING
    UNKNOWN_CLUSTER = "unknown-cluster", _ERROR
    UNREACHABLE = "unreachable", _ERROR
    UNSAFE_SETTING = "unsafe-setting", _ERROR, _WARNING
    USERS_NOT_APPLIED = "users-not-applied", _ERROR, _WARNING
    VERSIONS = "versions", _ERROR, _WARNING
    WRITES_STUCK = "writes-stuck", _ERROR
    WRONG_MACHINE = "wrong-machine", _ERROR
    WRONG_STORE = "wrong-store", _ERROR
    WRONG_TOKEN = "wrong-token", _ERROR


#: The kinds that ``--fail-on`` accepts.
WARNING_KINDS = tuple(kind for kind in Kind if _WARNING in kind.severities)
