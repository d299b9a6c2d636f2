"""Tell why a line of `authorized_keys` would not give a login, by the rules of sshd(8)."""

import re
from base64 import b64decode
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from difflib import get_close_matches
from ipaddress import ip_interface
from typing import NamedTuple

from imagegen.on_member.common.authorized_keys import (
    KEY_LINE,
    QUOTED_VALUE,
    AuthorizedKey,
    parse_keys,
)

#: The types that both cloud-init and a current sshd accept, with the fields in a key of each.
_FIELD_COUNTS = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    **{f"ecdsa-sha2-nistp{bits}": 3 for bits in (256, 384, 521)},
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}
_SHORTEST_RSA = 1024
_FEATURES = ("agent-forwarding", "port-forwarding", "pty", "user-rc", "x11-forwarding")
_PROOFS = ("touch-required", "verify-required")
_FLAGS = (
    *("restrict", "cert-authority", *_FEATURES, *_PROOFS),
    *(f"no-{name}" for name in (*_FEATURES, *_PROOFS)),
)
#: The options that can allow something which the other options of a line forbid.
_PERMISSIONS = {*_FEATURES, "cert-authority", *(f"no-{name}" for name in _PROOFS)}
#: The options that allow more with each further value.
_LISTS = {"permitopen", "permitlisten", "tunnel"}
_TIME_FORMATS = {8: "%Y%m%d", 12: "%Y%m%d%H%M", 14: "%Y%m%d%H%M%S"}
_HOST = r"(\[[^]]+\]|[^:/[]+)[:/]"
_NEW_KEY = "ask for another key, such as one from `ssh-keygen -t ed25519`"


class KeyFault(NamedTuple):
    """Why sshd or cloud-init would ignore a line, and the remedy."""

    what: str
    hint: str


class KeyOption(NamedTuple):
    """An option, with its name in lower case. The value has its quotes, and is empty for a flag."""

    name: str
    value: str


def split_options(options: str) -> list[KeyOption]:
    """Return the options of a line."""
    parts = (text.partition("=") for text in re.findall(rf'(?:[^,"]|{QUOTED_VALUE})+', options))
    return [KeyOption(name.lower(), equals and (value or "=")) for name, equals, value in parts]


def list_values(key: AuthorizedKey, name: str) -> list[str]:
    """Return the values that a line has for an option, without their quotes."""
    return [option.value[1:-1] for option in split_options(key.options) if option.name == name]


def has_all_limits(options: str, wanted: str) -> bool:
    """Tell whether a line with these options allows nothing that the ``wanted`` options forbid."""
    present, required = {*split_options(options)}, {*split_options(wanted)}
    permissions = _PERMISSIONS | (_LISTS & {option.name for option in required})
    added = {option.name for option in present - required}
    return not required or (required <= present and not added & permissions)


def check_key_line(line: str) -> str:
    """Return a line of a spec, or raise ValueError if it does not have a whole key."""
    if line[:1].isspace():
        raise ValueError
    if not (keys := parse_keys([line])):
        raise ValueError("the key is truncated" if KEY_LINE.fullmatch(line) else "")
    if not _is_certificate(keys[0]) and _split_fields(keys[0])[0] != keys[0].kind.encode():
        raise ValueError(f"the key data does not match the type {keys[0].kind}")
    return line


def _is_certificate(key: AuthorizedKey) -> bool:
    return "-cert-v" in key.kind


def _split_fields(key: AuthorizedKey) -> list[bytes]:
    """Return the fields of a key, each of which follows its length. The first one is the type."""
    data, fields = b64decode(key.data), []
    while data:
        end = 4 + int.from_bytes(data[:4])
        if end > len(data):
            raise ValueError("the key is truncated")
        fields.append(data[4:end])
        data = data[end:]
    return fields


def find_key_fault(key: AuthorizedKey) -> KeyFault | None:
    """Return why a line that has passed :func:`check_key_line` cannot log in, if it cannot."""
    return _find_type_fault(key) or _find_option_fault(key)


def _find_type_fault(key: AuthorizedKey) -> KeyFault | None:
    if _is_certificate(key):
        hint = "list the key itself, or the key of its CA with the option cert-authority"
        return KeyFault("it is a certificate, not a key", hint)
    if key.kind == "ssh-dss":
        return KeyFault("sshd does not accept the type ssh-dss", _NEW_KEY)
    if key.kind not in _FIELD_COUNTS:
        return KeyFault(f"cloud-init does not install the type {key.kind}", _NEW_KEY)
    fields = _split_fields(key)
    if len(fields) != _FIELD_COUNTS[key.kind]:
        return KeyFault("the key is damaged", "copy the whole line from the .pub file again")
    if key.kind == "ssh-rsa" and int.from_bytes(fields[2]).bit_length() < _SHORTEST_RSA:
        return KeyFault(f"sshd does not accept RSA with fewer than {_SHORTEST_RSA} bits", _NEW_KEY)
    return None


def _find_option_fault(key: AuthorizedKey) -> KeyFault | None:
    options = split_options(key.options)
    for name, value in options:
        if name not in (*_FLAGS, *_VALUES):
            similar = get_close_matches(name, (*_FLAGS, *_VALUES), 1)
            hint = "see AUTHORIZED_KEYS in `man sshd`"
            if similar:
                hint = f"change {name} to {similar[0]}"
            return KeyFault(f"sshd does not know the option {name}", hint)
        if name in _FLAGS and value:
            return KeyFault(f"the option {name} does not take a value", f"write only {name}")
        if name in _VALUES:
            is_valid, example = _VALUES[name]
            if not (re.fullmatch(QUOTED_VALUE, value) and is_valid(value[1:-1])):
                hint = f'write it in double quotes, like {name}="{example}"'
                return KeyFault(f"sshd cannot use the value of the option {name}", hint)
    names = [option.name for option in options]
    for name in ("command", "from", "principals"):
        if names.count(name) > 1:
            return KeyFault(f"the option {name} is duplicated", "keep only one of them")
    if "principals" in names and "cert-authority" not in names:
        return KeyFault(
            "the option principals is only for a CA", "add cert-authority, or remove it"
        )
    return None


def parse_expiry(text: str) -> datetime | None:
    """Return the time in a value of `expiry-time`. A member's own time zone is taken for UTC."""
    digits = re.sub("(?i)(Z|UTC)$", "", text)
    with suppress(KeyError, ValueError):
        return datetime.strptime(digits, _TIME_FORMATS[len(digits)]).replace(tzinfo=UTC)
    return None


def _is_source_list(text: str) -> bool:
    """Tell whether sshd accepts all patterns, and whether any of them can match."""
    patterns = text.split(",")
    return all(map(_is_source, patterns)) and not all(item.startswith("!") for item in patterns)


def _is_source(pattern: str) -> bool:
    pattern = pattern.removeprefix("!")
    if "/" not in pattern:
        return bool(re.fullmatch(r"[\w.:*?%-]+", pattern))
    with suppress(ValueError):
        interface = ip_interface(pattern)
        has_length = pattern.rpartition("/")[2].isdigit()
        return has_length and interface.ip == interface.network.network_address
    return False


def _is_endpoint(text: str, host: str = _HOST) -> bool:
    match = re.fullmatch(rf"{host}(?P<port>\*|[\w-]+)", text)
    return bool(match and (not match["port"].isdigit() or 0 < int(match["port"]) < 2**16))


#: The options that need a value, each with its check and an example.
_VALUES: Mapping[str, tuple[Callable[[str], object], str]] = {
    "command": (lambda _: True, "uptime"),
    "environment": (re.compile(r"\w+=").match, "NAME=value"),
    "expiry-time": (parse_expiry, "20301231"),
    "from": (_is_source_list, "198.51.100.0/24,203.0.113.7"),
    "permitlisten": (lambda text: _is_endpoint(text, f"(?:{_HOST})?"), "localhost:8080"),
    "permitopen": (_is_endpoint, "localhost:2379"),
    "principals": (re.compile(r"[^,]").search, "ann,bob"),
    "tunnel": (re.compile(r"\d+|any").fullmatch, "0"),
}
