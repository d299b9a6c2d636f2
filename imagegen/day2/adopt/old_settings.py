"""Read the settings of an old member from its configuration file, and select those to keep."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from imagegen.base.files import detect_encoding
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
from imagegen.specification.model import PkiSpec

#: Bytes; a hundred times the size of kubeadm's manifest.
MAX_SIZE = 256 * 1024
#: The sections of etcd.conf.yml, and the prefix of the flags that their keys stand for.
_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
#: Keys of etcd.conf.yml that differ from their flags.
_FLAGS = {
    "peer-allowed-cn": "peer-cert-allowed-cn",
    "peer-allowed-hostname": "peer-cert-allowed-hostname",
}


def read_old_settings(path: Path) -> dict[str, str]:
    """Return the ETCD_ variables in an environment file, a pod's manifest or etcd.conf.yml."""
    with explain_os_errors(path), path.open("rb") as file:
        data = file.read(MAX_SIZE + 1)
    text = data.decode(detect_encoding(data), errors="replace") if len(data) <= MAX_SIZE else ""
    settings = {name: value for name, value in _parse(text).items() if value}
    if not settings.keys() & SETTINGS.keys():
        raise ImagegenError(
            "does not contain settings of etcd",
            where=str(path),
            hint="Pass a member's /etc/kubernetes/manifests/etcd.yaml, /etc/etcd.env, "
            "/etc/default/etcd or etcd.conf.yml",
        )
    return settings


def _parse(text: str) -> dict[str, str]:
    with suppress(ValueError):
        variables = {name: v for name, v in parse_env(text).items() if name.startswith("ETCD_")}
        if variables:
            return variables
    try:
        document = load_untrusted_mapping(text)
        return dict(_read_pod(document) if document.get("kind") == "Pod" else _read_keys(document))
    except (yaml.YAMLError, ValueError, AttributeError, KeyError, TypeError):
        return {}


def _read_pod(pod: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the variables and the flags of the container `etcd`."""
    for container in pod["spec"]["containers"]:
        if container["name"] != "etcd":
            continue
        for variable in container.get("env") or ():
            if variable["name"].startswith("ETCD_"):
                yield variable["name"], str(variable.get("value", ""))
        words = [str(word) for key in ("command", "args") for word in container.get(key) or ()]
        for word, following in zip(words, [*words[1:], "-"], strict=True):
            if word.startswith("-"):
                flag, equals, value = word.partition("=")
                # A flag without "=" has its value in the next word, or is a boolean.
                alone = "true" if following.startswith("-") else following
                yield get_variable_name(flag), value if equals else alone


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
                yield get_variable_name(_FLAGS.get(prefix + key, prefix + key)), ",".join(words)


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
    hint = "If new members need it, see etcd.settings in `imagegen docs spec`"
    warnings = [
        create_warning(f"{path}: {name}", f"is left out of the spec: {reason}", hint)
        for name, reason in reasons.items()
    ]
    return {name: value for name, value in fit.items() if name not in reasons}, warnings


def _is_replaced(name: str, value: str) -> bool:
    """Tell whether new members get their own value, or the old one only turns something off."""
    is_off = BOOLEANS.get(value) is False and name in REFUSED and REFUSED[name].value is not False
    return name in MANAGED or is_off or (name, value) == ("ETCD_PROXY", "off")


def _explain_unfit(name: str, value: str, version: Version) -> str:
    """Return why a spec cannot have this variable; an empty text if it can."""
    if not value.isprintable():
        return "its value has control characters"
    if problems := check_setting(name, value, version):
        return problems[0][0]
    if any(list_named_files({name: value})) or (
        name == "ETCD_LOG_OUTPUTS" and "/" in value.replace("systemd/", "")
    ):
        return "it names a file on the old member"
    if SETTINGS[name].kind in LISTENING:
        hosts = {host for _, host, _ in split_urls(value)}
        if not all(is_loopback(host) or host in ("0.0.0.0", "::") for host in hosts):  # noqa: S104  # compared, not bound
            return "it has an address of the old member"
    if problem := check_cipher_suites({name: value}, PkiSpec().algorithm):
        return problem[0]
    return ""
