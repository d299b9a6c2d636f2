"""Give the image's default user the values of its entry in `users`, and its restricted SSH keys.

If `users` has both `default` and that user's name, cloud-init 25.1 and earlier prefer the image's
values, such as sudo without a password. All versions prefer the values in the key `user`.
"""

from collections.abc import Collection, Mapping
from typing import Any

from imagegen.documents.contents import MachineSources
from imagegen.documents.site_config import merge_extra_user_data
from imagegen.documents.ssh_keys import (
    list_config_keys,
    list_restricted_lines,
    shares_keys_with_root,
)
from imagegen.on_member.common.authorized_keys import DEFAULT_USER
from imagegen.specification.cloud_config.accounts import list_users
from imagegen.specification.distributions import list_default_users

#: cloud-init takes these from the entry in any case: it joins the groups, and no image has logins.
_NEVER_LOST = frozenset(
    {"groups", "hashed_passwd", "passwd", "plain_text_passwd", "ssh_authorized_keys"}
)


def compose_default_user(sources: MachineSources, config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the key `user` for a cloud-config that lists the default user by name, if it does."""
    listed = {user["name"]: user for path, user in list_users(config, ()) if path}
    name = _find_listed_name(sources, config)
    values = {key: value for key, value in listed.get(name, {}).items() if key not in _NEVER_LOST}
    if values.keys() <= {"name"}:
        return {}
    own = config.get("user")
    return {"user": values | own if isinstance(own, dict) else values}


def add_restricted_keys(
    sources: MachineSources, config: dict[str, Any], extra: dict[str, Any]
) -> None:
    """Add the spec's keys with options to imagegen's part of a cloud-config, and to the site's.

    cloud-init does not join the default user's lists of keys. Its version decides whether the list
    in `user` wins or that in `users`, so both get all keys.
    """
    spec = sources.cluster.spec
    if not (restricted := list_restricted_lines(spec)):
        return
    merged = merge_extra_user_data(config, extra)
    merged.pop("ssh_authorized_keys", None)
    present, name = list_config_keys(merged), _find_listed_name(sources, merged)

    def list_lines(*accounts: str) -> list[str]:
        own = (key.line for account in accounts for key in present.get(account, ()))
        return list(dict.fromkeys((*own, *restricted)))

    user = extra.get("user") or {}
    lines = list_lines(DEFAULT_USER, name)
    extra["user"] = _set_keys({"name": user} if isinstance(user, str) else user, lines)
    by_name = {name: lines} if name else {}
    if shares_keys_with_root(spec) and name != "root":
        by_name["root"] = list_lines("root")
        if "root" not in present:
            first = config.get("users", [] if "users" in extra else [DEFAULT_USER])
            config["users"] = [*first, {"name": "root"}]
    for part in (config, extra):
        for index, entry in enumerate(part.get("users", ())):
            settings = entry if isinstance(entry, Mapping) else {"name": str(entry)}
            if settings.get("name") in by_name:
                part["users"][index] = _set_keys(settings, by_name[settings["name"]])


def _set_keys(user: Mapping[str, Any], lines: list[str]) -> dict[str, Any]:
    """Return a user with these keys. cloud-init also accepts the setting with hyphens."""
    others = {key: value for key, value in user.items() if key != "ssh-authorized-keys"}
    return others | {"ssh_authorized_keys": list(lines)}


def _find_listed_name(sources: MachineSources, config: Mapping[str, Any]) -> str:
    """Return the default user's name if `users` has an entry with it; otherwise an empty text."""
    listed = {user["name"] for path, user in list_users(config, ()) if path}
    users = list_users(config, _guess_default_names(sources, listed))
    return next((user["name"] for path, user in users if not path and user["name"] in listed), "")


def _guess_default_names(sources: MachineSources, listed: Collection[str]) -> tuple[str, ...]:
    """Return the names that the image's default user may have. `user` would rename another one."""
    spec = sources.cluster.spec
    if sources.default_user:
        return (sources.default_user,)
    if spec.ssh.user not in (None, "root", *listed):  # only the image can have created this user
        return ()
    return list_default_users(spec.distribution)
