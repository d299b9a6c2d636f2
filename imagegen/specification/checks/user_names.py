"""Check that useradd accepts the names of the users in extra_user_data."""

import re
from collections.abc import Iterator

from imagegen.specification.cloud_config.accounts import list_groups, list_users
from imagegen.specification.cloud_config.placeholders import PLACEHOLDER
from imagegen.specification.distributions import RELEASES, USUAL_USER_NAMES
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_seed_error,
    create_warning,
)

_CONSEQUENCE = (
    "cloud-init would then create no further user, and skip the default user's SSH keys, so"
    " possibly nobody could log in"
)
_HINT = (
    "use letters, digits, `_`, `.` and `-`, and begin with a letter. If the file is a template,"
    " render it first: see `imagegen docs sites templates`"
)


def check_user_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Refuse seeds with a name that the distribution rejects. Warn if its rule is unknown."""
    config = spec.get(dict, "extra_user_data") or {}
    distribution = spec.get(str, "distribution") or ""
    rule = RELEASES[distribution].user_names if distribution in RELEASES else None

    def is_accepted(name: str) -> bool:
        return bool(re.fullmatch(rule or USUAL_USER_NAMES, PLACEHOLDER.sub("a", name)))

    for place, user in list_users(config, default_names=()):
        name = user["name"]
        path = ("extra_user_data", *(place or ["user" if "user" in config else "system_info"]))
        if rule and not is_accepted(name):
            message = f"useradd of {distribution} rejects the name {name!r}. {_CONSEQUENCE}"
            yield create_seed_error(path, message, _HINT)
        elif not is_accepted(name):
            message = f"useradd may reject the name {name!r}. {_CONSEQUENCE}"
            yield create_warning(path, message, _HINT)
        for group in list_groups(user):
            if not (is_accepted(group) or group.isdigit()):
                message = f"useradd may fail unless the image has the group {group!r}"
                yield create_warning(path, f"{message}. {_CONSEQUENCE}", _HINT)
