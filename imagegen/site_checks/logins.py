"""Find the settings with which a member would reject `ssh.user`, or one of the spec's keys."""

import re
from collections.abc import Iterator
from datetime import datetime
from fnmatch import fnmatchcase
from itertools import chain

from imagegen.base.problems import Problem, create_uncertain_warning, create_warning
from imagegen.documents.site_config import list_texts, search_texts
from imagegen.documents.ssh_keys import list_config_keys, list_restricted_lines, list_spec_keys
from imagegen.on_member.common.authorized_keys import DEFAULT_USER, AuthorizedKey, parse_keys
from imagegen.specification.cloud_config.accounts import list_group_members
from imagegen.specification.distributions import GROUPS, list_default_users
from imagegen.specification.key_lines import has_all_limits, list_values, parse_expiry
from imagegen.specification.model import Spec

_ROOT = "root"


def find_denied_login(spec: Spec) -> Iterator[str]:
    """Yield the settings below `extra_user_data` that make sshd reject `ssh.user`."""
    if not (user := spec.ssh.user):
        return
    # Whether a block of `Match` applies to this machine's logins is unknown.
    texts = {setting: re.split(r"(?m)^[ \t]*Match ", text)[0] for setting, text in list_texts(spec)}

    def search(pattern: str) -> list[str]:
        return [setting for setting, text in texts.items() if re.search(f"(?i){pattern}", text)]

    def list_entries(keyword: str) -> list[str]:
        lines = re.findall(rf"(?i){keyword}[ \t]+([\w*?@.:/ -]+)", "\n".join(texts.values()))
        return [re.split("[@/]", entry)[0] for entry in " ".join(lines).split()]

    if not any(fnmatchcase(user, entry) for entry in list_entries("AllowUsers")):
        yield from search(r"AllowUsers[ \t]+\w")
    if any(fnmatchcase(user, entry) for entry in list_entries("DenyUsers")):
        yield from search("DenyUsers")
    groups = _list_new_groups(spec, user, "\n".join(texts.values()))
    # The user may be in any group that the image has.
    if not any(groups.get(entry, True) for entry in filter(None, list_entries("AllowGroups"))):
        yield from search(r"AllowGroups[ \t]+\w")
    if any(map(groups.get, list_entries("DenyGroups"))):
        yield from search("DenyGroups")
    if user == _ROOT:
        yield from search(r"PermitRootLogin[ \t]+no\b")
        yield from filter(spec.extra_user_data.get, ["disable_root"])


def _list_new_groups(spec: Spec, user: str, commands: str) -> dict[str, bool]:
    """Return the groups that the seed creates, and whether it adds a user to each."""
    members = list_group_members(spec.extra_user_data, list_default_users(spec.distribution))
    for account in spec.users:
        for group in account.groups:
            members.setdefault(group, set()).add(account.name)
    for group in re.findall(
        r"(?m)\b(?:groupadd|addgroup) [^;&|\n]*?([\w-]+) *(?:[;&|]|$)", commands
    ):
        members.setdefault(group, set())
    # Such a command may have the user's name in a variable.
    changes = re.findall(r"\b(?:usermod|gpasswd|adduser|useradd|groupmems) [^;&|\n]*", commands)
    for change in changes:
        if user in (words := re.findall(r"[\w.-]+", change)) or "$" in change:
            for group in members.keys() & words:
                members[group].add(user)
    return {name: user in users for name, users in members.items() if name not in {*GROUPS, user}}


def check_root_login(spec: Spec) -> Iterator[Problem]:
    """Warn if cloud-init forbids root each key that the spec and the site give to it.

    It copies the default user's keys to root, with a command that only prints a refusal. That
    replaces root's own line for the same key.
    """
    if spec.ssh.user != _ROOT or "disable_root" in spec.extra_user_data:
        return
    sources = (list_spec_keys(spec), list_config_keys(spec.extra_user_data))
    own, forbidden = (
        {key.fingerprint for keys in sources for key in keys.get(account, ())}
        for account in (_ROOT, DEFAULT_USER)
    )
    restricted = {key.fingerprint for key in parse_keys(list_restricted_lines(spec))}
    if (forbidden := forbidden - restricted) and own <= forbidden:
        message = (
            "most images forbid root the keys of `ssh_authorized_keys`, even if root has them too,"
            " so --ssh cannot log in"
        )
        hint = "set ssh.user to the image's default user, or add `disable_root: false` to"
        hint += " `extra_user_data`"
        # A site that gives root a key does not rely on an image whose default user is root.
        yield (create_warning if own else create_uncertain_warning)(
            "ssh.user", message, hint, kind="no-root"
        )


def check_key_options(spec: Spec, now: datetime) -> Iterator[Problem]:
    """Warn of options that keep a key out, and of a site's copy of a key that lacks them."""
    for setting, key in _list_restricted_keys(spec):
        for expiry in filter(None, map(parse_expiry, list_values(key, "expiry-time"))):
            if expiry <= now:
                message = f"cannot log in, because it expired on {expiry:%Y-%m-%d}"
                yield create_warning(setting, message, "change expiry-time, or remove the key")
        sources = ",".join(list_values(key, "from")).split(",")
        names = [name for name in sources if re.search("(?i)[g-z]", name)]
        if names and not any(search_texts(spec, "(?i)UseDNS")):
            message = f"sshd compares {names[0]} only with addresses, unless the image has UseDNS"
            yield create_uncertain_warning(setting, message, "use addresses in the option from")
        if _has_copy_with_fewer_limits(spec, key):
            message = "`extra_user_data` has the same key with fewer limits, and sshd accepts that"
            yield create_warning(setting, message, "delete the key from `extra_user_data`")


def _list_restricted_keys(spec: Spec) -> Iterator[tuple[str, AuthorizedKey]]:
    lists = {"ssh_authorized_keys": spec.ssh_authorized_keys}
    for index, user in enumerate(spec.users):
        lists[f"users[{index}].ssh_authorized_keys"] = user.ssh_authorized_keys
    for setting, lines in lists.items():
        for index, key in enumerate(parse_keys(lines)):
            if key.options:
                yield f"{setting}[{index}]", key


def _has_copy_with_fewer_limits(spec: Spec, key: AuthorizedKey) -> bool:
    copies = chain.from_iterable(list_config_keys(spec.extra_user_data).values())
    return any(
        copy.fingerprint == key.fingerprint and not has_all_limits(copy.options, key.options)
        for copy in copies
    )
