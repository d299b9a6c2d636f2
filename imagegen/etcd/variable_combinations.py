"""Find conflicts between ETCD_ variables, and valid values that are risky."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations

from imagegen.base.problems import Problem, Severity, create_uncertain_warning, create_warning
from imagegen.etcd.variable_checks import check_refused, check_variable, is_loopback, split_urls
from imagegen.etcd.variables import (
    BOOLEANS,
    LISTENING,
    MAX_HOURS,
    SETTINGS,
    Variables,
)
from imagegen.etcd.versions import Version

#: The names of the variables concerned, and their problem.
type VariableProblem = tuple[tuple[str, ...], Problem]

#: Wildcard addresses. Listening on one of them occupies the port on every address.
_WILDCARD_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104 - compared, not bound

_CAPNSLOG_OUTPUTS = (["default"], ["stdout"], ["stderr"])


def check_settings(settings: Variables, versions: Sequence[Version]) -> list[VariableProblem]:
    """Return the problems of all variables, each with the names of the variables concerned.

    This checks each value and all combinations. If the exact version is unknown, pass all possible
    versions: only problems that occur with each of them are returned.
    """
    by_version = []
    for version in versions:
        problems: list[VariableProblem] = [
            ((name,), Problem(where=name, what=message, hint=hint))
            for name, value in settings.items()
            for message, hint in check_refused(name, value)
            or check_variable(name, value, version, settings)
        ]
        problems += check_combination(settings, version)
        by_version.append({(names, problem.severity): problem for names, problem in problems})
    return [
        (key[0], problem)
        for key, problem in by_version[-1].items()
        if all(key in problems for problems in by_version)
    ]


def check_combination(settings: Variables, version: Version) -> list[VariableProblem]:
    """Return conflicts between variables, and warnings about valid but risky values.

    Each problem comes with the names of the variables concerned. Invalid values are skipped,
    because :func:`check_variable` reports them.
    """
    valid = {n: value for n, value in settings.items() if not check_variable(n, value, version)}
    problems = [
        (names, Problem(where=", ".join(names), what=message, hint=hint, severity=severity))
        for severity, checks in _COMBINATIONS.items()
        for check in checks
        for names, message, hint in check(valid, version)
    ]
    return [*problems, *_warn_of_open_port(valid)]


Finding = tuple[tuple[str, ...], str, str]
"""The variables concerned, the problem, and a hint."""


def _check_timing(settings: Variables, _version: Version) -> Iterator[Finding]:
    election = int(settings.get("ETCD_ELECTION_TIMEOUT", "1000"))
    heartbeat = int(settings.get("ETCD_HEARTBEAT_INTERVAL", "100"))
    if election < 5 * heartbeat:
        yield (
            ("ETCD_ELECTION_TIMEOUT", "ETCD_HEARTBEAT_INTERVAL"),
            f"the election timeout ({election} ms) is less than five times the heartbeat interval "
            f"({heartbeat} ms)",
            f"set the election timeout to {5 * heartbeat} or more, preferably {10 * heartbeat}",
        )


def _check_tls(settings: Variables, _version: Version) -> Iterator[Finding]:
    minimum, maximum = settings.get("ETCD_TLS_MIN_VERSION"), settings.get("ETCD_TLS_MAX_VERSION")
    suites = settings.get("ETCD_CIPHER_SUITES")
    if suites and minimum != "TLS1.3" and "_AES_128_GCM_SHA256" not in suites:
        # This rule is from ConfigureServer of golang.org/x/net/http2. etcd panics or exits.
        yield (
            ("ETCD_CIPHER_SUITES",),
            "etcd uses HTTP/2, which requires a cipher suite with AES_128_GCM_SHA256",
            "add TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, or its ECDHE_RSA variant for RSA keys",
        )
    if minimum == "TLS1.3" and "ETCD_CIPHER_SUITES" in settings:
        yield (
            ("ETCD_CIPHER_SUITES", "ETCD_TLS_MIN_VERSION"),
            "the cipher suites of TLS 1.3 are not configurable",
            "remove ETCD_CIPHER_SUITES, or set ETCD_TLS_MIN_VERSION to TLS1.2",
        )
    if (minimum, maximum) == ("TLS1.3", "TLS1.2"):
        yield (
            ("ETCD_TLS_MIN_VERSION", "ETCD_TLS_MAX_VERSION"),
            "the minimum TLS version is higher than the maximum",
            "swap them",
        )
    name_checks = ("ETCD_PEER_CERT_ALLOWED_CN", "ETCD_PEER_CERT_ALLOWED_HOSTNAME")
    if settings.keys() >= set(name_checks):
        why = "etcd can check either the common name or the host name of its peers, not both"
        yield name_checks, why, "remove one of the two variables"


def check_cipher_suites(settings: Variables, algorithm: str) -> tuple[str, str, Severity] | None:
    """Return the problem if no configured cipher suite works with the members' key algorithm.

    This concerns only TLS 1.2, because the suites of TLS 1.3 work with every key.
    """
    kind = "RSA" if algorithm.startswith("rsa") else "ECDSA"
    suites = settings.get("ETCD_CIPHER_SUITES")
    if not suites or f"_ECDHE_{kind}_" in suites:
        return None
    message = f"no configured cipher suite supports {algorithm} keys"
    hint = f"add TLS_ECDHE_{kind}_WITH_AES_128_GCM_SHA256"
    if settings.get("ETCD_TLS_MAX_VERSION") == "TLS1.2":
        return f"{message}: every connection would fail", hint, Severity.ERROR
    return f"{message}: clients without TLS 1.3 cannot connect", hint, Severity.WARNING


def _check_compaction(settings: Variables, _version: Version) -> Iterator[Finding]:
    retention = settings.get("ETCD_AUTO_COMPACTION_RETENTION", "0")
    is_number = retention.isdigit()
    if settings.get("ETCD_AUTO_COMPACTION_MODE") == "revision":
        if not is_number:
            # etcd would use the duration's nanoseconds as the number of revisions.
            yield (
                ("ETCD_AUTO_COMPACTION_RETENTION", "ETCD_AUTO_COMPACTION_MODE"),
                f"revision mode needs a number of revisions, not {retention}: etcd would not"
                " compact anything",
                "set the retention to a number without a unit, or set the mode to periodic",
            )
    elif is_number and int(retention) > MAX_HOURS:
        yield (
            ("ETCD_AUTO_COMPACTION_RETENTION",),
            f"{retention} hours overflows etcd's maximum duration, so etcd would compact at the"
            " wrong time",
            f"use {MAX_HOURS} or less, or set the mode to revision",
        )


def _check_leases(settings: Variables, version: Version) -> Iterator[Finding]:
    gates = _find_enabled_gates(settings)
    if "LeaseCheckpointPersist" in gates and "LeaseCheckpoint" not in gates:
        yield (
            (gates["LeaseCheckpointPersist"],),
            "LeaseCheckpointPersist has no effect without LeaseCheckpoint",
            "enable LeaseCheckpoint as well",
        )
    persist = "ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST"
    if (
        settings.get("ETCD_LOGGER") == "capnslog"
        and SETTINGS[persist].releases.includes(version)
        and "LeaseCheckpoint" in gates
        and "LeaseCheckpointPersist" not in gates
    ):
        # etcd would log a warning about lease checkpoints, but capnslog does not have that logger.
        yield (
            (gates["LeaseCheckpoint"], "ETCD_LOGGER"),
            "with capnslog, etcd crashes if lease checkpoints are enabled but not persisted",
            f"set ETCD_LOGGER to zap, or enable {persist} as well",
        )


def _find_enabled_gates(settings: Variables) -> dict[str, str]:
    """Return the enabled feature gates, each with the variable that enables it."""
    gates_variable = "ETCD_FEATURE_GATES"
    items = settings.get(gates_variable, "").split(",")
    explicit = dict(item.partition("=")[::2] for item in items)
    gates = {name: gates_variable for name, state in explicit.items() if BOOLEANS.get(state)}
    if "AllAlpha" in gates:  # AllAlpha enables all alpha gates; beta gates are enabled by default
        choices = SETTINGS[gates_variable].choices
        gates |= {name: gates_variable for name in choices if name not in explicit}
    for name, value in settings.items():
        variable, gate = SETTINGS[name].successor
        if variable == gates_variable and BOOLEANS[value]:
            gates[gate] = name
    return gates


def find_renamed_variables(names: Iterable[str], settings: Variables) -> Iterator[tuple[str, str]]:
    """Yield the old names whose replacement is also set; etcd 3.6 can reject such pairs."""
    for name in names:
        successor, gate = SETTINGS[name].successor
        # ETCD_LOG_LEVEL is allowed together with the variables that it replaces.
        if successor != "ETCD_LOG_LEVEL" and gate in settings.get(successor, ()):
            yield name, successor


def _check_renamed(settings: Variables, _version: Version) -> Iterator[Finding]:
    for name, successor in find_renamed_variables(settings, settings):
        yield (
            (name, successor),
            f"{name} is the old name for {successor}, and both are set",
            f"remove {name}",
        )
    level = settings.get("ETCD_LOG_LEVEL", "debug")
    if BOOLEANS.get(settings.get("ETCD_DEBUG", "")) and level != "debug":
        yield (
            ("ETCD_DEBUG", "ETCD_LOG_LEVEL"),
            f"ETCD_DEBUG has no effect, because ETCD_LOG_LEVEL is {level}",
            "remove ETCD_DEBUG",
        )


def _check_logs(settings: Variables, _version: Version) -> Iterator[Finding]:
    outputs = settings.get("ETCD_LOG_OUTPUTS", "default").split(",")
    if len(outputs) > 1 and {"default", "systemd/journal"} & set(outputs):
        yield (
            ("ETCD_LOG_OUTPUTS",),
            "neither `default` nor `systemd/journal` can be combined with other outputs",
            "use stderr, which systemd forwards to the journal",
        )
    elif settings.get("ETCD_LOGGER") == "capnslog" and outputs not in _CAPNSLOG_OUTPUTS:
        yield (
            ("ETCD_LOG_OUTPUTS", "ETCD_LOGGER"),
            "capnslog supports only one output, either stdout or stderr",
            "set ETCD_LOGGER to zap",
        )
    files = sum(output.startswith("/") for output in outputs)
    if BOOLEANS.get(settings.get("ETCD_ENABLE_LOG_ROTATION", "")) and files != 1:
        yield (
            ("ETCD_ENABLE_LOG_ROTATION", "ETCD_LOG_OUTPUTS"),
            "log rotation requires exactly one log file among the outputs",
            "list one file in ETCD_LOG_OUTPUTS",
        )


def _check_addresses(settings: Variables, _version: Version) -> Iterator[Finding]:
    peer_urls = "ETCD_INITIAL_ADVERTISE_PEER_URLS"
    gate_variable = _find_enabled_gates(settings).get("SetMemberLocalAddr")
    if gate_variable and "[" in settings.get(peer_urls, ""):
        # Seen with 3.6.16 and 3.7.3: "too many colons in address".
        yield (
            (gate_variable, peer_urls),
            "with SetMemberLocalAddr, etcd exits because it cannot reach other members over IPv6",
            "disable the feature gate SetMemberLocalAddr",
        )
    addresses = [
        (name, host, port)
        for name in settings
        if SETTINGS[name].kind in LISTENING
        for _scheme, host, port in split_urls(settings[name])
    ]
    for (used_by, used_host, used_port), (name, host, port) in combinations(addresses, 2):
        hosts_overlap = host == used_host or {host, used_host} & {*_WILDCARD_ADDRESSES}
        if port == used_port and used_by != name and hosts_overlap:
            yield (name, used_by), f"{host} port {port} is used twice", "use another port"


def _warn_of_risks(settings: Variables, _version: Version) -> Iterator[Finding]:
    mode = settings.get("ETCD_AUTO_COMPACTION_MODE")
    if mode and "ETCD_AUTO_COMPACTION_RETENTION" not in settings:
        yield (
            ("ETCD_AUTO_COMPACTION_MODE",),
            "has no effect without ETCD_AUTO_COMPACTION_RETENTION, so auto-compaction stays off",
            "set the retention to the amount of history to keep, such as "
            f"{'1000' if mode == 'revision' else '8h'}",
        )
    quota = int(settings.get("ETCD_QUOTA_BACKEND_BYTES", "0"))
    if quota < 0:
        yield (
            ("ETCD_QUOTA_BACKEND_BYTES",),
            "a negative value disables the quota, so the database can grow until the disk is full",
            "set a size in bytes",
        )
    if quota > 8 * 2**30:
        yield (
            ("ETCD_QUOTA_BACKEND_BYTES",),
            f"{quota} bytes exceeds etcd's recommended maximum of 8 GiB",
            "use at most 8589934592 bytes, and keep the quota below the machine's RAM",
        )
    for name in ("ETCD_MEMORY_MLOCK", "ETCD_EXPERIMENTAL_MEMORY_MLOCK"):
        if BOOLEANS.get(settings.get(name, "")):
            yield (
                (name,),
                "etcd exits if it cannot lock its database in memory, and systemd's default "
                "limit on locked memory is low",
                "remove this variable, unless the etcd unit in your image sets"
                " LimitMEMLOCK=infinity",
            )
    if settings.get("ETCD_LOG_LEVEL") == "debug":
        yield (
            ("ETCD_LOG_LEVEL",),
            "the debug log level also lets any client read etcd's memory at /debug/pprof",
            "use info, except while debugging",
        )


def _warn_of_open_port(settings: Variables) -> Iterator[VariableProblem]:
    """Warn of an API without TLS. On loopback it passes `check`, because a site may want that."""
    name = "ETCD_LISTEN_CLIENT_HTTP_URLS"
    urls = split_urls(settings.get(name, ""))
    if hosts := [host for scheme, host, _port in urls if scheme == "http"]:
        create = create_uncertain_warning if all(map(is_loopback, hosts)) else create_warning
        message = (
            "serves etcd's API without TLS, so every user and program on the member can use it"
            " without a certificate"
        )
        yield (name,), create(name, message, "use https")


def _warn_of_deprecation(settings: Variables, version: Version) -> Iterator[Finding]:
    for name in settings:
        setting = SETTINGS[name]
        successor = SETTINGS.get(setting.successor[0])
        if setting.releases.until and successor and successor.releases.includes(version):
            branch = setting.releases.until.branch
            hint = f"use {setting.successor_text}"
            yield (name,), f"{name} is deprecated: etcd {branch} and later do not support it", hint


_COMBINATIONS: Mapping[Severity, tuple[Callable[[Variables, Version], Iterator[Finding]], ...]] = {
    Severity.ERROR: (
        _check_timing,
        _check_tls,
        _check_compaction,
        _check_leases,
        _check_renamed,
        _check_logs,
        _check_addresses,
    ),
    Severity.WARNING: (_warn_of_risks, _warn_of_deprecation),
}
