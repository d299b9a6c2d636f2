"""The top-level keys of a cloud-config, with their types and the first version that has them.

A test compares this table with cloud-init's own schema. At boot, an unknown key or a value of
the wrong type has no effect, and cloud-init mentions it only in its log, if at all.
"""

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

from imagegen.inspection.seed.findings import PROBLEM_LIMIT, Findings, Mark
from imagegen.inspection.seed.limited_yaml import YamlDocument, get_items
from imagegen.inspection.seed.placeholders import check_placeholders
from imagegen.specification.network_config.document_faults import explain_unknown_key
from imagegen.specification.yaml_nodes import format_path

LIST, MAPPING, NUMBER, TEXT, TRUTH = "a list", "a mapping", "a number", "text", "true or false"
_PYTHON_TYPES = {LIST: list, MAPPING: dict, NUMBER: int, TEXT: str, TRUTH: bool}

#: The allowed types of each key.
KEYS: Mapping[str, tuple[str, ...]] = {
    key: types
    for types, names in {
        (MAPPING,): "ansible apk_repos apt autoinstall ca-certs ca_certs chef chpasswd "
        "device_aliases disk_setup drivers fan growpart grub-dpkg grub_dpkg keyboard landscape lxd "
        "mcollective ntp output phone_home power_state puppet random_seed reporting resolv_conf "
        "rh_subscription rpi rsyslog salt_minion snap spacewalk ssh ssh_keys ssh_publish_hostkeys "
        "swap system_info ubuntu_advantage ubuntu_pro updates vendor_data wireguard yum_repos "
        "zypper",
        (LIST,): "bootcmd cloud_config_modules cloud_final_modules cloud_init_modules fs_setup "
        "mount_default_fields mounts packages runcmd ssh_authorized_keys ssh_fp_console_blacklist "
        "ssh_genkeytypes ssh_import_id ssh_key_console_blacklist write_files",
        (TRUTH,): "allow_public_ssh_keys apt_reboot_if_required apt_update apt_upgrade "
        "create_hostname_file disable_ec2_metadata disable_root manage_resolv_conf "
        "manual_cache_clean migrate no_ssh_fingerprints package_reboot_if_required package_update "
        "package_upgrade prefer_fqdn_over_hostname preserve_hostname ssh_deletekeys "
        "ssh_quiet_keygen",
        (TEXT,): "authkey_hash byobu_by_default disable_root_opts final_message fqdn hostname "
        "locale_configfile password timezone version yum_repo_dir",
        (TRUTH, TEXT): "locale manage_etc_hosts resize_rootfs ssh_pwauth",
        (NUMBER,): "launch-index",
        (LIST, TEXT): "merge_how merge_type",
        (TRUTH, NUMBER, TEXT): "apt_pipelining",
        (TEXT, MAPPING): "user",
        (TEXT, LIST, MAPPING): "groups users",
    }.items()
    for key in names.split()
}
#: Keys added after cloud-init 22.4, with the version that added each.
SINCE = {"create_hostname_file": "23.4", "ubuntu_pro": "24.1", "rpi": "25.2"}
#: The allowed keys in the most common settings, or in each entry if the setting is a list.
NESTED: Mapping[str, list[str]] = {
    key: names.split()
    for key, names in {
        "write_files": "path content source owner permissions encoding append defer",
        "users": "name doas expiredate gecos groups homedir inactive lock_passwd no_create_home "
        "no_log_init no_user_group passwd hashed_passwd plain_text_passwd create_groups "
        "primary_group selinux_user shell snapuser ssh_authorized_keys ssh_import_id "
        "ssh_redirect_user system sudo uid",
        "packages": "apt snap",
        "chpasswd": "expire users list",
        "ntp": "pools servers peers allow ntp_client enabled config",
        "growpart": "mode devices ignore_growroot_disabled",
        "power_state": "delay mode message timeout condition",
        "swap": "filename size maxsize",
    }.items()
}
#: The types of list entries. An entry of another type can disable the whole list.
ENTRIES: Mapping[str, tuple[str, ...]] = {
    "packages": (TEXT, LIST, MAPPING),
    "users": (TEXT, LIST, MAPPING),
    "mounts": (LIST,),
}
#: Keys that belong in another document, each with a hint.
_MISPLACED_KEYS = {
    **dict.fromkeys(
        ("network", "ethernets", "bonds", "bridges", "vlans"), "move it to network-config"
    ),
    "instance-id": "move it to meta-data",
    "include": "in a spec, list the files instead: `extra_user_data: [base.yaml]`",
    "local-hostname": "move it to meta-data, or rename it to hostname",
    "datasource": "set it under /etc/cloud/cloud.cfg.d in the VM image",
    "datasource_list": "set it under /etc/cloud/cloud.cfg.d in the VM image",
}
#: Keys that are not in cloud-init's schema, but that it still converts to these keys of `apt`.
_OLD_APT_KEYS = {
    "add_apt_repo_match": "add_apt_repo_match",
    "apt_custom_sources_list": "sources_list",
    "apt_ftp_proxy": "ftp_proxy",
    "apt_http_proxy": "http_proxy",
    "apt_https_proxy": "https_proxy",
    "apt_mirror": "primary: [{arches: [default], uri: URL}]",
    "apt_mirror_search": "primary: [{arches: [default], search: [URL]}]",
    "apt_mirror_search_dns": "primary: [{arches: [default], search_dns: true}]",
    "apt_preserve_sources_list": "preserve_sources_list",
    "apt_proxy": "proxy",
    "apt_sources": "sources: {NAME: {source: LINE}}",
}


#: A message, a hint, and the path of a value in the document.
_Warning = tuple[str, str, tuple[str | int, ...]]


def check_keys(document: YamlDocument, findings: Findings) -> None:
    """Report keys without effect, values of the wrong type, and placeholders."""
    # A malicious document may have thousands of unknown keys, each slow to compare with all others.
    for message, hint, mark in islice(_find_problems(document, findings.cloud_init), PROBLEM_LIMIT):
        findings.add_warning(message, hint, mark)
    check_placeholders(document, findings)


def _find_problems(
    document: YamlDocument, cloud_init: tuple[int, int]
) -> Iterator[tuple[str, str, Mark]]:
    config = document.value
    for key, value in config.items():
        if hint := _MISPLACED_KEYS.get(key):
            message = f"{key}: cloud-init ignores this key in user-data"
            yield message, hint, document.find_mark(key)
            continue
        if key in _OLD_APT_KEYS:
            yield *_explain_old_apt_key(key, config), document.find_key_mark(key)
            continue
        if key not in KEYS:
            yield *explain_unknown_key(key, config, KEYS), document.find_key_mark(key)
            continue
        parts = {(key,): value} | {(key, at): item for at, item in enumerate(get_items(value))}
        for path, part in parts.items():
            for what, hint, place in _check_value(path, part, cloud_init):
                yield what, hint, document.find_mark(*place)
            for nested_key in part if key in NESTED and isinstance(part, dict) else ():
                # In users, cloud-init accepts hyphens as well as underscores.
                word = str(nested_key).replace("-", "_" if key == "users" else "-")
                if word not in NESTED[key]:
                    message, hint = explain_unknown_key(nested_key, part, NESTED[key])
                    mark = document.find_key_mark(*path, nested_key)
                    yield f"in {key}: {message}", hint, mark
    for what, hint in _check_default_user(config):
        yield what, hint, document.find_mark("ssh_authorized_keys")


def _explain_old_apt_key(key: str, config: Mapping[Any, Any]) -> tuple[str, str]:
    hint = f"use `{_OLD_APT_KEYS[key]}` below `apt` instead"
    if config.get("apt") is None:
        return f"{key} is deprecated, although cloud-init still converts it", hint
    message = (
        f"{key} is deprecated. Because user-data also has `apt`, cloud-init ignores this key, or"
        " fails if the two disagree"
    )
    return message, hint


def _check_value(
    path: tuple[Any, ...], value: Any, cloud_init: tuple[int, int]
) -> Iterator[_Warning]:
    key, is_entry = path[0], len(path) > 1
    since = SINCE.get(key, "22.4")
    types = ENTRIES.get(key) if is_entry else KEYS[key]
    if types and _describe_type(value) not in types and (is_entry or value is not None):
        yield _explain_type(value, types, path)
    elif not is_entry and cloud_init < tuple(map(int, since.split("."))):
        hint = "remove the key if the VM image has an older cloud-init (Debian 12 has 22.4)"
        yield f"{key} requires cloud-init {since} or newer", hint, path
    elif is_entry and key == "packages" and isinstance(value, dict) and cloud_init == (22, 4):
        message = "is a mapping, so cloud-init 22.4 would install none of the listed packages"
        hint = "use plain package names if the image has cloud-init 22.4, as Debian 12 does"
        yield f"{format_path(path)} {message}", hint, path
    elif is_entry and key in ("runcmd", "bootcmd") and not isinstance(value, str | list | None):
        message = f"not a string or a list, so cloud-init skips every command in {key}"
        hint = "quote the command: YAML reads text with an unquoted colon as a mapping"
        yield f"{format_path(path)}: {message}", hint, path
    rules = value.get("sudo") if key == "users" and isinstance(value, dict) else None
    if rules and _describe_type(rules) not in (TEXT, LIST):
        yield _explain_type(rules, (TEXT, LIST), (*path, "sudo"))


def _describe_type(value: Any) -> str:
    matching = (kind for kind, python_type in _PYTHON_TYPES.items() if type(value) is python_type)
    return next(matching, "empty" if value is None else "of another type")


def _explain_type(value: Any, types: tuple[str, ...], path: tuple[Any, ...]) -> _Warning:
    message = (
        f"{format_path(path)} is {_describe_type(value)}, but cloud-init expects "
        f"{' or '.join(types)} and may ignore {path[0]} entirely"
    )
    return message, f"change it to {types[0]}", path


def _check_default_user(config: Mapping[Any, Any]) -> Iterator[tuple[str, str]]:
    """Report SSH keys for the image's default user if `users` does not create that user."""
    users = config.get("users")
    if not isinstance(users, list) or config.get("user") or config.get("disable_root") is False:
        return
    # An entry without a name is for the default user, and a text may list several names.
    user_names = (user.get("name", "default") if isinstance(user, dict) else user for user in users)
    if config.get("ssh_authorized_keys") and not any(
        "default" in re.findall(r"[\w.-]+", str(names)) for names in user_names
    ):
        yield (
            "ssh_authorized_keys has no effect: it applies to the image's default user, which is"
            " not listed under `users`",
            "add `default` to `users`, or move the keys to one of the listed users",
        )
