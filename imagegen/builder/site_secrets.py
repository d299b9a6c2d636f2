"""Hide what is known to be secret in the site's cloud-config. Nothing is guessed from its words."""

import re
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any

from imagegen.media.encodings import decode_file_content
from imagegen.specification.cloud_config.parts import SCRIPTS

_KEY = "PRIVATE KEY-----"
#: cloud-init's fields for passwords and keys. Positions in lists are not part of these paths.
_SECRET_FIELDS = (
    "chef.validation_cert",
    "chpasswd.list",
    "chpasswd.users.password",
    "datasource.MAAS.*_secret",
    "landscape.client.registration_key",
    "lxd.init.trust_password",
    "mcollective.conf.private-cert",
    "password",
    "puppet.csr_attributes.custom_attributes.*",
    "random_seed.data",
    "reporting.*_secret",
    "rh_subscription.activation?key",
    "rh_subscription.password",
    "salt_minion.private_key",
    "spacewalk.activation_key",
    "ssh_keys.*_private",
    "ubuntu_advantage.token",
    "ubuntu_pro.token",
    "user.*passwd",
    "users.*passwd",
    "write_files.source.headers.Authorization",
    "yum_repos.*password",
)
#: This pattern and those below match what precedes a secret, and then the secret.
URL_LOGIN = re.compile(r"(://)[^/\s\"]+(?=@)")
_PARTLY_SECRET_FIELDS = {
    "*proxy": URL_LOGIN,
    "apt.*": URL_LOGIN,
    "yum_repos.*": URL_LOGIN,
    "wireguard.interfaces.content": re.compile(r"(?im)^( *(?:Private|Preshared)Key\s*=\s*)\S+"),
}


def list_private_files(config: Mapping[str, Any]) -> list[str]:
    """Return the paths of the files whose content :func:`hide_site_secrets` hides."""
    files = config.get("write_files") or ()
    return list(dict.fromkeys(file["path"] for file in files if _is_private(file)))


def hide_site_secrets(config: Mapping[str, Any], placeholder: str) -> dict[str, Any]:
    """Return a cloud-config with placeholders for the secrets."""
    hidden: dict[str, Any] = _hide_fields(config, (), placeholder)
    private = list_private_files(config)
    for file in hidden.get("write_files") or ():
        # This also covers an entry that appends to a private file.
        if file["path"] in private or _has_encoded_key(file):
            file["content"] = placeholder
            file.pop("source", None)
    return hidden


def _hide_fields(value: Any, path: tuple[str, ...], placeholder: str) -> Any:
    if isinstance(value, list | tuple):
        return [_hide_fields(item, path, placeholder) for item in value]
    if isinstance(value, Mapping):
        return {
            key: _hide_fields(item, (*path, str(key)), placeholder) for key, item in value.items()
        }
    return _hide_value(value, ".".join(path), placeholder)


def _hide_value(value: object, field: str, placeholder: str) -> object:
    if value is None or isinstance(value, bool):  # such as `lock_passwd`
        return value
    if any(fnmatchcase(field, pattern) for pattern in _SECRET_FIELDS):
        return placeholder
    for pattern, secret in _PARTLY_SECRET_FIELDS.items():
        if isinstance(value, str) and fnmatchcase(field, pattern):
            return secret.sub(rf"\1{placeholder}", value)
    return value


def _is_private(file: Mapping[str, Any]) -> bool:
    """Tell whether the user denies others to read a file. imagegen chooses the mode of scripts."""
    if file["path"].startswith(f"{SCRIPTS}/"):
        return False
    mode = file.get("permissions")
    digits = f"{mode:o}" if isinstance(mode, int) else str(mode)
    return digits.endswith(("0", "1", "2", "3"))


def _has_encoded_key(file: Mapping[str, Any]) -> bool:
    """Tell whether a file has a private key that a search of user-data's text would miss."""
    content, encoding = str(file.get("content", "")), str(file.get("encoding"))
    with suppress(KeyError, ValueError):
        is_visible = _KEY in content
        return not is_visible and _KEY.encode() in decode_file_content(content, encoding)
    return False
