"""Find the changes that reach a machine only at its first boot, and not through `apply`."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass
from typing import Any

from imagegen.base.problems import Problem, create_note
from imagegen.builder.changes import Change, ChangeEffect
from imagegen.cluster.cluster import Member
from imagegen.documents.ssh_keys import digest_ssh_keys, list_users_without_keys
from imagegen.documents.templates import Templates
from imagegen.session.session import Session
from imagegen.specification.model import Spec
from imagegen.specification.outcomes import OUTCOMES, Outcome
from imagegen.store.received import compute_digest

#: The settings that only first boot applies. etcd's own directories are compared on the members.
_SETTINGS = (*(path for path in OUTCOMES if OUTCOMES[path] is Outcome.NEW_MACHINES), "data_disk")
#: The beginnings of the names of the templates whose files no script replaces.
_TEMPLATES = (
    *("user-data", "meta-data", "network-config", "hosts", "bootcmd", "install-etcd"),
    *("start-etcd", "data-disk", "etcd-mounts", "imagegen-firstboot", "imagegen-keys"),
)
_SSH_KEYS = "ssh_authorized_keys"
_DIGEST_LENGTH = 16


def select_ignored(changes: Sequence[Change]) -> list[Change]:
    """Return the changes that reach a machine only at its first boot."""
    booting = {change.member for change in changes if change.effect is ChangeEffect.FIRST_BOOT}
    return [
        change
        for change in changes
        if change.outcome in (Outcome.NEW_MACHINES, Outcome.REPLACE, Outcome.UPGRADE)
        if change.member not in booting
    ]


def summarize_changes(changes: Sequence[Change]) -> str:
    """Return the members and the subjects of changes, as the beginning of a sentence."""
    members = dict.fromkeys(change.member for change in changes)
    subjects = dict.fromkeys(change.what for change in changes)
    return f"Changed for {', '.join(members)}: {', '.join(subjects)}."


def describe_for_new_machines(changes: Sequence[Change]) -> str:
    """Return the sentences that name changes which running members do not get."""
    return f"{summarize_changes(changes)} Only new machines get that."


def digest_first_boot_settings(spec: Spec, member: Member, templates: Templates) -> dict[str, str]:
    """Return a digest of each setting that only first boot applies, unless it has its default.

    The SSH keys have one too, because without SSH no command can change them either.
    """
    values = {path: _read_setting(spec, member, path) for path in _SETTINGS}
    own = templates.replacements
    values["templates"] = {name: own[name] for name in own if name.startswith(_TEMPLATES)} or None
    digests = {
        path: compute_digest(json.dumps(_simplify(value)).encode())[:_DIGEST_LENGTH]
        for path, value in values.items()
        if value is not None
    }
    return digests | {_SSH_KEYS: digest_ssh_keys(spec)}


def _read_setting(spec: Spec, member: Member, path: str) -> object:
    """Return a setting of the spec or of this member; None if it has its default."""
    if path == "users":
        return list_users_without_keys(spec) or None
    section, _, name = path.rpartition(".")
    owner: object = spec
    if section:
        owner = member.plan if section == "members" else getattr(spec, section)
    return _list_given(owner).get(name) if owner else None


def _list_given(section: Any) -> dict[str, object]:
    """Return the settings that differ from their defaults, so that new ones change no digest."""
    defaults = {item.name: item.metadata for item in fields(section) if "default" in item.metadata}
    values = {name: getattr(section, name) for name in defaults}
    return {name: value for name, value in values.items() if value != defaults[name]["default"]}


def _simplify(value: object) -> object:
    """Return a value as lists of texts, in which the order of a mapping does not matter."""
    if is_dataclass(value):
        value = _list_given(value) or str(value)
    if isinstance(value, Mapping):
        return [[str(key), _simplify(value[key])] for key in sorted(value, key=str)]
    if isinstance(value, list | tuple):
        return [_simplify(item) for item in value]
    return str(value)


def may_lack_edits(session: Session) -> bool:
    """Tell whether a member's newest seed lacks an edit for first boot, or is not recorded."""
    return any(_find_edits(session, member, "") != set() for member in session.cluster.members)


def _find_edits(session: Session, member: Member, seed_id: str) -> set[str] | None:
    """Return the settings that differ from those of a seed; None if the store has no record."""
    booted = session.get_received(member).find_seed(seed_id)
    if booted is None:
        return None
    wanted = digest_first_boot_settings(session.spec, member, session.templates)
    paths = {path for path in (*_SETTINGS, "templates") if booted.get(path) != wanted.get(path)}
    if session.spec.has_unread_files:  # a missing file is not an edit
        paths.discard("extra_user_data")
    return paths


def note_first_boot_edits(session: Session, seed_ids: Mapping[str, str]) -> Iterator[Problem]:
    """Name the settings that members have booted without. ``seed_ids`` is by member name."""
    members: list[str] = []
    edited: set[str] = set()
    for member in session.cluster.members:
        if member.name not in seed_ids:
            continue
        if paths := _find_edits(session, member, seed_ids[member.name]):
            members.append(member.name)
            edited |= paths
    if members:
        settings = ", ".join(sorted(edited))
        message = (
            f"booted before these edits, which only a new seed applies: {settings}."
            " See `imagegen docs spec after-an-edit`"
        )
        yield create_note(", ".join(members), message, kind="only-new-machines")


def note_edited_ssh_keys(session: Session) -> Iterator[Problem]:
    """Say that scripts change no SSH key, if the keys differ from those of a seed or a stamp."""
    seeds = (session.get_received(m).find_seed("") or {} for m in session.cluster.members)
    known = {session.stamps.ssh_keys, *(seed.get(_SSH_KEYS, "") for seed in seeds)}
    if known - {"", digest_ssh_keys(session.spec)}:
        message = "you have edited SSH keys, which these scripts do not change"
        hint = f"Unless the members have that edit, make it by hand, or run: {Outcome.APPLY.remedy}"
        yield create_note("", message, hint, kind="needs-ssh")
