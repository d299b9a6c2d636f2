"""Hide what is known to be secret in the site's cloud-config. Nothing is guessed from its words."""

from __future__ import annotations

import re
from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any

from imagegen.specification.cloud_config.parts import SCRIPTS

PLACEHOLDER = "PLACEHOLDER"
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
    """Return the paths of the files whose content :func:`hide_secrets` hides."""
    return [file["path"] for file in config.get("write_files") or () if _is_private(file)]


def hide_secrets(value: Any, path: tuple[str, ...] = ()) -> Any:
    """Return a cloud-config, or its value at ``path``, with placeholders for the secrets."""
    if isinstance(value, list | tuple):
        return [hide_secrets(item, path) for item in value]
    if not isinstance(value, Mapping):
        return _hide_value(value, ".".join(path))
    if path == ("write_files",) and _is_private(value):
        return {**value, "content": PLACEHOLDER}
    return {key: hide_secrets(item, (*path, str(key))) for key, item in value.items()}


def _hide_value(value: object, field: str) -> object:
    if value is None or isinstance(value, bool):  # such as `lock_passwd`
        return value
    if any(fnmatchcase(field, pattern) for pattern in _SECRET_FIELDS):
        return PLACEHOLDER
    for pattern, secret in _PARTLY_SECRET_FIELDS.items():
        if isinstance(value, str) and fnmatchcase(field, pattern):
            return secret.sub(rf"\1{PLACEHOLDER}", value)
    return value


def _is_private(file: Mapping[str, Any]) -> bool:
    """Tell whether the user denies others to read a file. imagegen chooses the mode of scripts."""
    if "content" not in file or file["path"].startswith(f"{SCRIPTS}/"):
        return False
    mode = file.get("permissions")
    digits = f"{mode:o}" if isinstance(mode, int) else str(mode)
    return digits.endswith(("0", "1", "2", "3"))
