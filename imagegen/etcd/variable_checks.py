"""Check the value of each ETCD_ variable, as etcd does."""

import json
import re
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from ipaddress import ip_address

from imagegen.etcd.variables import (
    BOOLEANS,
    MANAGED,
    REFUSED,
    SETTINGS,
    VariableRule,
    get_variable_name,
    parse_duration,
)
from imagegen.etcd.versions import Version

_GATES = "ETCD_FEATURE_GATES"


def check_setting(
    name: str, value: str, version: Version, others: Mapping[str, str] = {}
) -> list[tuple[str, str]]:
    """Return the problems of a variable set in the spec, each with a hint that keeps the others."""
    if name in MANAGED:
        hint = "remove it, and change the corresponding setting in the spec"
        return [(f"imagegen sets this based on {MANAGED[name]}", hint)]
    return check_refused(name, value) or check_variable(name, value, version, others)


def check_refused(name: str, value: str) -> list[tuple[str, str]]:
    """Return the reason why imagegen rejects a variable that etcd accepts, if there is one."""
    refusal = REFUSED.get(name)
    if refusal and (refusal.value is None or refusal.value is BOOLEANS.get(value)):
        return [(f"refused: {refusal.why}", refusal.instead)]
    return []


def check_variable(
    name: str, value: str, version: Version, others: Mapping[str, str] = {}
) -> list[tuple[str, str]]:
    """Return the reasons why etcd would ignore or reject a variable, each with a hint."""
    setting = SETTINGS.get(name)
    if setting is None:
        return [("etcd does not support this variable", _suggest_variable(name))]
    if not setting.releases.includes(version):
        return [_explain_unsupported(name, value, version, others)]
    if not value:
        return [("is empty, so etcd ignores it", "set a value, or remove the variable")]
    choices = {name: span for name, span in setting.choices.items() if span.includes(version)}
    setting = setting._replace(choices=choices)
    if mismatch := _check_value(value, setting):
        expected, hint = mismatch
        stripped = "".join(value.split())
        if stripped != value and not _check_value(stripped, setting):
            hint = f"remove the spaces: {stripped}"
        return [(f"expected {expected}, got {value!r}", hint)]
    return []


def _suggest_variable(name: str) -> str:
    guesses = get_close_matches(get_variable_name(name), SETTINGS, n=1, cutoff=0.8)
    return f"did you mean {guesses[0]}?" if guesses else "remove it: etcd would ignore it"


def _join_gates(settings: Mapping[str, str]) -> str:
    """Return one value with the present feature gates, and those that replace older variables."""
    gates = dict(item.partition("=")[::2] for item in settings.get(_GATES, "").split(",") if item)
    for name in sorted(settings.keys() & SETTINGS.keys()):
        variable, gate = SETTINGS[name].successor
        if variable == _GATES:
            gates.setdefault(gate, str(BOOLEANS.get(settings[name], True)).lower())
    return ",".join(f"{gate}={state}" for gate, state in gates.items())


def _explain_unsupported(
    name: str, value: str, version: Version, others: Mapping[str, str]
) -> tuple[str, str]:
    releases, successor = SETTINGS[name].releases, SETTINGS[name].successor_text
    if releases.until and version >= releases.until:
        if successor.startswith(_GATES):
            successor = f"{_GATES}={_join_gates({**others, name: value})}"
        return (
            f"does not exist in etcd {version}: it was removed in {releases.until.branch}",
            f"use {successor}" if successor else "remove it",
        )
    first = next(first for first in releases.since if first > version)
    predecessors = [
        old
        for old, setting in SETTINGS.items()
        if setting.successor[0] == name
        and setting.successor[1] in value
        and setting.releases.includes(version)
    ]
    return (
        f"does not exist in etcd {version}: it was added in {first}",
        f"use {', '.join(predecessors)}" if predecessors else f"remove it, or install {first}",
    )


# --- kinds of values ------------------------------------------------------------------

Mismatch = tuple[str, str] | None
"""The expected values and a hint; None if the value is valid."""

_URL = re.compile(r"(https?)://(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9.-]+):([0-9]{1,5})")
_EXPECTED_URLS = ("URLs", "write scheme://host:port without a path, such as https://10.0.0.5:2379")

_STREAMS = ("default", "stdout", "stderr", "systemd/journal")


def _check_integer(value: str, setting: VariableRule) -> Mismatch:
    if re.fullmatch(r"0|-?[1-9][0-9]{0,19}", value) and _is_within(int(value), setting):
        return None
    hint = (
        "write a decimal number in that range, without a leading zero (which etcd treats as octal)"
    )
    return f"an integer {setting.limits}", hint


def _check_duration(value: str, setting: VariableRule) -> Mismatch:
    nanoseconds = parse_duration(value)
    if nanoseconds is not None and _is_within(nanoseconds, setting):
        return None
    hint = "include a unit, as in 500ms, 10s or 1h30m"
    return f"a duration {setting.limits}", hint


def _is_within(number: int, setting: VariableRule) -> bool:
    minimum, maximum = setting.bounds
    return minimum <= number <= maximum or number in setting.special


def _check_retention(value: str, setting: VariableRule) -> Mismatch:
    integer_setting = setting._replace(bounds=(0, 2**63 - 1))
    if _check_integer(value, integer_setting) and (mismatch := _check_duration(value, setting)):
        return f"a number of hours or revisions, or {mismatch[0]}", "for example, 1h or 1000"
    return None


def _check_choices(value: str, setting: VariableRule) -> Mismatch:
    items = [value] if setting.kind == "choice" else value.split(",")
    is_valid = all(item in setting.choices for item in items)
    return None if is_valid else (f"one of {', '.join(setting.choices)}", "")


def _check_gates(value: str, setting: VariableRule) -> Mismatch:
    gates = [gate.partition("=") for gate in value.split(",")]
    if not all(state in BOOLEANS for _name, _, state in gates):
        return "GATE=true or GATE=false", "separate gates with commas"
    return _check_choices(",".join(name for name, _, _state in gates), setting)


def _check_listen_urls(value: str, setting: VariableRule) -> Mismatch:
    urls = [(scheme, is_loopback(host)) for scheme, host, _ in split_urls(value)]
    if setting.kind == "listen" and ("http", False) in urls:
        return "https URLs (http is allowed only on loopback)", "use https"
    if any(is_local is None for _, is_local in urls):
        return (
            "URLs with IP addresses",
            "use an IP address or localhost: etcd cannot listen on other host names",
        )
    return None if urls else _EXPECTED_URLS


def split_urls(value: str) -> list[tuple[str, str, str]]:
    """Return the scheme, host and port of each URL; an empty list if any URL is malformed."""
    urls = []
    for url in value.split(","):
        match = _URL.fullmatch(url.strip(" "))
        if not match or not 0 < int(match[3]) < 2**16:
            return []
        urls.append((match[1], match[2].strip("[]"), match[3]))
    return urls


def is_loopback(host: str) -> bool | None:
    """Return whether the host is a loopback address; None if it is a host name."""
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return None


#: Keys of ETCD_LOG_ROTATION_CONFIG_JSON. Go ignores unknown keys, and the case of letters.
_LOG_ROTATION = {
    **dict.fromkeys(("maxsize", "maxage", "maxbackups"), int),
    **dict.fromkeys(("localtime", "compress"), bool),
}


def _is_log_rotation(value: str) -> bool:
    try:
        options = json.loads(value)
    except ValueError:
        return False
    return isinstance(options, dict) and all(
        item is None or type(item) is _LOG_ROTATION.get(name.lower(), type(item))
        for name, item in options.items()
    )


def _is_auth_token(value: str) -> bool:
    options = r"jwt(?=.*,sign-method=)(?=.*,(?:priv|pub)-key=)(,[a-z-]+=[^,=]+)+"
    return value == "simple" or re.fullmatch(options, value) is not None


#: Checks that need only the value: a function that accepts it, the expected values, and a hint.
_PLAIN_CHECKS: Mapping[str, tuple[Callable[[str], object], str, str]] = {
    "boolean": (BOOLEANS.__contains__, "true or false", "etcd rejects yes, no, on and off"),
    "advertise": (split_urls, *_EXPECTED_URLS),
    "origins": (lambda value: value == "*" or split_urls(value), *_EXPECTED_URLS),
    "path": (lambda value: value.startswith("/"), "an absolute path", ""),
    "outputs": (
        lambda value: all(path in _STREAMS or path.startswith("/") for path in value.split(",")),
        f"absolute paths, or any of {', '.join(_STREAMS)}",
        "separate outputs with commas",
    ),
    # etcd does not strip spaces, and an empty name matches a certificate without a name.
    "names": (
        lambda value: all(name and name == name.strip() for name in value.split(",")),
        "names separated by commas",
        "remove spaces and empty names",
    ),
    "token": (
        _is_auth_token,
        "simple, or jwt with its options",
        "for example, jwt,priv-key=/FILE,sign-method=ES256",
    ),
    "json": (
        _is_log_rotation,
        "a JSON object whose values are unquoted integers or booleans",
        """for example, '{"maxsize": 100, "compress": true}'""",
    ),
    "text": (lambda _: True, "", ""),
}
_CHECKS: Mapping[str, Callable[[str, VariableRule], Mismatch]] = {
    "integer": _check_integer,
    "duration": _check_duration,
    "retention": _check_retention,
    "choice": _check_choices,
    "choices": _check_choices,
    "gates": _check_gates,
    "listen": _check_listen_urls,
    "metrics": _check_listen_urls,
}


def _check_value(value: str, setting: VariableRule) -> Mismatch:
    if check := _CHECKS.get(setting.kind):
        return check(value, setting)
    accepts, expected, hint = _PLAIN_CHECKS[setting.kind]
    return None if accepts(value) else (expected, hint)
