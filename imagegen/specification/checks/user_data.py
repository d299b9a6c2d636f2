"""Check the operator's own cloud-config."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.base.problems import Severity
from imagegen.specification.cloud_config import commands as shell
from imagegen.specification.cloud_config.accounts import find_group_conflicts
from imagegen.specification.cloud_config.disks import check_erased_disks
from imagegen.specification.cloud_config.file_modes import suggest_mode
from imagegen.specification.cloud_config.placeholders import (
    JINJA_HINT,
    NAMES,
    PLACEHOLDER,
    PLACEHOLDER_HINT,
    fill_placeholders,
)
from imagegen.specification.distributions import (
    GROUPS,
    SYSTEM_USERS,
    UBUNTU_GROUPS,
    get_family,
    list_default_users,
)
from imagegen.specification.first_boot import FirstBoot
from imagegen.specification.model import APPENDED, Apt, DataDisk, EtcdSpec, MemberSpec, Ntp, User
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_seed_error,
    create_warning,
)
from imagegen.specification.yaml_nodes import Path, format_path, is_in_named_file

#: Keys of cloud-config that only imagegen may set, with a hint.
NOT_EXTRA: Mapping[str, str] = {
    **dict.fromkeys(
        ("hostname", "preserve_hostname"),
        "remove it: imagegen uses the member's name as the host name",
    ),
    "fqdn": "remove it, and set `domain` in the spec: a member's full name is then NAME.DOMAIN",
    "manage_etc_hosts": "remove it, and list host names under `hosts`",
    "network": "use the spec's top-level `network` setting: user-data cannot configure the network",
}
#: The member's names replace the values of these keys.
_NAME_KEYS = ("hostname", "fqdn")
#: Values of other keys that agree with imagegen's own, and are accepted.
_AGREEING: Mapping[str, object] = {
    "preserve_hostname": False,
    "manage_etc_hosts": False,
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
_UNQUOTED = "quote it: YAML reads text with an unquoted colon as a mapping"


def check_extra_keys(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that extra_user_data can be merged with imagegen's cloud-config."""
    # Without the first-boot program, cloud-init also installs imagegen's packages from this list.
    is_plain = spec.get(str, "first_boot") == FirstBoot.PLAIN
    appended = {*APPENDED, "packages"} if is_plain else APPENDED
    for path, value in spec.iterate(object, "extra_user_data", str):
        key = str(path[-1])
        if key in appended and not isinstance(value, list):
            yield SettingProblem(path, "must be a list", "write a list; imagegen appends it")
        elif key in ("merge_how", "merge_type") and "dict" not in str(value):
            message = (
                "does not include a `dict` merge rule, so cloud-init would ignore all user-data"
            )
            hint = "remove this setting: imagegen has already merged your user-data with its own"
            yield SettingProblem(path, message, hint)
        elif "PRIVATE KEY-----" in str(value):
            yield create_warning(
                path,
                "contains a private key",
                "copy the key to the members some other way: anyone with access to the user-data "
                "can read the key",
            )


def check_host_name_keys(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that extra_user_data leaves the machine's names and its network to the spec."""
    yield from _check_replaced_names(spec)
    for path, value in spec.iterate(object, "extra_user_data", str):
        key = str(path[-1])
        if key not in NOT_EXTRA or key in _NAME_KEYS or value == _AGREEING.get(key):
            continue
        hint = NOT_EXTRA[key]
        if is_in_named_file(spec.places[path].start_mark):
            hint += f". To keep the file as it is, list `{{{key}: null}}` after it"
        if key == "manage_etc_hosts":
            message = "is ignored, because imagegen writes /etc/hosts with the member's names"
            yield create_warning(path, message, hint)
        else:
            yield SettingProblem(path, "is set by imagegen", hint)


def _check_replaced_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn once if `hostname` or `fqdn` would give a member another name than the spec does."""
    extra, domain = spec.get(dict, "extra_user_data") or {}, spec.get(str, "domain")
    given = {key: extra[key] for key in _NAME_KEYS if extra.get(key) is not None}
    differing: dict[str, None] = {}
    for _, member in spec.iterate(MemberSpec, "members", int):
        own = {"hostname": member.name, "fqdn": member.get_full_name(domain)}
        values = member.get_placeholder_values(spec.get(str, "cluster") or "", domain)
        filled = fill_placeholders(given, values)
        differing |= {key: None for key in given if filled[key] != own[key]}
    if differing:
        nulls = ", ".join(f"{key}: null" for key in differing)
        yield create_warning(
            ("extra_user_data", next(iter(differing))),
            f"each member's own name replaces {' and '.join(differing)}",
            f"for full names, set `domain` in the spec. To end this warning, list `{{{nulls}}}` as"
            " the last part of extra_user_data",
        )


def check_shared_sections(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that `apt` and `ntp` do not contradict the spec's settings, which they are added to."""
    apt, ntp = spec.get(Apt, "install", "apt"), spec.get(Ntp, "ntp")
    for path, value in spec.iterate(object, "extra_user_data", str):
        if {"apt": apt, "ntp": ntp}.get(str(path[1])) and not isinstance(value, dict):
            yield SettingProblem(path, "must be a mapping", "write its settings, or remove it")
    for path, value in spec.iterate(object, "extra_user_data", "apt", str):
        if apt and _contradicts_apt(apt, str(path[2]), value):
            yield SettingProblem(path, "is already set by install.apt", "remove one of them")
    for path, value in spec.iterate(object, "extra_user_data", "ntp", str):
        is_off = path[2] == "enabled" and not value
        is_single = path[2] in ("servers", "pools") and not isinstance(value, list)
        if ntp and (is_off or is_single):
            yield SettingProblem(path, "is already set by ntp", "remove one of them")


def _contradicts_apt(apt: Apt, key: str, value: object) -> bool:
    match key:
        case "proxy" | "http_proxy":
            return apt.proxy not in (None, value)
        case "primary":
            return bool(apt.mirror)
        case "security":
            return bool(apt.security_mirror)
        case "preserve_sources_list":
            return bool(value and (apt.mirror or apt.security_mirror))
    return False


def check_module_lists(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that a custom module list contains all modules that are needed."""
    for key, setting, needed in _MODULES:
        path = ("extra_user_data", key)
        if not spec.has_value(*path) or (setting and not spec.get(object, *setting)):
            continue
        # An entry is a name, or a list that begins with a name. cloud-init accepts - and _ in
        # names.
        modules = re.findall(r"\w+", str(spec.get(list, *path)).replace("-", "_"))
        if missing := ", ".join(module for module in needed if module not in modules):
            caller = f"the `{format_path(setting)}` setting" if setting else "imagegen"
            message = (
                f"replaces cloud-init's default module list but omits {missing}, which {caller}"
                " needs"
            )
            severity = Severity.WARNING if setting else Severity.ERROR
            yield SettingProblem(path, message, f"add {missing}, or remove this list", severity)


def check_module_frequencies(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that cloud-init does not write the seed's files at each boot."""
    for key in ("cloud_init_modules", "cloud_config_modules", "cloud_final_modules"):
        for path, entry in spec.iterate(object, "extra_user_data", key, int):
            if re.search(r"write.files", str(entry)) and "always" in str(entry):
                message = "would bring back the seed's keys and settings at each boot"
                yield create_warning(path, message, "remove `always`, and use `bootcmd` instead")


def check_extra_commands(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that cloud-init can write all commands to one script, together with imagegen's."""
    for key in ("bootcmd", "runcmd"):
        for path, command in spec.iterate(object, "extra_user_data", key, int):
            if not isinstance(command, str | list | None):
                message = (
                    "must be a string or a list of arguments; otherwise cloud-init will not run"
                    f" {key} at all"
                )
                yield SettingProblem(path, message, _UNQUOTED)
        for path, word in spec.iterate(object, "extra_user_data", key, int, int):
            if isinstance(word, dict | list):
                yield SettingProblem(path, "must be a single command argument", _UNQUOTED)


def check_placeholders(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check the names and the places of imagegen's placeholders."""
    for path, node in spec.places.items():
        if not isinstance(node.value, str):
            continue
        is_site_config = path[:1] == ("extra_user_data",)
        for match in (match for match in PLACEHOLDER.finditer(node.value) if not match["escape"]):
            if not is_site_config and path[:2] != ("etcd", "settings"):
                hint = "write the value: placeholders work in extra_user_data and etcd.settings"
                yield create_warning(path, f"{match[0]} is not filled in", hint)
            elif match["name"] not in NAMES:
                report = create_seed_error if is_site_config else create_warning
                yield report(path, f"{match[0]} is unknown", PLACEHOLDER_HINT)


def check_pasted_headers(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report a header of cloud-init that was pasted into the spec, where it is only a comment."""
    path, text = ("extra_user_data",), spec.text
    comments = r"(?m)^(extra_user_data:| *-)\s+(#.*\n\s*)*?"
    if path not in spec.places:
        return
    has_tags = re.search(r"\{[{%]", str(spec.get(dict, *path)))
    if has_tags and re.search(rf"{comments}## *template: *jinja", text):
        message = "is a Jinja template, but members would get its {{ ... }} as text"
        yield create_seed_error(path, message, JINJA_HINT)
    if re.search(rf"{comments}#include(-once)?\s+https?:", text):
        hint = "download the file, and write `extra_user_data: base.yaml`"
        yield create_seed_error(path, "has an #include, which members would not get", hint)


def check_shell_syntax(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about commands that the shell cannot parse."""
    for key in ("bootcmd", "runcmd"):
        path = ("extra_user_data", key)
        if not (commands := spec.get(list, *path)):
            continue
        if fault := shell.find_command_fault(commands):
            yield create_warning((*path, fault.entry), fault.what, fault.hint)
        for index, command in enumerate(commands):
            match command:
                case ["sh" | "/bin/sh", "-c" | "-ec", str(script), *_]:
                    if message := shell.find_script_fault(script):
                        hint = (
                            "check the script's quotes, brackets and keywords, or run it with bash"
                        )
                        yield create_warning((*path, index, 2), message, hint)


def check_formatted_disks(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that cloud-init does not format etcd's disk a second time."""
    extra, etcd = spec.get(dict, "extra_user_data") or {}, spec.get(EtcdSpec, "etcd")
    if extra.keys() & {"fs_setup", "disk_setup"}:
        etcd, disk = etcd or EtcdSpec(), spec.get(DataDisk, "data_disk")
        directories = list(filter(None, (etcd.get_data_directory(disk), etcd.wal_directory)))
        yield from check_erased_disks(extra, disk, directories)


def check_extra_files(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that cloud-init can write all files, because it stops at the first error."""
    for path, file in spec.iterate(object, "extra_user_data", "write_files", int):
        if not isinstance(file, dict) or not isinstance(file.get("path"), str):
            hint = 'write, for example, {path: /etc/motd, content: "..."}'
            yield SettingProblem(path, "must be a mapping with a file name in `path`", hint)
            continue
        for key in ("content", "encoding", "owner"):
            value = file.get(key)
            # cloud-init treats 0 as an owner or encoding that is not set.
            if not isinstance(value, str | None) and (value or key == "content"):
                message = "must be a string; cloud-init would skip this file and all files after it"
                yield SettingProblem(
                    (*path, key), message, "quote it, or use a YAML block scalar (|)"
                )
        names = str(file.get("owner")).split(":")
        if "etcd" in names and spec.get(str, "install", "mode") != "preinstalled":
            message = (
                "this file is written before the etcd user exists; cloud-init would fail and skip"
                " this file and all files after it"
            )
            hint = (
                "remove `owner`: first boot makes etcd the owner of any file that `etcd.settings`"
                " refers to"
            )
            yield SettingProblem((*path, "owner"), message, hint)
        mode = file.get("permissions")
        node = spec.places.get((*path, "permissions"))
        # YAML reads 0600 as octal, as intended, but 600 as decimal.
        if not isinstance(mode, str | None) and not str(node and node.value).startswith("0"):
            hint = suggest_mode(spec.get_text(*path, "permissions"))
            yield create_warning((*path, "permissions"), "is not an octal mode", hint)


def check_logins(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about users who cannot log in.

    Their passwords are locked, and they do not get the SSH keys of the default user.
    """
    family = get_family(spec.get(str, "distribution"))
    for path, user in spec.iterate(User, "users", int):
        if not user.ssh_authorized_keys:
            message = f"{user.name} does not have an SSH key, and so cannot log in"
            yield create_warning(path, message, "add ssh_authorized_keys to this user")
        if user.name in SYSTEM_USERS.union(family.more_system_users):
            yield create_warning(
                path,
                f"{user.name} is an existing system user, so it would not be able to log in",
                "use another name",
            )


def check_extra_users(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that extra users have a name, are listed once, and do not stop cloud-init."""
    user_names = {name for _, name in spec.iterate(str, "users", int, "name")}
    for path, user in spec.iterate(object, "extra_user_data", "users", int):
        name = user.get("name", "default") if isinstance(user, dict) else user
        names: list[Any] = user if isinstance(user, list) else [name]
        if not all(isinstance(name, str) for name in names):
            message = (
                "must be a user name or a mapping with `name`; otherwise cloud-init will not"
                " install any SSH keys"
            )
            yield SettingProblem(path, message, "write, for example, {name: ops, groups: [adm]}")
        elif duplicates := user_names.intersection(names):
            message = f"{min(duplicates)} is already listed in `users`"
            yield SettingProblem(path, message, "remove one of them")
        rules = user.get("sudo") if isinstance(user, dict) else None
        if rules and not isinstance(rules, str | list):
            message = (
                "must be a string or a list; otherwise cloud-init would not install any SSH keys"
                " or create the remaining users"
            )
            yield SettingProblem((*path, "sudo"), message, 'for example "ALL=(ALL) NOPASSWD:ALL"')


def check_group_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that no group has the name of a user that cloud-init creates later."""
    users = spec.get(tuple, "users") or ()
    extra = spec.get(dict, "extra_user_data") or {}
    distribution = spec.get(str, "distribution")
    default_names = list_default_users(distribution)
    names_default = any(group in default_names for user in users for group in user.groups)
    if not (names_default or extra.keys() & {"user", "users", "groups", "system_info"}):
        return
    # The users of the spec come first, and do not get a group if one with their name is known.
    known = GROUPS.union(*(user.groups for user in users))
    entries: list[Any] = [
        {"name": user.name, "groups": list(user.groups), "no_user_group": user.name in known}
        for user in users
    ]
    entries += spec.get(list, "extra_user_data", "users") or ()
    needs_default = extra.keys() & {"ssh_authorized_keys", "ssh_import_id", "password"}
    if users or needs_default or "users" not in extra or spec.get(tuple, "ssh_authorized_keys"):
        entries.append("default")
    image_groups = GROUPS - SYSTEM_USERS - {"root"}
    image_groups -= set() if default_names == ("ubuntu",) else UBUNTU_GROUPS

    def locate(path: Path) -> Path:
        if path[0] != "users":
            return ("extra_user_data", *path)
        index = int(path[1]) - len(users)
        return path if index < 0 else ("extra_user_data", "users", index, *path[2:])

    for conflict in find_group_conflicts(extra | {"users": entries}, default_names, image_groups):
        path, hint = locate(conflict.group or conflict.user or ("user",)), conflict.hint
        if conflict.user and locate(conflict.user)[0] == "users":
            hint = (
                f"remove the group {conflict.name} from this setting: it is created automatically"
                f" with the user {conflict.name}"
            )
        elif not (conflict.user or conflict.group):
            hint = f"add `primary_group: {conflict.name}` to the default user"
        # An image that the operator made may already have the default user.
        is_sure = conflict.user or spec.get(str, "install", "mode") != "preinstalled"
        yield (create_seed_error if is_sure else create_warning)(path, conflict.what, hint)
