"""Warn of a site's cloud-config that evidently keeps a cluster from working.

The rules look for words, and do not interpret shell code. So they only warn.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from imagegen.base.problems import Problem, create_uncertain_warning, create_warning
from imagegen.documents.cloud_config import needs_default_user
from imagegen.documents.path_conflicts import GuestPathStage, list_written_paths
from imagegen.documents.site_config import (
    find_wait_for_etcd,
    guess_wait_for_etcd,
    list_commands,
    list_etcd_directories,
    list_texts,
    search_texts,
)
from imagegen.site_checks.logins import find_denied_login
from imagegen.specification.cloud_config.accounts import list_user_names
from imagegen.specification.cloud_config.disks import holds_directory
from imagegen.specification.distributions import list_default_users
from imagegen.specification.model import Spec
from imagegen.targets.logins import creates_ssh_user

#: The beginning of a command in a script.
_COMMAND = r"(?m)(?:^|[;&|]|\bthen\b|\bsh -c)[ \t]*(?:sudo )?(?:/[\w/]+/)?"
_REBOOT = re.compile(
    rf"{_COMMAND}(reboot|systemctl reboot|shutdown -r (now|\+?0)|init 6)(?![\w./=-])"
)
_POWER_OFF = re.compile(
    rf"{_COMMAND}(?:nohup )?((systemctl (--\S+ )*)?(poweroff|halt)|init 0"
    r"|shutdown(?![^;&|\n]* (-\w*[rck]|--re|--s)))(?![\w./=()-]| =)"
)
_SSHD = r"\bsystemctl (?:--now )?(?:{verbs})[\w .-]* sshd?(?:\.service|\.socket)?(?![\w.-])"
_DISABLED = "/etc/cloud/cloud-init.disabled"


class _Rule(NamedTuple):
    """A conflict. ``find`` yields the settings below `extra_user_data` that cause it."""

    find: Callable[[Spec], Iterator[str]]
    what: str
    hint: str
    create: Callable[[str, str, str], Problem] = create_warning


def check_site_rules(spec: Spec) -> Iterator[Problem]:
    """Yield at most one warning for each rule."""
    for rule in _RULES if spec.extra_user_data else ():
        if setting := next(rule.find(spec), None):
            where = f"extra_user_data.{setting}"
            user = spec.ssh.user
            yield rule.create(where, rule.what.format(user=user), rule.hint.format(user=user))


def _find_removed_user(spec: Spec) -> Iterator[str]:
    user, extra = spec.ssh.user, dict(spec.extra_user_data)
    if not user or creates_ssh_user(spec) or user not in list_default_users(spec.distribution):
        return
    if spec.users or needs_default_user(spec):  # imagegen then lists the default user
        extra.pop("users", None)
    if user not in list_user_names(extra, default_names=[user]):
        yield from (key for key in ("user", "users", "system_info") if key in extra)


def _find_missing_modules(spec: Spec) -> Iterator[str]:
    """Find a list without the modules for plain members. The spec's checks require the others."""
    modules = str(spec.extra_user_data.get("cloud_final_modules", "")).replace("-", "_")
    needed = ("write_files_deferred", "package_update_upgrade_install")
    if spec.is_plain and modules and not all(module in modules for module in needed):
        yield "cloud_final_modules"


def _find_wait(spec: Spec) -> Iterator[str]:
    if (index := find_wait_for_etcd(spec)) is not None:
        yield f"runcmd[{index}]"


def _find_possible_wait(spec: Spec) -> Iterator[str]:
    index = guess_wait_for_etcd(spec)
    if index is not None and find_wait_for_etcd(spec) is None:
        yield f"runcmd[{index}]"


def _find_early_use(spec: Spec) -> Iterator[str]:
    wait = find_wait_for_etcd(spec)
    if wait is None:
        wait = guess_wait_for_etcd(spec)
    commands = [] if spec.is_plain else list_commands(spec)[:wait]
    for index, command in enumerate(commands):
        if re.search(r"(?m)^ *(\w+=\S+ )*etcdctl ", command):
            yield f"runcmd[{index}]"


def _find_late_mount(spec: Spec) -> Iterator[str]:
    commands = list_commands(spec) if spec.is_plain else []
    for index, command in enumerate(commands):
        paths = re.findall(r"(?<=\s)/[\w./-]+", command)
        names_data = any(holds_directory(path, list_etcd_directories(spec)) for path in paths)
        if names_data and re.search(r"\bmount |/etc/fstab", command):
            yield f"runcmd[{index}]"


def _find_early_reboot(spec: Spec) -> Iterator[str]:
    for index, command in enumerate(list_commands(spec)[:-1]):
        if _REBOOT.search(command):
            yield f"runcmd[{index}]"


def _find_power_off(spec: Spec) -> Iterator[str]:
    section = spec.extra_user_data.get("power_state")
    if isinstance(section, dict) and section.get("mode") in ("poweroff", "halt"):
        yield "power_state"
    for key in ("bootcmd", "runcmd"):
        for index, command in enumerate(list_commands(spec, key)):
            if _POWER_OFF.search(command):
                yield f"{key}[{index}]"


def _find_automatic_reboot(spec: Spec) -> Iterator[str]:
    if len(spec.members) == 1:
        return
    setting = r"""(?mi)^(?![ \t]*//).*Automatic-Reboot[ \t]+[\\"']*(true|yes|on|1)\b"""
    yield from search_texts(spec, setting)
    yield from search_texts(spec, r"(?m)^reboot *= *when-")  # dnf-automatic
    apt = spec.extra_user_data.get("apt")
    if isinstance(apt, dict) and re.search(setting, str(apt.get("conf"))):
        yield "apt.conf"


def _find_disabled_cloud_init(spec: Spec) -> Iterator[str]:
    for file in list_written_paths(spec.extra_user_data):
        if file.path == _DISABLED and file.stage is GuestPathStage.WRITTEN:
            yield file.description
    for index, command in enumerate(list_commands(spec, "bootcmd")):
        if re.search(rf"(touch |> *){_DISABLED}", command):
            yield f"bootcmd[{index}]"


def _find_stopped_sshd(spec: Spec) -> Iterator[str]:
    # A site may only change from ssh.socket to ssh.service, or stop sshd for a moment.
    if not any(search_texts(spec, _SSHD.format(verbs="enable"))):
        yield from search_texts(spec, _SSHD.format(verbs="disable|mask"))
    if not any(search_texts(spec, _SSHD.format(verbs="start|restart|enable"))):
        yield from search_texts(spec, _SSHD.format(verbs="stop"))
    yield from search_texts(spec, r"\b(remove|purge) [\w .-]*openssh-server")


def _find_moved_sshd(spec: Spec) -> Iterator[str]:
    files = enumerate(spec.extra_user_data.get("write_files", ()))
    configs = [f"write_files[{index}]" for index, file in files if "sshd_config" in file["path"]]
    for setting, text in list_texts(spec):
        ports = re.findall(r"\bPort[ \t]+(\d+)", text)
        if setting not in configs:  # a command such as sed names the old port before the new one
            ports = ports[-1:] if "sshd_config" in text else []
        if ports and str(spec.ssh.port or 22) not in ports:
            yield setting


def _find_expired_password(spec: Spec) -> Iterator[str]:
    """Find a password of `ssh.user` that must be changed at the first login, even with a key."""
    extra, user = spec.extra_user_data, spec.ssh.user
    section = extra.get("chpasswd") or {}
    if not user or not isinstance(section, dict) or not section.get("expire", True):
        return
    if names := _list_password_users(section):  # cloud-init then ignores `password`
        if user in names:
            yield "chpasswd"
    elif extra.get("password"):
        only_default = {**extra, "users": ["default"]}
        if user in list_user_names(only_default, list_default_users(spec.distribution)):
            yield "password"


def _list_password_users(chpasswd: Mapping[str, Any]) -> list[str]:
    lines, users = chpasswd.get("list") or "", chpasswd.get("users")
    if not isinstance(lines, list):
        lines = str(lines).split()
    names = [str(line).partition(":")[0] for line in lines]
    if isinstance(users, list):
        names += [str(user.get("name")) for user in users if isinstance(user, dict)]
    return names


def _find_mount_that_needs_cloud_init(spec: Spec) -> Iterator[str]:
    for key in ("mounts", "mount_default_fields"):
        if "x-systemd.requires=cloud-init" in str(spec.extra_user_data.get(key)):
            yield key


_USE_A_UNIT = "run it from a unit: see `imagegen docs sites commands-that-need-etcd`"
_RULES = (
    _Rule(
        _find_removed_user,
        "replaces the default user, so --ssh cannot log in as {user}",
        "set ssh.user to a user that this cloud-config creates",
    ),
    _Rule(
        find_denied_login,
        "makes sshd reject {user}, so --ssh cannot log in",
        "allow {user}, or set ssh.user to an allowed user that has an SSH key and sudo",
    ),
    _Rule(
        _find_missing_modules,
        "omits a module that installs etcd or its keys on plain members",
        "list package_update_upgrade_install and then write_files_deferred, or remove this list",
    ),
    _Rule(
        _find_wait,
        "seems to wait for etcd, so first boot installs etcd during this and later commands",
        _USE_A_UNIT,
    ),
    _Rule(
        _find_possible_wait,
        "may wait for etcd, but first boot installs etcd only after these commands, or after 15"
        " minutes",
        "keep mounts here, but move each command that needs etcd to a unit: see `imagegen docs"
        " sites commands-that-need-etcd`",
    ),
    _Rule(
        _find_early_reboot,
        "reboots the machine, so the commands after it may not run",
        "list this part last, or replace the command with `power_state: {{mode: reboot}}`",
    ),
    _Rule(
        _find_power_off,
        "turns the machine off, so the member is down until you start it again",
        "remove it, or reboot instead, with `power_state: {{mode: reboot}}`",
        create_uncertain_warning,
    ),
    _Rule(
        _find_automatic_reboot,
        "lets updates reboot all members at the same time, which stops the cluster",
        "turn that off, and regularly run: imagegen reboot SPEC --if-required --ssh",
    ),
    _Rule(
        _find_disabled_cloud_init,
        "disables cloud-init before its last stage, so etcd is not installed",
        "create the file with `defer: true` or in `runcmd`, or set `after_boot: scrub` instead",
    ),
    _Rule(
        _find_stopped_sshd,
        "turns sshd off, so --ssh cannot log in",
        "keep sshd running, or run imagegen's scripts on the members yourself",
    ),
    _Rule(
        _find_moved_sshd,
        "moves sshd to another port, so --ssh cannot log in",
        "set ssh.port to that port",
    ),
    _Rule(
        _find_expired_password,
        "sets a password that cloud-init expires, so --ssh cannot run commands as {user}",
        "add `chpasswd: {{expire: false}}`",
    ),
    _Rule(
        _find_mount_that_needs_cloud_init,
        "makes a mount start cloud-init, which resets the network at a boot without the seed",
        "replace x-systemd.requires with x-systemd.after",
    ),
    _Rule(_find_early_use, "uses etcd before first boot has installed it", _USE_A_UNIT),
    _Rule(
        _find_late_mount,
        "mounts a file system after a plain member has started etcd, which would hide its data",
        "list the file system in `mounts`, or remove `first_boot: plain`",
    ),
)
