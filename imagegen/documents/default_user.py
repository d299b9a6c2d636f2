"""Give the image's default user the values of its entry in `users`.

If `users` has both `default` and that user's name, cloud-init 25.1 and earlier prefer the image's
values, such as sudo without a password. All versions prefer the values in the key `user`.
"""

from collections.abc import Collection, Mapping
from typing import Any

from imagegen.documents.contents import MachineSources
from imagegen.specification.cloud_config.accounts import list_users
from imagegen.specification.distributions import list_default_users

#: cloud-init takes these from the entry in any case: it joins the groups, and no image has logins.
_NEVER_LOST = frozenset(
    {"groups", "hashed_passwd", "passwd", "plain_text_passwd", "ssh_authorized_keys"}
)


def compose_default_user(sources: MachineSources, config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the key `user` for a cloud-config that lists the default user by name, if it does."""
    listed = {user["name"]: user for path, user in list_users(config, ()) if path}
    users = list_users(config, _guess_default_names(sources, listed))
    name = next((user["name"] for path, user in users if not path and user["name"] in listed), None)
    values = {key: value for key, value in listed.get(name, {}).items() if key not in _NEVER_LOST}
    if values.keys() <= {"name"}:
        return {}
    own = config.get("user")
    return {"user": values | own if isinstance(own, dict) else values}


def _guess_default_names(sources: MachineSources, listed: Collection[str]) -> tuple[str, ...]:
    """Return the names that the image's default user may have. `user` would rename another one."""
    spec = sources.cluster.spec
    if sources.default_user:
        return (sources.default_user,)
    if spec.ssh.user not in (None, "root", *listed):  # only the image can have created this user
        return ()
    return list_default_users(spec.distribution)
