"""imagegen.etcd.variables: the table, compared with what real etcd does."""

import re
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from imagegen.base.problems import Severity
from imagegen.etcd.variable_checks import check_setting, check_variable
from imagegen.etcd.variable_combinations import check_combination, check_settings
from imagegen.etcd.variables import MANAGED, REFUSED, SETTINGS, ReleaseRange, VariableRule
from imagegen.etcd.versions import Version
from tests.conftest import ROOT
from tests.helpers.releases import upstream
from tests.pki.chains import ca_true, leaf, make

from .program import Etcd, parse_flags, parse_gate_flags, parse_gates, parse_ignored_flags

BOOKWORM, NOBLE, TRIXIE = Version(3, 4, 23), Version(3, 4, 30), Version(3, 5, 16)

# A value of each kind that every release accepts.
VALID_VALUES: Mapping[str, str] = {
    "boolean": "false",
    "integer": "50",
    "duration": "10s",
    "retention": "1h",
    "gates": "InitialCorruptCheck=true",
    "listen": "http://127.0.0.1:23790",
    "metrics": "http://127.0.0.1:23810",
    "advertise": "http://127.0.0.1:23790",
    "origins": "*",
    "path": "/etc/etcd/file",
    "outputs": "stderr",
    "names": "one,two",
    "token": "simple",
    "json": '{"maxsize": 1}',
    "text": "text",
}


def choose_valid_value(setting: VariableRule) -> str:
    if setting.choices and setting.kind != "gates":
        return next(iter(setting.choices))
    return VALID_VALUES[setting.kind] if setting.bounds[1] >= 50 else str(setting.bounds[1])


# --- versions ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "version"),
    [
        ("3.5.16", (3, 5, 16)),
        ("3.4", (3, 4, 0)),
        ("v3.6.1", (3, 6, 1)),
        ("3.4.23-4+b4", (3, 4, 23)),
        ("3.5.16+ds-1", (3, 5, 16)),
        ("3.4.30-1ubuntu0.24.04.3", (3, 4, 30)),
        ("1:3.5.30~rc1-2", (3, 5, 30)),
    ],
)
def test_upstream_and_debian_versions_are_parsed(text: str, version: tuple[int, int, int]) -> None:
    assert Version.parse(text) == version


@pytest.mark.parametrize("text", ["", "3", "3.", "latest", "3.4.x", "3.4.5.6", "٣.4"])
def test_an_invalid_version_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not a valid etcd version"):
        Version.parse(text)


def test_a_backport_applies_only_to_its_branch() -> None:
    span = ReleaseRange.parse("3.4.25,3.5.8..3.7")
    inside = {"3.4.25", "3.4.45", "3.5.8", "3.6.0", "3.6.14"}
    outside = {"3.4.24", "3.5.0", "3.5.7", "3.7.0", "3.8.0"}
    assert {text for text in inside | outside if span.includes(Version.parse(text))} == inside


# --- names ------------------------------------------------------------------


def test_managed_and_refused_variables_exist() -> None:
    assert MANAGED.keys() | REFUSED.keys() <= SETTINGS.keys()
    assert not MANAGED.keys() & REFUSED.keys()


def test_every_replacement_exists_and_accepts_its_value() -> None:
    for name, setting in SETTINGS.items():
        successor, _, value = setting.successor_text.partition("=")
        if successor:
            assert setting.releases.until, name
            value = value or choose_valid_value(SETTINGS[successor])
            assert check_variable(successor, value, setting.releases.until) == [], name


@pytest.mark.parametrize("typed", ["ETCD_LOG_LEVL", "ETCD_log_level", "log-level", "--log-level"])
def test_an_unknown_name_gets_a_suggestion(typed: str) -> None:
    [(_, hint)] = check_setting(typed, "info", TRIXIE)
    assert "ETCD_LOG_LEVEL" in hint


def test_a_variable_of_a_newer_release_names_that_release() -> None:
    [(message, hint)] = check_setting("ETCD_TLS_MIN_VERSION", "TLS1.3", BOOKWORM)
    assert "3.4.25" in message
    assert "3.4.25" in hint
    assert not check_setting("ETCD_TLS_MIN_VERSION", "TLS1.3", NOBLE)


def test_a_variable_of_a_newer_release_names_its_predecessor() -> None:
    [(_, hint)] = check_setting("ETCD_CORRUPT_CHECK_TIME", "1h", TRIXIE)
    assert hint == "use ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME"
    [(_, hint)] = check_setting("ETCD_FEATURE_GATES", "InitialCorruptCheck=true", TRIXIE)
    assert hint == "use ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK"


def test_a_removed_variable_names_its_replacement() -> None:
    [(message, hint)] = check_setting(
        "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true", Version(3, 7)
    )
    assert "removed in 3.7" in message
    assert hint == "use ETCD_FEATURE_GATES=InitialCorruptCheck=true"


def test_users_cannot_set_managed_variables() -> None:
    [(message, _)] = check_setting("ETCD_NAME", "etcd-1", TRIXIE)
    assert MANAGED["ETCD_NAME"] in message
    assert not check_variable("ETCD_NAME", "etcd-1", TRIXIE)


@pytest.mark.parametrize(
    ("name", "value", "refused"),
    [
        ("ETCD_UNSAFE_NO_FSYNC", "T", True),
        ("ETCD_UNSAFE_NO_FSYNC", "false", False),
        ("ETCD_STRICT_RECONFIG_CHECK", "0", True),
        ("ETCD_STRICT_RECONFIG_CHECK", "1", False),
        ("ETCD_CONFIG_FILE", "/etc/etcd/etcd.yaml", True),
        ("ETCD_DISCOVERY_SRV", "example.org", True),
        ("ETCD_PROXY", "off", False),  # Kubespray sets it in etcd.env
        ("ETCD_PRE_VOTE", "false", False),
    ],
)
def test_dangerous_values_are_refused(name: str, value: str, refused: bool) -> None:
    hints = [hint for _, hint in check_setting(name, value, TRIXIE)]
    assert hints == ([REFUSED[name].instead] if refused else [])


def test_the_message_does_not_show_a_secret() -> None:
    assert "hunter2" not in str(check_setting("ETCD_DISCOVERY_PASSWORD", "hunter2", Version(3, 6)))


# --- values -----------------------------------------------------------------

# Values that both etcd and imagegen accept (GOOD) or reject (BAD). Tests below try them with etcd.
GOOD: tuple[tuple[str, str], ...] = (
    *(("ETCD_PRE_VOTE", value) for value in ("true", "false", "1", "0", "t", "F", "True")),
    ("ETCD_SNAPSHOT_COUNT", "0"),
    ("ETCD_QUOTA_BACKEND_BYTES", "-1"),
    ("ETCD_MAX_CONCURRENT_STREAMS", "4294967295"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "1h30m.5s"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "0"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "30m"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "8"),
    ("ETCD_LISTEN_METRICS_URLS", "http://localhost:2381, http://[::1]:2381"),
    ("ETCD_CORS", "*"),
    ("ETCD_CORS", "https://example.org:443"),
    ("ETCD_LOGGER", "zap"),
    *(("ETCD_LOG_LEVEL", level) for level in SETTINGS["ETCD_LOG_LEVEL"].choices),
    *(("ETCD_CIPHER_SUITES", suite) for suite in SETTINGS["ETCD_CIPHER_SUITES"].choices),
    ("ETCD_CIPHER_SUITES", ",".join(SETTINGS["ETCD_CIPHER_SUITES"].choices)),
    ("ETCD_TLS_MIN_VERSION", "TLS1.3"),
    ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
    ("ETCD_AUTO_COMPACTION_MODE", "revision"),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", '{"maxsize": 5}'),
    (
        "ETCD_LOG_ROTATION_CONFIG_JSON",
        '{"MaxAge": 5, "compress": true, "maxbackups": null, "x": ""}',
    ),
)
BAD: tuple[tuple[str, str], ...] = (
    *(("ETCD_CLIENT_CERT_AUTH", value) for value in ("yes", "on", "tRUE", "2", " true")),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", "maxsize=1"),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", "[]"),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", '{"maxsize": "5"}'),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", '{"maxsize": 5.0}'),
    ("ETCD_LOG_ROTATION_CONFIG_JSON", '{"compress": 1}'),
    ("ETCD_SNAPSHOT_COUNT", "many"),
    ("ETCD_SNAPSHOT_COUNT", "-1"),
    ("ETCD_SNAPSHOT_COUNT", "1e5"),
    ("ETCD_ELECTION_TIMEOUT", "60000"),
    ("ETCD_HEARTBEAT_INTERVAL", "0"),
    ("ETCD_MAX_CONCURRENT_STREAMS", "4294967296"),
    ("ETCD_QUOTA_BACKEND_BYTES", "8GiB"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "5"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "1d"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "9999999h"),
    ("ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_TIME", "0s"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "-5"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "1 h"),
    ("ETCD_LISTEN_METRICS_URLS", "127.0.0.1:2381"),
    ("ETCD_LISTEN_METRICS_URLS", "http://127.0.0.1"),
    ("ETCD_LISTEN_METRICS_URLS", "http://127.0.0.1:2381/metrics"),
    ("ETCD_LISTEN_METRICS_URLS", "http://etcd-1:2381"),
    ("ETCD_ADVERTISE_CLIENT_URLS", "https://141.22.30.352380"),
    ("ETCD_ADVERTISE_CLIENT_URLS", "ftp://10.0.0.5:2379"),
    ("ETCD_INITIAL_CLUSTER_STATE", "New"),
    ("ETCD_AUTO_COMPACTION_MODE", "hourly"),
    ("ETCD_LOG_LEVEL", "loud"),
    ("ETCD_LOGGER", "journald"),
    ("ETCD_CIPHER_SUITES", "ECDHE-RSA-AES128-GCM-SHA256"),
    ("ETCD_TLS_MIN_VERSION", "1.3"),
    ("ETCD_TLS_MAX_VERSION", "TLS1.1"),
)
# Values that etcd accepts but misinterprets, so that only imagegen rejects them.
ACCEPTED_BY_ETCD: tuple[tuple[str, str], ...] = (
    ("ETCD_SNAPSHOT_COUNT", "0100000"),
    ("ETCD_GRPC_KEEPALIVE_TIMEOUT", "-5s"),
    ("ETCD_METRICS", "full"),
    ("ETCD_BCRYPT_COST", "99"),
    ("ETCD_BACKEND_BBOLT_FREELIST_TYPE", "list"),
    ("ETCD_CLIENT_CRL_FILE", "crl.der"),
    ("ETCD_PEER_CERT_ALLOWED_CN", "etcd,"),
    ("ETCD_CIPHER_SUITES", "TLS_AES_128_GCM_SHA256"),
    ("ETCD_CIPHER_SUITES", "TLS_RSA_WITH_RC4_128_SHA"),
    ("ETCD_LISTEN_METRICS_URLS", "http://127.0.0.1:0"),
    # Beyond imagegen's own limits; the comment above the table in variables.py explains them.
    ("ETCD_METRICS", "nonsense"),
    ("ETCD_BACKEND_BBOLT_FREELIST_TYPE", "nonsense"),
    ("ETCD_EXPERIMENTAL_BACKEND_BBOLT_FREELIST_TYPE", "nonsense"),
    *(("ETCD_BCRYPT_COST", value) for value in ("3", "32")),
    *(("ETCD_MAX_REQUEST_BYTES", value) for value in ("1023", "9223372036854251520")),
    *(
        ("ETCD_QUOTA_BACKEND_BYTES", value)
        for value in ("-2", "1", "32768", "524287", "35184372088833")
    ),
    *(
        ("ETCD_AUTO_COMPACTION_RETENTION", f"{seconds}s")
        for seconds in ("-0.000000001", "0.000000001", "0.999999999")
    ),
    ("ETCD_AUTH_TOKEN_TTL", "9223372037"),
    *(
        (f"ETCD_{experimental}{name}", value)
        for experimental in ("", "EXPERIMENTAL_")
        for name, value in (
            ("WATCH_PROGRESS_NOTIFY_INTERVAL", "8384882400.000000001s"),
            ("BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES", "17592186044416"),
            ("COMPACTION_BATCH_LIMIT", "-1"),
        )
    ),
    ("ETCD_BACKEND_BATCH_LIMIT", "-1"),
    ("ETCD_MAX_LEARNERS", "0"),
    ("ETCD_MAX_TXN_OPS", "0"),
    *(
        (name, str(2**63))
        for name in (
            "ETCD_MAX_SNAPSHOTS",
            "ETCD_MAX_WALS",
            "ETCD_MAX_TXN_OPS",
            "ETCD_SELF_SIGNED_CERT_VALIDITY",
            *(
                name
                for name in SETTINGS
                if re.fullmatch("ETCD_PROXY_.*_(WAIT|INTERVAL|TIMEOUT)", name)
            ),
        )
    ),
    *(
        (name, "-0.000000001s")
        for name, setting in SETTINGS.items()
        if setting.kind == "duration" and setting.bounds[0] == 0
    ),
)
# Values that etcd reads too late in its start for the tests below.
LATE_GOOD = (
    ("ETCD_AUTH_TOKEN", "simple"),
    ("ETCD_AUTH_TOKEN", "jwt,pub-key=/a.pub,priv-key=/a,sign-method=RS256,ttl=10m"),
)
LATE_BAD = (
    ("ETCD_AUTH_TOKEN", "jwt"),
    ("ETCD_AUTH_TOKEN", "jwt,pub-key"),
    ("ETCD_AUTH_TOKEN", "token"),
    ("ETCD_LOG_OUTPUTS", "journal"),
)


@pytest.mark.parametrize(("name", "value"), [*GOOD, *LATE_GOOD])
def test_valid_values_are_accepted(name: str, value: str) -> None:
    assert check_variable(name, value, Version(3, 6)) == []


@pytest.mark.parametrize(("name", "value"), [*BAD, *ACCEPTED_BY_ETCD, *LATE_BAD])
def test_a_message_shows_the_invalid_value_and_the_expected_ones(name: str, value: str) -> None:
    [(message, _)] = check_variable(name, value, find_oldest_release({name: value}))
    assert re.fullmatch(r"expected .+, got .+", message)
    assert repr(value) in message


def test_an_empty_value_is_reported() -> None:
    [(message, _)] = check_variable("ETCD_LOG_LEVEL", "", TRIXIE)
    assert "empty" in message


@pytest.mark.parametrize(
    ("value", "version", "is_valid"),
    [
        ("InitialCorruptCheck=true,CompactHashCheck=1", Version(3, 6), True),
        ("PriorityRequest=true", Version(3, 7), True),
        ("PriorityRequest=true", Version(3, 6), False),
        ("InitialCorruptCheck", Version(3, 6), False),
        ("InitialCorruptCheck=yes", Version(3, 6), False),
        ("initialCorruptCheck=true", Version(3, 6), False),
    ],
)
def test_feature_gates(value: str, version: Version, is_valid: bool) -> None:
    assert (check_variable("ETCD_FEATURE_GATES", value, version) == []) == is_valid


@pytest.mark.slow
@given(st.sampled_from(sorted(SETTINGS)), st.text(max_size=60), st.sampled_from([BOOKWORM, TRIXIE]))
def test_any_value_can_be_checked(name: str, value: str, version: Version) -> None:
    check_variable(name, value, version)
    check_combination({name: value}, version)


def test_very_long_numbers_are_rejected() -> None:
    for value in ("9" * 5000, "9" * 5000 + "h", "1." + "9" * 5000 + "s"):
        for name in ("ETCD_SNAPSHOT_COUNT", "ETCD_AUTO_COMPACTION_RETENTION"):
            assert check_variable(name, value, TRIXIE)


# --- combinations of settings -------------------------------------------------

TOGETHER_GOOD: tuple[Mapping[str, str], ...] = (
    {"ETCD_ELECTION_TIMEOUT": "500"},
    {"ETCD_HEARTBEAT_INTERVAL": "200"},
    {"ETCD_TLS_MIN_VERSION": "TLS1.2", "ETCD_TLS_MAX_VERSION": "TLS1.3"},
    {"ETCD_AUTO_COMPACTION_MODE": "revision", "ETCD_AUTO_COMPACTION_RETENTION": "1000"},
    {"ETCD_LOG_OUTPUTS": "stdout,stderr", "ETCD_LOGGER": "zap"},
    {"ETCD_LOG_OUTPUTS": "stdout", "ETCD_LOGGER": "capnslog"},
    {"ETCD_DEBUG": "true", "ETCD_LOG_LEVEL": "debug"},
    {
        "ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT": "true",
        "ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST": "true",
        "ETCD_LOGGER": "capnslog",
    },
    {"ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT": "true", "ETCD_LOGGER": "zap"},
    {"ETCD_FEATURE_GATES": "AllAlpha=true"},
    {
        "ETCD_FEATURE_GATES": "AllAlpha=true,SetMemberLocalAddr=false",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": "http://[2001:db8::1]:2380",
        "ETCD_INITIAL_CLUSTER": "default=http://[2001:db8::1]:2380",
    },
    {  # the same port on different addresses
        "ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:23790",
        "ETCD_LISTEN_METRICS_URLS": "http://127.0.0.2:23790",
    },
    {"ETCD_AUTO_COMPACTION_RETENTION": "2562047"},
    {"ETCD_AUTO_COMPACTION_RETENTION": str(2**63 - 1), "ETCD_AUTO_COMPACTION_MODE": "revision"},
)
TOGETHER_BAD: tuple[Mapping[str, str], ...] = (
    {"ETCD_ELECTION_TIMEOUT": "499"},
    {"ETCD_HEARTBEAT_INTERVAL": "201"},
    {"ETCD_ELECTION_TIMEOUT": "2000", "ETCD_HEARTBEAT_INTERVAL": "500"},
    {
        "ETCD_TLS_MIN_VERSION": "TLS1.3",
        "ETCD_CIPHER_SUITES": "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    },
    {"ETCD_TLS_MIN_VERSION": "TLS1.3", "ETCD_TLS_MAX_VERSION": "TLS1.2"},
    {"ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST": "true"},
    {"ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT": "true", "ETCD_LOGGER": "capnslog"},
    {"ETCD_FEATURE_GATES": "LeaseCheckpointPersist=true"},
    {"ETCD_FEATURE_GATES": "LeaseCheckpoint=false,AllAlpha=true"},
    {
        "ETCD_FEATURE_GATES": "CompactHashCheck=true",
        "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED": "true",
    },
    {"ETCD_LOG_OUTPUTS": "stderr,default", "ETCD_LOGGER": "zap"},
    {"ETCD_LOG_OUTPUTS": "systemd/journal,stderr", "ETCD_LOGGER": "zap"},
    {"ETCD_LOG_OUTPUTS": "stdout,stderr", "ETCD_LOGGER": "capnslog"},
    {"ETCD_LOG_OUTPUTS": "/var/log/etcd.log", "ETCD_LOGGER": "capnslog"},
    {"ETCD_LOG_OUTPUTS": "stderr", "ETCD_LOG_OUTPUT": "stderr"},
    {"ETCD_ENABLE_LOG_ROTATION": "true"},
    {"ETCD_ENABLE_LOG_ROTATION": "true", "ETCD_LOG_OUTPUTS": "/tmp/a.log,/tmp/b.log"},
    {
        "ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:23790",
        "ETCD_LISTEN_PEER_URLS": "http://127.0.0.1:23790",
    },
)
# Combinations that etcd checks too late for these tests, or not at all. For example, it uses the
# nanoseconds of an hour as 3,600,000,000,000 revisions, and large numbers of hours overflow.
TOGETHER_LATE_BAD: tuple[Mapping[str, str], ...] = (
    {"ETCD_AUTO_COMPACTION_MODE": "revision", "ETCD_AUTO_COMPACTION_RETENTION": "1h"},
    {"ETCD_AUTO_COMPACTION_RETENTION": "2562048"},
    {"ETCD_PEER_CERT_ALLOWED_CN": "etcd", "ETCD_PEER_CERT_ALLOWED_HOSTNAME": "etcd-1"},
    {"ETCD_CIPHER_SUITES": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"},
    {
        "ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:23790",
        "ETCD_LISTEN_METRICS_URLS": "http://0.0.0.0:23790",
    },
    {"ETCD_CORRUPT_CHECK_TIME": "1h", "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME": "1h"},
    {"ETCD_DEBUG": "true", "ETCD_LOG_LEVEL": "error"},
    {
        "ETCD_FEATURE_GATES": "SetMemberLocalAddr=true",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://[2001:db8::1]:2380",
    },
    {
        "ETCD_FEATURE_GATES": "AllAlpha=true",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://[2001:db8::1]:2380",
    },
)


def find_oldest_release(names: Mapping[str, str]) -> Version:
    releases = [Version(3, 4, 45), Version(3, 5, 33), Version(3, 6)]
    return next(v for v in releases if all(SETTINGS[name].releases.includes(v) for name in names))


def find_errors(variables: Mapping[str, str], version: Version) -> list[str]:
    problems = check_combination(variables, version)
    assert all(set(names) & variables.keys() for names, _ in problems)
    return [problem.what for _, problem in problems if problem.severity is Severity.ERROR]


@pytest.mark.parametrize("variables", TOGETHER_GOOD, ids=str)
def test_valid_combinations_are_accepted(variables: Mapping[str, str]) -> None:
    assert find_errors(variables, find_oldest_release(variables)) == []


@pytest.mark.parametrize("variables", [*TOGETHER_BAD, *TOGETHER_LATE_BAD], ids=str)
def test_conflicting_settings_are_reported_once(variables: Mapping[str, str]) -> None:
    assert len(find_errors(variables, find_oldest_release(variables))) == 1


def test_combinations_ignore_invalid_values() -> None:
    assert check_combination({"ETCD_ELECTION_TIMEOUT": "1s", "ETCD_NONSENSE": "1"}, TRIXIE) == []


@pytest.mark.parametrize(
    ("name", "value", "version"),
    [
        ("ETCD_QUOTA_BACKEND_BYTES", str(8 * 2**30 + 1), TRIXIE),
        ("ETCD_QUOTA_BACKEND_BYTES", "-1", TRIXIE),
        ("ETCD_AUTO_COMPACTION_MODE", "revision", TRIXIE),
        ("ETCD_LOG_LEVEL", "debug", TRIXIE),
        ("ETCD_DEBUG", "true", BOOKWORM),
        ("ETCD_MEMORY_MLOCK", "true", Version(3, 6)),
        ("ETCD_EXPERIMENTAL_MEMORY_MLOCK", "true", TRIXIE),
        ("ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT", "1", Version(3, 6)),
        ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true", Version(3, 6)),
    ],
)
def test_risky_values_cause_a_warning(name: str, value: str, version: Version) -> None:
    [(names, problem)] = check_combination({name: value}, version)
    assert names == (name,)
    assert problem.severity is Severity.WARNING
    assert problem.hint


def test_a_problem_must_occur_with_every_possible_version() -> None:
    """If the version is unknown, ETCD_MAX_LEARNERS is accepted, because etcd 3.6 supports it."""
    variables = {"ETCD_MAX_LEARNERS": "2", "ETCD_HEARTBEAT_INTERVAL": "900"}
    problems = check_settings(variables, [BOOKWORM, Version(3, 6)])
    assert [names for names, _ in problems] == [
        ("ETCD_ELECTION_TIMEOUT", "ETCD_HEARTBEAT_INTERVAL")
    ]
    assert ("ETCD_MAX_LEARNERS",) in [names for names, _ in check_settings(variables, [BOOKWORM])]


def test_old_names_are_fine_until_there_is_a_new_one() -> None:
    assert check_combination({"ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true"}, TRIXIE) == []


# --- real etcd ----------------------------------------------------------------

# These tests start etcd with values at and beyond each limit. ACCEPTED_BY_ETCD lists the values
# beyond a limit that etcd accepts.

# Other variables that must be set for etcd to read a variable.
COMPANIONS: Mapping[str, Mapping[str, str]] = {
    "ETCD_HEARTBEAT_INTERVAL": {"ETCD_ELECTION_TIMEOUT": "50000"},
    "ETCD_ELECTION_TIMEOUT": {"ETCD_HEARTBEAT_INTERVAL": "1"},
    "ETCD_ENABLE_LOG_ROTATION": {"ETCD_LOG_OUTPUTS": "/dev/stderr"},
    "ETCD_LOG_ROTATION_CONFIG_JSON": {
        "ETCD_ENABLE_LOG_ROTATION": "true",
        "ETCD_LOG_OUTPUTS": "/dev/stderr",
    },
    "ETCD_DISTRIBUTED_TRACING_SAMPLING_RATE": {"ETCD_ENABLE_DISTRIBUTED_TRACING": "true"},
    "ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_SAMPLING_RATE": {
        "ETCD_EXPERIMENTAL_ENABLE_DISTRIBUTED_TRACING": "true"
    },
    "ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST": {
        "ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT": "true"
    },
}
# With these, etcd writes certificates before it opens its data directory.
WRITES_FILES = ("ETCD_AUTO_TLS", "ETCD_PEER_AUTO_TLS")


def format_duration(nanoseconds: int) -> str:
    return f"{'-' * (nanoseconds < 0)}{abs(nanoseconds) // 10**9}.{abs(nanoseconds) % 10**9:09}s"


def list_values_at_limits(setting: VariableRule, version: Version) -> list[str]:
    choices = [choice for choice, span in setting.choices.items() if span.includes(version)]
    numbers = sorted({*setting.bounds, *setting.special})
    match setting.kind:
        case "boolean":
            return ["true", "false", "1", "0", "t", "f", "T", "F", "TRUE", "FALSE", "True", "False"]
        case "integer":
            return list(map(str, numbers))
        case "duration":
            return list(map(format_duration, numbers))
        case "retention":
            return [*map(format_duration, numbers), "2562047"]
        case "choice" | "choices":
            return choices
        case "gates":
            prefix = {"LeaseCheckpointPersist": "LeaseCheckpoint=true,"}
            return [
                f"{prefix.get(gate, '')}{gate}={on}" for gate in choices for on in ("true", "0")
            ]
        case _:
            return []


def list_values_beyond_limits(setting: VariableRule, version: Version) -> list[str]:
    unknown = [choice for choice, span in setting.choices.items() if not span.includes(version)]
    numbers = {n + 1 for n in (setting.bounds[1], *setting.special)}
    numbers |= {n - 1 for n in (setting.bounds[0], *setting.special)}
    minimum, maximum = setting.bounds
    beyond = sorted(n for n in numbers - setting.special if not minimum <= n <= maximum)
    match setting.kind:
        case "boolean":
            return ["yes"]
        case "integer":
            return [*map(str, beyond), str(2**64)]
        case "duration":
            return list(map(format_duration, beyond))
        case "retention":
            return [*map(format_duration, beyond), "-1", str(2**63)]
        case "choice" | "choices":
            return ["nonsense", *unknown]
        case "gates":
            return ["nonsense=true", "SetMemberLocalAddr=yes", *(f"{g}=true" for g in unknown)]
        case _:
            return []


def list_values(
    etcd: Etcd, values: Callable[[VariableRule, Version], list[str]]
) -> list[tuple[str, str]]:
    return [
        (name, value)
        for name, setting in SETTINGS.items()
        if etcd.is_in_table(name)
        for value in values(setting, etcd.version)
    ]


Value = tuple[str, str]


def merge_variables(values: Iterable[Value]) -> dict[str, str]:
    """Return the variables for these values, with the other variables that they need."""
    return {k: v for name, value in values for k, v in add_companions(name, value).items()}


def add_companions(name: str, value: str) -> dict[str, str]:
    return {name: value, **COMPANIONS.get(name, {})}


def group_values(values: Iterable[Value], version: Version) -> list[list[Value]]:
    """Group values that can be tested together, so that etcd starts only a few times."""
    groups: list[tuple[list[Value], dict[str, str]]] = []
    for name, value in values:
        variables = add_companions(name, value)
        for group, group_variables in groups:
            merged = {**group_variables, **variables}
            overlaps = group_variables.keys() & variables.keys()
            overlaps |= {name for name in merged if SETTINGS[name].successor[0] in merged}
            if not overlaps and not find_errors(merged, version):
                group.append((name, value))
                group_variables.update(variables)
                break
        else:
            groups.append(([(name, value)], variables))
    return [group for group, _ in groups]


def find_rejected(accepts: Callable[[dict[str, str]], bool], group: list[Value]) -> list[Value]:
    """Bisect a group for the values that are rejected; return an empty list if there are none."""
    if accepts(merge_variables(group)):
        return []
    halves = [group[::2], group[1::2]] if len(group) > 1 else []
    return next(filter(None, (find_rejected(accepts, half) for half in halves)), group)


def assert_accepted(
    accepts: Callable[[dict[str, str]], bool], values: Iterable[Value], version: Version
) -> None:
    groups = group_values(values, version)
    assert not any(run_concurrently(lambda group: find_rejected(accepts, group), groups))


def run_concurrently[S, T](function: Callable[[S], T], items: Iterable[S]) -> list[T]:
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(function, items))


UPSTREAM = ("3.5", "3.6", "3.7")


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(version, marks=pytest.mark.programs)
        for version in ("3.4", "3.5", upstream("3.5"), "3.6", "3.7")
    ],
)
def etcd(request: pytest.FixtureRequest) -> Etcd:
    """Return the etcd of Debian 12 and 13, and upstream's newest release of each branch."""
    return Etcd.find_installed(request.param)


@pytest.fixture(scope="module", params=UPSTREAM)
def source(request: pytest.FixtureRequest) -> tuple[Path, Version]:
    """Return the directory of upstream's source, and its version."""
    built = Etcd.find_installed(upstream(request.param))
    return built.source, built.version


def get_variable(flag: str) -> str:
    return "ETCD_" + flag.upper().replace("-", "_")  # FlagToEnv


def test_every_upstream_branch_is_tested() -> None:
    """Ignore directories of single releases, such as 3.5.35."""
    names = {path.name for path in (ROOT / "tests/real_etcd/upstream").iterdir()}
    assert {name for name in names if name.count(".") == 1} == set(UPSTREAM)


def test_the_table_has_the_flags_of_etcd_s_source(source: tuple[Path, Version]) -> None:
    folder, version = source
    in_table = {name for name, setting in SETTINGS.items() if setting.releases.includes(version)}
    assert {get_variable(flag) for flag in parse_flags(folder)} == in_table
    assert not {get_variable(flag) for flag in parse_ignored_flags(folder)} & SETTINGS.keys()


def test_the_table_has_the_gates_of_etcd_s_source(source: tuple[Path, Version]) -> None:
    """AllAlpha and AllBeta are defined in another module; the tests of values below cover them."""
    folder, version = source
    gates = SETTINGS["ETCD_FEATURE_GATES"]
    in_table = {gate for gate, span in gates.choices.items() if span.includes(version)}
    expected = in_table - {"AllAlpha", "AllBeta"} if gates.releases.includes(version) else set()
    assert parse_gates(folder) == expected
    for flag, gate in parse_gate_flags(folder).items():
        assert SETTINGS[get_variable(flag)].successor_text == f"ETCD_FEATURE_GATES={gate}=true"


def test_unknown_ways_to_define_a_flag_are_detected(tmp_path: Path) -> None:
    for folder in ("embed", "etcdmain"):
        (tmp_path / folder).mkdir()
    config = tmp_path / "etcdmain/config.go"
    definitions = [f'\tfs.StringVar(&x, "flag-{n}", "", "What it does.")\n' for n in range(200)]
    text = "\tflag.NewFlagSet()\n" + "".join(definitions)
    config.write_text(text)
    assert len(parse_flags(tmp_path)) == 200
    for new in ('\tfs.Func("new", "", f)\n', "\tfs.StringVar(&x, name, f())\n\n", "\tmore(fs)\n"):
        config.write_text(text + new)
        with pytest.raises(AssertionError):
            parse_flags(tmp_path)
    config.write_text("\tflag.NewFlagSet()\n" + "".join(definitions[:50]))
    with pytest.raises(AssertionError, match="only 50 flags"):
        parse_flags(tmp_path)


def test_etcd_recognizes_exactly_the_variables_in_the_table(etcd: Etcd) -> None:
    """Exclude ETCD_CONFIG_FILE: with it, etcd ignores all other variables."""
    everything = {name: choose_valid_value(setting) for name, setting in SETTINGS.items()}
    del everything["ETCD_CONFIG_FILE"]
    everything["ETCD_NONSENSE"] = "1"
    unknown = {name for name in SETTINGS if not etcd.is_in_table(name)} | {"ETCD_NONSENSE"}
    assert etcd.find_unrecognized(everything) == unknown


def test_etcd_ignores_an_empty_value(etcd: Etcd) -> None:
    assert etcd.find_unrecognized({"ETCD_PRE_VOTE": ""}) == {"ETCD_PRE_VOTE"}


def test_etcd_accepts_all_values_up_to_the_limits(etcd: Etcd) -> None:
    values = [
        *list_values(etcd, list_values_at_limits),
        *((n, v) for n, v in GOOD if etcd.is_in_table(n)),
    ]
    assert [v for v in values if check_variable(*v, etcd.version)] == []
    assert_accepted(etcd.accepts, (v for v in values if v[0] not in WRITES_FILES), etcd.version)


def test_etcd_rejects_values_beyond_the_limits(etcd: Etcd) -> None:
    """Except for those in ACCEPTED_BY_ETCD."""
    beyond = [
        *list_values(etcd, list_values_beyond_limits),
        *((n, v) for n, v in BAD if etcd.is_in_table(n)),
    ]
    assert [v for v in beyond if not check_variable(*v, etcd.version)] == []
    rejected = [value for value in beyond if value not in ACCEPTED_BY_ETCD]
    results = run_concurrently(lambda value: etcd.accepts(add_companions(*value)), rejected)
    assert [value for value, accepted in zip(rejected, results, strict=True) if accepted] == []


def test_etcd_accepts_the_values_that_only_imagegen_rejects(etcd: Etcd) -> None:
    values = [value for value in ACCEPTED_BY_ETCD if etcd.is_in_table(value[0])]
    assert [v for v in values if not check_variable(*v, etcd.version)] == []
    assert_accepted(etcd.accepts, values, etcd.version)


def test_etcd_and_imagegen_accept_the_same_combinations(etcd: Etcd) -> None:
    starts = [
        dict(variables)
        for variables in (*TOGETHER_GOOD, *TOGETHER_BAD)
        if etcd.is_in_table(*variables)
        and all(not check_variable(*variable, etcd.version) for variable in variables.items())
    ]
    expected = [find_errors(variables, etcd.version) == [] for variables in starts]
    accepted = run_concurrently(etcd.accepts, starts)
    assert list(zip(starts, accepted, strict=True)) == list(zip(starts, expected, strict=True))


few_starts = settings(
    max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)


@given(st.text("0123456789.nmushd", min_size=1, max_size=8))
@few_starts
def test_durations_are_parsed_as_in_etcd(etcd: Etcd, value: str) -> None:
    name = "ETCD_GRPC_KEEPALIVE_TIMEOUT"
    assert etcd.accepts({name: value}) == (check_variable(name, value, etcd.version) == [])


@given(st.from_regex(r"[tTfF01][rRaA]?(ue|UE|lse|LSE)?", fullmatch=True))
@few_starts
def test_booleans_are_parsed_as_in_etcd(etcd: Etcd, value: str) -> None:
    name = "ETCD_PRE_VOTE"
    assert etcd.accepts({name: value}) == (check_variable(name, value, etcd.version) == [])


# --- running members ----------------------------------------------------------

# With these, a member needs tens of seconds to elect itself: up to two election timeouts.
SLOW = ("ETCD_HEARTBEAT_INTERVAL", "ETCD_ELECTION_TIMEOUT")
# Values beyond imagegen's limits that fail only in a running member, with etcd's message.
FATAL: tuple[tuple[str, str, str], ...] = (
    ("ETCD_MAX_REQUEST_BYTES", "0", "request is too large"),
    ("ETCD_MAX_REQUEST_BYTES", "1", "request is too large"),
    ("ETCD_MAX_REQUEST_BYTES", str(2**63 - 1), "received message larger than max"),
    ("ETCD_QUOTA_BACKEND_BYTES", "20000", "database space exceeded"),
    ("ETCD_QUOTA_BACKEND_BYTES", str(2**47), "failed to open database"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "1ns", "panic: .*divide by zero"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "9ns", "panic: .*divide by zero"),
    ("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "2562047h", "panic: non-positive interval"),
    ("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "2562047h", "non-positive interval"),
    ("ETCD_CORRUPT_CHECK_TIME", "-1s", "panic: non-positive interval"),
    ("ETCD_MAX_LEARNERS", "-1", "too many learner members"),
    ("ETCD_MAX_LEARNERS", "0", "too many learner members"),
    ("ETCD_MAX_TXN_OPS", "0", "too many operations in txn request"),
    ("ETCD_MAX_SNAPSHOTS", str(2**64 - 1), "panic: .*index out of range"),
    ("ETCD_AUTH_TOKEN", "jwt,sign-method=RS256", "missing key data"),
)
# The same, but only from etcd 3.6 on.
FATAL_FROM_3_6: tuple[tuple[str, str, str], ...] = (
    ("ETCD_MAX_REQUEST_BYTES", "140", "failed to publish local member.*request is too large"),
)


def test_a_member_works_with_all_numbers_at_their_limits(etcd: Etcd, tmp_path: Path) -> None:
    """Run a single member, with the longest name and URL that a spec can have."""
    values = [
        (name, value)
        for name, value in list_values(etcd, list_values_at_limits)
        if SETTINGS[name].kind in ("integer", "duration", "retention", "gates")
        and name not in SLOW
        and not name.startswith(("ETCD_DISCOVERY", "ETCD_PROXY"))
    ]

    def serves(variables: dict[str, str]) -> bool:
        with TemporaryDirectory(dir=tmp_path) as folder:
            failure = etcd.find_failure(variables, Path(folder))
        print((failure or "")[-3000:])
        return failure is None

    assert_accepted(serves, values, etcd.version)


def test_a_member_fails_beyond_imagegen_s_limits(etcd: Etcd, tmp_path: Path) -> None:
    newer = FATAL_FROM_3_6 if etcd.version >= (3, 6) else ()
    values = [value for value in (*FATAL, *newer) if etcd.is_in_table(value[0])]

    def find_failure(value: tuple[str, str, str]) -> str:
        name, number, expected = value
        with TemporaryDirectory(dir=tmp_path) as folder:
            return etcd.find_failure({name: number}, Path(folder), expected=expected) or "it serves"

    failures = run_concurrently(find_failure, values)
    for (name, value, expected), log in zip(values, failures, strict=True):
        assert re.search(expected, log), (name, value, log[-2000:])
        assert check_variable(name, value, etcd.version), (name, value)


def test_a_member_exits_without_a_cipher_suite_for_http_2(etcd: Etcd, tmp_path: Path) -> None:
    suites = {"ETCD_CIPHER_SUITES": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"}
    assert find_errors(suites, etcd.version)
    root = make("root", None, ca_true())
    member = leaf(root, names=["127.0.0.1"])
    certificate, key = tmp_path / "member.pem", tmp_path / "member-key.pem"
    certificate.write_text(member.pem)
    key.write_text(member.key_pem)
    tls = {
        "ETCD_CERT_FILE": str(certificate),
        "ETCD_KEY_FILE": str(key),
        "ETCD_LISTEN_CLIENT_URLS": "https://127.0.0.1:0",
    }
    expected = "missing an HTTP/2-required AES_128_GCM_SHA256 cipher"
    assert expected in str(etcd.find_failure(tls | suites, tmp_path, expected=expected))


def test_one_hint_keeps_all_feature_gates():
    settings = {
        "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED": "true",
        "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "false",
        "ETCD_FEATURE_GATES": "StopGRPCServiceOnDefrag=true",
    }
    gates = "StopGRPCServiceOnDefrag=true,CompactHashCheck=true,InitialCorruptCheck=false"
    hints = {problem.hint for _, problem in check_settings(settings, [Version(3, 7)])}
    assert hints == {f"use ETCD_FEATURE_GATES={gates}"}
