"""Find users that cloud-init cannot create, because a group already has their name.

useradd creates a group for each user, and fails if that group exists. cloud-init creates `groups`
first, then each of `users` after the groups that it lists, and the image's default user last.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from imagegen.specification.yaml_nodes import Path


class GroupConflict(NamedTuple):
    """A user whose name is that of a group. Paths are relative to the cloud-config."""

    name: str
    #: The entry of the user; empty for the image's default user.
    user: Path
    #: The setting that creates the group; empty for a group of the image.
    group: Path

    @property
    def what(self) -> str:
        """Describe the conflict."""
        user = "user" if self.user else "default user"
        origin = "cloud-init will already have created" if self.group else "the image already has"
        return (
            f"{origin} a group named {self.name}, so useradd will fail to create the {user}"
            f" {self.name}, and that user's SSH keys will not be installed"
        )

    @property
    def hint(self) -> str:
        """Return a way to resolve the conflict."""
        if self.user:
            return f"add `primary_group: {self.name}` to the user {self.name}"
        return f"remove the group {self.name} from this setting, or use a different group name"


def find_group_conflicts(
    config: Mapping[Any, Any], default_names: Collection[str], image_groups: Collection[str] = ()
) -> Iterator[GroupConflict]:
    """Yield the conflicts in a cloud-config, given the possible names of the default user."""
    groups: dict[str, Path] = dict.fromkeys(image_groups, ())
    groups |= dict.fromkeys(_list_names(config.get("groups")), ("groups",))
    created: set[str] = set()
    for path, user in list_users(config, default_names):
        name = str(user["name"])
        # cloud-init creates a user's primary group only together with other groups.
        creates_groups = path and user.get("groups") and user.get("create_groups", True)
        for key in ("groups", "primary_group") if creates_groups else ():
            for group in _list_names(user.get(key)):
                groups.setdefault(group, (*path, key))
        needs_group = not (user.get("primary_group") or user.get("no_user_group"))
        if needs_group and name in groups and name not in created:
            yield GroupConflict(name, path, groups[name])
        created.add(name)


def list_user_names(config: Mapping[Any, Any], default_names: Collection[str] = ()) -> list[str]:
    """Return the users that a cloud-config creates, given the names of the default user."""
    return [user["name"] for _, user in list_users(config, default_names)]


def list_users(
    config: Mapping[Any, Any], default_names: Collection[str]
) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yield the users in the order of their creation, with underscores in their keys."""
    entries = config.get("users", ["default"])
    has_default = bool(config.get("user"))
    for index, entry in enumerate(entries if isinstance(entries, list) else [entries]):
        settings = _normalize(entry)
        # cloud-init splits a text at its commas, but takes the name in a mapping as it is.
        names = [settings.get("name", "default")] if settings else _list_names(entry)
        for name in names:
            if name == "default":
                has_default = True
            elif isinstance(name, str):
                yield ("users", index), settings | {"name": name}
    if has_default:
        override = config.get("user")
        default = _normalize(_normalize(config.get("system_info")).get("default_user"))
        default |= {"name": override} if isinstance(override, str) else _normalize(override)
        for name in _list_names(default.get("name")) or default_names:
            yield (), default | {"name": name}


def list_groups(user: Mapping[str, Any]) -> list[str]:
    """Return the groups that cloud-init passes to useradd for a user."""
    return _list_names(user.get("groups")) + _list_names(user.get("primary_group"))


def list_group_members(
    config: Mapping[Any, Any], default_names: Collection[str]
) -> dict[str, set[str]]:
    """Return the groups that a cloud-config names, with the users that it adds to each."""
    groups = config.get("groups")
    members: dict[str, set[str]] = {name: set() for name in _list_names(groups)}
    for item in groups if isinstance(groups, list) else [groups]:
        for name, users in item.items() if isinstance(item, Mapping) else ():
            members.setdefault(name, set()).update(_list_names(users))
    for _, user in list_users(config, default_names):
        for name in list_groups(user):
            members.setdefault(name, set()).add(user["name"])
    return members


def _normalize(entry: object) -> dict[str, Any]:
    items = entry.items() if isinstance(entry, Mapping) else ()
    return {str(key).replace("-", "_"): value for key, value in items}


def _list_names(value: object) -> list[str]:
    """Return the names from a comma-separated string, a mapping's keys, or a list of either."""
    items = value if isinstance(value, list) else [value]
    texts = [text for item in items for text in (item if isinstance(item, Mapping) else [item])]
    names = (name.strip() for text in texts if isinstance(text, str) for name in text.split(","))
    return [name for name in names if name]
