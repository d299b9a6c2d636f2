"""Check the operator's own cloud-config."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.base.problems import Severity
from imagegen.specification.distributions import SYSTEM_USERS
from imagegen.specification.draft import Draft, SettingProblem, create_warning
from imagegen.specification.first_boot import FirstBoot
from imagegen.specification.model import APPENDED, Apt, Ntp, User
from imagegen.specification.yaml_nodes import Path, format_path

#: Keys of cloud-config that only imagegen may set, with a hint.
NOT_EXTRA: Mapping[str, str] = {
    **dict.fromkeys(
        ("hostname", "fqdn", "preserve_hostname"), "remove it: the host name is the member's name"
    ),
    "manage_etc_hosts": "remove it, and list host names under `hosts`",
    "network": "use the setting `network`: user-data cannot configure the network",
}
#: A module list of cloud-init, the setting that uses it (empty if imagegen always does), and the
#: modules that must be in it.
_MODULES: tuple[tuple[str, Path, tuple[str, ...]], ...] = (
    ("cloud_init_modules", (), ("bootcmd", "write_files", "set_hostname")),
    ("cloud_config_modules", (), ("runcmd",)),
    ("cloud_final_modules", (), ("scripts_user",)),
    ("cloud_init_modules", ("users",), ("users_groups",)),
    ("cloud_init_modules", ("ssh_authorized_keys",), ("users_groups", "ssh")),
    ("cloud_config_modules", ("install", "apt"), ("apt_configure",)),
    ("cloud_config_modules", ("ntp",), ("ntp",)),
)
_UNQUOTED = "quote it: an unquoted colon makes it a mapping"


def check_extra_keys(draft: Draft) -> Iterator[SettingProblem]:
    """Check that extra_user_data does not conflict with imagegen or with another setting."""
    defined_by = {
        "apt": draft.get(Apt, "install", "apt") and "install.apt",
        "ntp": draft.get(Ntp, "ntp") and "ntp",
    }
    # Without the first-boot program, cloud-init also installs imagegen's packages from this list.
    is_plain = draft.get(str, "first_boot") == FirstBoot.PLAIN
    appended = {*APPENDED, "packages"} if is_plain else APPENDED
    for path, value in draft.iterate(object, "extra_user_data", str):
        key = str(path[-1])
        if key in NOT_EXTRA:
            yield SettingProblem(path, "is set by imagegen", NOT_EXTRA[key])
        elif setting := defined_by.get(key):
            yield SettingProblem(path, f"is already set by {setting}", "remove one of them")
        elif key in appended and not isinstance(value, list):
            yield SettingProblem(path, "must be a list", "write a list; imagegen appends it")
        elif key in ("merge_how", "merge_type") and "dict" not in str(value):
            message = "does not have a rule for mappings, so cloud-init would ignore all user-data"
            hint = "remove it: cloud-init has nothing to merge it with"
            yield SettingProblem(path, message, hint)
        elif "PRIVATE KEY-----" in str(value):
            yield create_warning(
                path,
                "contains a private key",
                "copy the key to the members in another way: anyone who can read the user-data "
                "could read it",
            )


def check_module_lists(draft: Draft) -> Iterator[SettingProblem]:
    """Check that a custom module list contains all modules that are needed."""
    for key, setting, needed in _MODULES:
        path = ("extra_user_data", key)
        if not draft.has_value(*path) or (setting and not draft.get(object, *setting)):
            continue
        # An entry is a name, or a list that begins with a name. cloud-init accepts - and _ in
        # names.
        modules = re.findall(r"\w+", str(draft.get(list, *path)).replace("-", "_"))
        if missing := ", ".join(module for module in needed if module not in modules):
            caller = f"the setting {format_path(setting)}" if setting else "imagegen"
            message = f"replaces cloud-init's own list but lacks {missing}, which {caller} needs"
            severity = Severity.WARNING if setting else Severity.ERROR
            yield SettingProblem(path, message, f"add {missing}, or remove this list", severity)


def check_extra_commands(draft: Draft) -> Iterator[SettingProblem]:
    """Check that cloud-init can write all commands to its script, which also has imagegen's."""
    for key in ("bootcmd", "runcmd"):
        for path, command in draft.iterate(object, "extra_user_data", key, int):
            if not isinstance(command, str | list | None):
                message = f"must be text or a list of words; cloud-init would not run {key} at all"
                yield SettingProblem(path, message, _UNQUOTED)
        for path, word in draft.iterate(object, "extra_user_data", key, int, int):
            if isinstance(word, dict | list):
                yield SettingProblem(path, "must be one word of a command", _UNQUOTED)


def check_extra_files(draft: Draft) -> Iterator[SettingProblem]:
    """Check that cloud-init can write all files, because it stops at the first error."""
    for path, file in draft.iterate(object, "extra_user_data", "write_files", int):
        if not isinstance(file, dict) or not isinstance(file.get("path"), str):
            hint = 'write, for example, {path: /etc/motd, content: "..."}'
            yield SettingProblem(path, "must be a mapping in which `path` is text", hint)
            continue
        for key in ("content", "encoding", "owner"):
            value = file.get(key)
            # cloud-init treats 0 as an owner or encoding that is not set.
            if not isinstance(value, str | None) and (value or key == "content"):
                message = "must be text; cloud-init would write neither this file nor any later one"
                yield SettingProblem((*path, key), message, "quote it, or write a block with |")
        names = str(file.get("owner")).split(":")
        if "etcd" in names and draft.get(str, "install", "mode") != "preinstalled":
            message = (
                "user etcd does not exist yet at this point; cloud-init would fail here and "
                "write neither this file nor any later one"
            )
            hint = "remove it: first boot makes etcd the owner of files named in `etcd.settings`"
            yield SettingProblem((*path, "owner"), message, hint)
        mode = file.get("permissions")
        node = draft.places.get((*path, "permissions"))
        # YAML reads 0600 as octal, as intended, but 600 as decimal.
        if not isinstance(mode, str | None) and not str(node and node.value).startswith("0"):
            message, hint = "is not an octal mode", 'write it in quotes, such as "0600"'
            yield create_warning((*path, "permissions"), message, hint)


def check_logins(draft: Draft) -> Iterator[SettingProblem]:
    """Warn about users who cannot log in.

    Their passwords are locked, and they do not get the SSH keys of the default user.
    """
    for path, user in draft.iterate(User, "users", int):
        if not user.ssh_authorized_keys:
            message = f"{user.name} cannot log in without an SSH key"
            yield create_warning(path, message, "add ssh_authorized_keys to this user")
        if user.name in SYSTEM_USERS:
            yield create_warning(
                path,
                f"{user.name} is a system user that cannot log in; cloud-init does not change it",
                "use another name",
            )


def check_extra_users(draft: Draft) -> Iterator[SettingProblem]:
    """Check that extra users have a name, are listed once, and do not stop cloud-init."""
    user_names = {name for _, name in draft.iterate(str, "users", int, "name")}
    for path, user in draft.iterate(object, "extra_user_data", "users", int):
        name = user.get("name", "default") if isinstance(user, dict) else user
        names: list[Any] = user if isinstance(user, list) else [name]
        if not all(isinstance(name, str) for name in names):
            message = "must be or contain a name; cloud-init would not install any SSH key"
            yield SettingProblem(path, message, "write, for example, {name: ops, groups: [adm]}")
        elif duplicates := user_names.intersection(names):
            message = f"{min(duplicates)} is already listed in `users`"
            yield SettingProblem(path, message, "remove one of them")
        rules = user.get("sudo") if isinstance(user, dict) else None
        if rules and not isinstance(rules, str | list):
            message = (
                "must be text or a list; cloud-init would not install any SSH key or create "
                "later users"
            )
            yield SettingProblem((*path, "sudo"), message, 'for example "ALL=(ALL) NOPASSWD:ALL"')
