"""Read the settings of an old member from its configuration file, and select those to keep."""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from imagegen.base.files import read_small_text
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    Severity,
    create_warning,
    explain_os_errors,
)
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.documents.env_file import parse_env
from imagegen.etcd.variable_checks import check_setting, is_loopback, split_urls
from imagegen.etcd.variable_combinations import check_cipher_suites, check_combination
from imagegen.etcd.variables import (
    BOOLEANS,
    LISTENING,
    MANAGED,
    REFUSED,
    SETTINGS,
    get_variable_name,
    list_named_files,
)
from imagegen.etcd.versions import Version
from imagegen.operations.adopt.survey import UNSPECIFIED
from imagegen.specification.model import PkiSpec

#: The sections of etcd.conf.yml, and the prefix of the flags that their keys stand for.
_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
#: The variables in which packages and installers keep etcd's arguments.
_ARGUMENTS = ("DAEMON_ARGS", "ETCD_ARGS", "ETCD_OPTS", "ETCD_OPTIONS")
#: The setting with which a unit names a file of further variables.
_ENVIRONMENT_FILE = "EnvironmentFile"
#: Keys of etcd.conf.yml that differ from their flags.
_FLAGS = {
    "peer-allowed-cn": "peer-cert-allowed-cn",
    "peer-allowed-hostname": "peer-cert-allowed-hostname",
}


def read_old_settings(path: Path) -> dict[str, str]:
    """Return the ETCD_ variables in an environment file, a unit, a pod or etcd.conf.yml."""
    with explain_os_errors(path):
        text = read_small_text(path)
    settings = {name: value for name, value in _parse(text).items() if value}
    if not settings.keys() & SETTINGS.keys():
        raise ImagegenError(
            "does not contain any etcd settings",
            where=str(path),
            hint="Pass a member's /etc/kubernetes/manifests/etcd.yaml, /etc/etcd.env, "
            "/etc/default/etcd or etcd.conf.yml, or the output of `systemctl cat etcd`",
        )
    return settings


def _parse(text: str) -> dict[str, str]:
    with suppress(ValueError):
        is_unit = re.search(r"(?m)^\[Service]", text)
        if variables := dict(_read_unit(text) if is_unit else _read_variables(parse_env(text))):
            return variables
    try:
        document = load_untrusted_mapping(text)
        return dict(_read_pod(document) if document.get("kind") == "Pod" else _read_keys(document))
    except yaml.YAMLError, ValueError, AttributeError, KeyError, TypeError:
        return {}


def _read_variables(variables: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield etcd's variables, and the flags in those that have its arguments."""
    for name, value in variables.items():
        if name in _ARGUMENTS:
            yield from _read_flags(shlex.split(value))
        elif name.startswith("ETCD_"):
            yield name, value


def _read_unit(text: str) -> Iterator[tuple[str, str]]:
    """Yield the variables and the flags of a systemd unit, which may be followed by drop-ins."""
    text = re.sub(r"(?m)^\s*[#;].*\n", "", text).replace("\\\n", " ")
    for line in re.findall(r"(?m)^\s*Environment\s*=(.*)", text):
        yield from _read_variables(dict(word.partition("=")[::2] for word in shlex.split(line)))
    for line in re.findall(r"(?m)^\s*EnvironmentFile\s*=(.*)", text):
        yield _ENVIRONMENT_FILE, line
    for line in re.findall(r"(?m)^\s*ExecStart\s*=(.*)", text)[-1:]:
        yield from _read_flags(shlex.split(line))


def _read_flags(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        if word.startswith("-"):
            flag, equals, value = word.partition("=")
            # A flag without "=" has its value in the next word, or is a boolean.
            alone = "true" if following.startswith(("-", "$")) else following
            yield get_variable_name(flag), value if equals else alone


def _read_pod(pod: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the variables and the flags of the container `etcd`."""
    for container in pod["spec"]["containers"]:
        if container["name"] != "etcd":
            continue
        for variable in container.get("env") or ():
            if variable["name"].startswith("ETCD_"):
                yield variable["name"], str(variable.get("value", ""))
        yield from _read_flags(
            [str(word) for key in ("command", "args") for word in container.get(key) or ()]
        )


def _read_keys(document: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the settings of etcd.conf.yml."""
    for key, value in document.items():
        if key in _SECTIONS and not prefix:
            yield from _read_keys(value or {}, _SECTIONS[key])
        elif value is not None:
            items = value if isinstance(value, list) else [value]
            if all(isinstance(item, str | int | float) for item in items):
                words = (
                    str(item).lower() if isinstance(item, bool) else str(item) for item in items
                )
                name = get_variable_name(_FLAGS.get(prefix + key, prefix + key))
                # In this file, etcd reads a duration as a number of nanoseconds.
                is_duration = name in SETTINGS and SETTINGS[name].kind == "duration"
                yield name, _format_duration(value) if is_duration else ",".join(words)


def _format_duration(nanoseconds: object) -> str:
    if not isinstance(nanoseconds, int):
        return str(nanoseconds)
    units = (("s", 10**9), ("ms", 10**6), ("ns", 1))
    return next(f"{nanoseconds // size}{unit}" for unit, size in units if not nanoseconds % size)


def listens_everywhere(settings: Mapping[str, str]) -> bool:
    """Tell whether a member serves TLS to clients on all addresses of its machine."""
    urls = settings.get("ETCD_LISTEN_CLIENT_URLS", "")
    return "https://0.0.0.0:" in urls or "https://[::]:" in urls


def select_settings(
    old: Mapping[str, str], version: Version, path: Path
) -> tuple[dict[str, str], list[Problem]]:
    """Return the variables for new members, and a warning for each one that they cannot have.

    Variables that imagegen sets itself, such as names and certificates, need no warning.
    """
    settings = {name: value for name, value in old.items() if not _is_replaced(name, value)}
    reasons = {
        name: reason
        for name, value in settings.items()
        if (reason := _explain_unfit(name, value, version))
    }
    fit = {name: value for name, value in settings.items() if name not in reasons}
    for names, problem in check_combination(fit, version):
        if problem.severity is Severity.ERROR:
            reasons |= {name: problem.what for name in names if name in fit}
    warnings = [
        create_warning(
            f"{path}: {name}",
            f"was not copied to the spec: {reason}",
            _suggest(name),
            kind="setting-not-copied",
        )
        for name, reason in reasons.items()
    ]
    return {name: value for name, value in fit.items() if name not in reasons}, warnings


def _suggest(name: str) -> str:
    if name == "ETCD_CONFIG_FILE":
        return (
            "Set --config to the file that this variable points to: etcd reads its settings only"
            " from that file"
        )
    if name == _ENVIRONMENT_FILE:
        return "Pass the environment file with --config instead, or add its settings to the spec"
    if name in REFUSED:
        return "New members cannot use this setting. Check that no client depends on it"
    return (
        "If new members need this setting, check the rules for etcd.settings in `imagegen docs"
        " spec`"
    )


def _is_replaced(name: str, value: str) -> bool:
    """Tell whether new members get their own value, or the old one only turns something off."""
    is_off = BOOLEANS.get(value) is False and name in REFUSED and REFUSED[name].value is not False
    return name in MANAGED or is_off or (name, value) == ("ETCD_PROXY", "off")


def _explain_unfit(name: str, value: str, version: Version) -> str:
    """Return why a spec cannot have this variable; an empty text if it can."""
    if name == _ENVIRONMENT_FILE:
        return "it refers to a file on the old member"
    if not value.isprintable():
        return "its value has control characters"
    if problems := check_setting(name, value, version):
        return problems[0][0]
    if any(list_named_files({name: value})) or (
        name == "ETCD_LOG_OUTPUTS" and "/" in value.replace("systemd/", "")
    ):
        return "it refers to a file on the old member"
    if SETTINGS[name].kind in LISTENING:
        hosts = {host for _, host, _ in split_urls(value)}
        if not all(is_loopback(host) or host in UNSPECIFIED for host in hosts):
            return "it contains the old member's address"
    if problem := check_cipher_suites({name: value}, PkiSpec().algorithm):
        return problem[0]
    return ""
