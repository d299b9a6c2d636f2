"""What a build would change, and how that affects running members.

cloud-init reads a seed once for each instance-id. Most changes therefore reach a running member
only through a script, or with a new generation. For etcd it depends on the file: it reads leaf
certificates at every handshake, its environment and CAs when it starts, and its identity only at
its first start.
"""

import difflib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import Any, NamedTuple

from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.documents.file_outcomes import find_file_outcome
from imagegen.documents.member_files import FileKind, MemberFile, Requires, list_member_files
from imagegen.documents.readback import FILE_DEFAULTS, parse_hosts, parse_unit
from imagegen.on_member.common.hazards import DIRECTORIES
from imagegen.pki.pem import describe_certificate
from imagegen.session.seed_summary import PRIVATE_KEY, get_label
from imagegen.specification.outcomes import Outcome
from imagegen.store.last_build import LastBuild, SeedSummary
from imagegen.store.migration import list_unit_forms

#: Maximum number of lines in the diff of a text.
MAX_DIFF_LINES = 40


class ChangeEffect(StrEnum):
    """How a change affects running members. `Change.outcome` says what brings it to them."""

    REPLACE = "requires replacing the member: etcd cannot change this after its first start"
    FIRST_BOOT = "booting with the new seed runs first-boot setup, even on an existing member"
    RESTART = "requires an etcd restart"
    HANDSHAKE = "etcd reads it at the next TLS handshake"
    APPLY = "applied without restarting etcd"
    UPGRADE = "running members get another etcd"
    CALLER = "no effect on members; copy the new files in client/ to your etcd clients"
    LET_IN = (
        "members still accept this client until you revoke its certificate: imagegen certs revoke"
        " SPEC --client NAME"
    )
    IGNORED = "no effect on running members: cloud-init applies this only on first boot"
    FIRST_START = (
        "no effect on members that already have data: etcd reads this only on its first start"
    )
    UNKNOWN = (
        "unknown, because an earlier version of imagegen has not recorded enough of the last seed."
        " To record it, run: imagegen build SPEC --refresh"
    )


class SeedPart(StrEnum):
    """A mapping in a seed. Each value begins the label of a change."""

    META_DATA = "meta-data"
    USER_DATA = "user-data"
    FIRST_BOOT = "first boot's"


class SeedKey(NamedTuple):
    """A key of such a mapping."""

    part: SeedPart
    name: str


BOOTCMD, RUNCMD = SeedKey(SeedPart.USER_DATA, "bootcmd"), SeedKey(SeedPart.USER_DATA, "runcmd")
INSTALL = SeedKey(SeedPart.FIRST_BOOT, "install")
DATA_DISK = SeedKey(SeedPart.FIRST_BOOT, "data_disk")
#: These settings of first boot only follow from a renewal, or from a change that `apply` makes.
DERIVED = [
    SeedKey(SeedPart.FIRST_BOOT, name)
    for name in ("not_before", "client_url", "http_url", "peer_listen", "tls")
]
#: The outcomes that follow from an effect, unless the change is that of one of imagegen's files.
_OUTCOMES = {
    ChangeEffect.REPLACE: Outcome.REPLACE,
    ChangeEffect.RESTART: Outcome.APPLY,
    ChangeEffect.UPGRADE: Outcome.UPGRADE,
    ChangeEffect.IGNORED: Outcome.NEW_MACHINES,
}


@frozen
class Change:
    """A difference, without secrets. If one side does not exist, its text is empty."""

    member: str
    what: str
    before: str
    after: str
    effect: ChangeEffect
    #: None if ``what`` is the name of a file, a document or a setting.
    key: SeedKey | None = None
    #: Set for the content of one of imagegen's files, and for the spec's SSH keys.
    file_outcome: Outcome | None = None

    @property
    def outcome(self) -> Outcome:
        """Return what brings the change to running members."""
        if self.key in DERIVED:
            return Outcome.NONE
        if self.file_outcome and self.effect not in (ChangeEffect.REPLACE, ChangeEffect.UPGRADE):
            return self.file_outcome
        return _OUTCOMES.get(self.effect, Outcome.NONE)

    def to_json(self) -> dict[str, str]:
        """Return the change as ``diff --json`` prints it."""
        texts = {name: getattr(self, name) for name in ("member", "what", "before", "after")}
        return texts | {"effect": self.effect.name.lower().replace("_", "-")}


def get_subject(change: Change) -> SeedKey | str:
    """Return what has changed: a key, or the name of a file, a document or a setting."""
    return change.key or change.what


#: Settings that etcd reads only if its data directory is empty.
FIRST_START = ("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE", "ETCD_INITIAL_CLUSTER_TOKEN")
#: Settings that identify the member.
IDENTITY = ("ETCD_NAME", "ETCD_INITIAL_ADVERTISE_PEER_URLS", "ETCD_DATA_DIR", "ETCD_WAL_DIR")
#: Settings whose change has another effect than a restart of etcd.
SETTING_EFFECTS = {
    **dict.fromkeys(FIRST_START, ChangeEffect.FIRST_START),
    **dict.fromkeys(IDENTITY, ChangeEffect.REPLACE),
}
#: These files only follow from the other changes.
_DERIVED_FILES = {guest.STAMP, guest.SEED_SCRIPT, guest.SEED_KEYS}
#: What changes with the source of etcd.
_INSTALLATION = (
    *(guest.INSTALL_SCRIPT, guest.ETCD_UNIT, guest.ETCD_DROPIN, guest.PURGE_GUARD),
    *(INSTALL, BOOTCMD),
)
#: What decides where a member has its data, besides the unit of a data disk.
_STORAGE = (
    *(SeedKey(SeedPart.FIRST_BOOT, name) for name in ("data_dir", "wal_dir")),
    *(DATA_DISK, *DIRECTORIES),
)


def compare_member(
    cluster: Cluster, name: str, last: LastBuild, new: SeedSummary
) -> Iterator[Change]:
    """Compare a member's documents in a new build with those of the last one."""
    if old := last.get_seed(name):
        changes = _compare_seeds(cluster, old, new)
        if _identify_release(old) != _identify_release(new):
            changes = map(_assign_to_upgrade, changes)
        changes = _assign_to_replacement(list(changes))
    elif last.members and name not in last.members:
        changes = iter([_create_change("member", "", "new", ChangeEffect.FIRST_BOOT)])
    else:
        changes = iter([_create_change("seed", "not known", "new", ChangeEffect.UNKNOWN)])
    return (replace(change, member=name) for change in changes)


def _identify_release(seed: SeedSummary) -> tuple[bool, str | None]:
    """Return whether a seed installs a release, and its version unless the seed is plain."""
    install = _parse_json(seed.files.get(guest.CONFIG, "")).get("install")
    version = install.get("version") if isinstance(install, dict) else None
    return guest.ETCD_UNIT in seed.files, version


def _assign_to_upgrade(change: Change) -> Change:
    if get_subject(change) in _INSTALLATION:
        return replace(change, effect=ChangeEffect.UPGRADE)
    return change


def _assign_to_replacement(changes: Sequence[Change]) -> Iterator[Change]:
    """Mark a change of storage, and the units that follow from it. A member must not get them."""
    has_new_storage = any(get_subject(change) in _STORAGE for change in changes)
    for change in changes:
        is_unit = change.what == guest.ETCD_DROPIN or change.what.endswith(".mount")
        if has_new_storage and (is_unit or get_subject(change) in _STORAGE):
            change = replace(change, effect=ChangeEffect.REPLACE)
        yield change


def _compare_seeds(cluster: Cluster, old: SeedSummary, new: SeedSummary) -> Iterator[Change]:
    ignored, key_effects = ChangeEffect.IGNORED, {"instance-id": ChangeEffect.FIRST_BOOT}
    yield from _compare_values(
        SeedPart.META_DATA, old.meta_data, new.meta_data, ignored, key_effects
    )
    if load_trusted_yaml(old.network_config) != load_trusted_yaml(new.network_config):
        yield from _compare_texts("network-config", old.network_config, new.network_config, ignored)
    for change in _compare_values(SeedPart.USER_DATA, old.user_data, new.user_data, ignored):
        if change.key and _has_only_other_ssh_keys(change.key.name, old, new):
            change = replace(change, effect=ChangeEffect.APPLY, file_outcome=Outcome.APPLY)
        yield change
    for path in sorted((old.files.keys() | new.files.keys()) - _DERIVED_FILES):
        before, after = old.files.get(path, ""), new.files.get(path, "")
        if not _has_same_content(path, before, after):
            yield from _compare_file(cluster, path, before, after)
        elif path == guest.ETCD_DEFAULTS:
            continue  # whether it is deferred follows from `first_boot` and from imagegen's version
        elif (attributes := _get_attributes(old, path)) != _get_attributes(new, path):
            yield _create_change(path, attributes, _get_attributes(new, path), ignored)


def _has_only_other_ssh_keys(name: str, old: SeedSummary, new: SeedSummary) -> bool:
    """Tell whether a key of user-data differs only in the spec's SSH keys."""
    if not (old.apart_from_keys and new.apart_from_keys):
        return name == "ssh_authorized_keys"
    return name in new.apart_from_keys and old.apart_from_keys[name] == new.apart_from_keys[name]


def _get_attributes(seed: SeedSummary, path: str) -> str:
    """Return a file's owner, mode and other attributes, whether or not the seed names defaults."""
    return json.dumps(FILE_DEFAULTS | _parse_json(seed.attributes.get(path, "")), sort_keys=True)


def compare_settings(name: str, old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[Change]:
    """Compare two versions of a member's settings."""
    changes = _compare_values(None, old, new, ChangeEffect.RESTART, SETTING_EFFECTS)
    return (replace(change, member=name) for change in changes)


def compare_client_files(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[Change]:
    """Compare the summaries of the files for etcd's clients."""
    for name in sorted(old.keys() | new.keys()):
        before, after = old.get(name, ""), new.get(name, "")
        if not _has_same_content(name, before, after):
            is_removed_client = not after and name.count("/") == 1  # and not a program's folder
            effect = ChangeEffect.LET_IN if is_removed_client else ChangeEffect.CALLER
            yield from _compare_texts(name, before, after, effect)


def _create_change(what: str, before: str, after: str, effect: ChangeEffect) -> Change:
    """Create a change. The caller adds its member."""
    return Change(member="", what=what, before=before, after=after, effect=effect)


def _compare_values(
    part: SeedPart | None,
    old: Mapping[str, Any],
    new: Mapping[str, Any],
    effect: ChangeEffect,
    key_effects: Mapping[str, ChangeEffect] = {},
) -> Iterator[Change]:
    """Compare a seed's part, or settings. ``key_effects`` overrides ``effect`` for some keys."""
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            before, after = (_format_value(values.get(key, "")) for values in (old, new))
            change = _create_change(key, before, after, key_effects.get(key, effect))
            if part:
                change = replace(change, what=f"{part} {key}", key=SeedKey(part, key))
            yield change


def _format_value(value: object) -> str:
    return get_label(value) or value if isinstance(value, str) else json.dumps(value)


def _compare_texts(what: str, before: str, after: str, effect: ChangeEffect) -> Iterator[Change]:
    """Compare certificates by their main fields, and other texts by line. Never show a key."""
    if label := get_label(before) or get_label(after):
        if label == PRIVATE_KEY and before and after:
            label = "another private key"
        yield _create_change(what, before and label, after and label, effect)
    elif (after or before).startswith("-----BEGIN CERTIFICATE"):
        old, new = _describe_certificates(before), _describe_certificates(after)
        if old != new:
            yield _create_change(what, old, new, effect)
    else:
        lines = difflib.unified_diff(before.splitlines(), after.splitlines(), lineterm="", n=0)
        changed = list(lines)[2:]
        if len(changed) > MAX_DIFF_LINES:
            changed[MAX_DIFF_LINES:] = [
                f"({format_count(len(changed) - MAX_DIFF_LINES, 'more line')})"
            ]
        yield _create_change(what, "", "\n".join(changed), effect)


def _compare_file(cluster: Cluster, path: str, before: str, after: str) -> Iterator[Change]:
    if path == guest.ETCD_DEFAULTS and before and after:
        yield from compare_settings("", parse_env(before), parse_env(after))
    elif path == guest.CONFIG and before and after:
        # Leave out what follows from the other files and from the instance-id.
        old, new = (
            _parse_json(text) | {"files": None, "data_marks": None} for text in (before, after)
        )
        yield from _compare_values(SeedPart.FIRST_BOOT, old, new, ChangeEffect.IGNORED)
    elif file := next((file for file in list_member_files(cluster) if file.path == path), None):
        for change in _compare_texts(path, before, after, _describe_effect(file)):
            yield replace(change, file_outcome=find_file_outcome(file))
    else:  # the operator's own
        yield from _compare_texts(path, before, after, ChangeEffect.IGNORED)


def _describe_effect(file: MemberFile) -> ChangeEffect:
    """Return when etcd uses a changed file."""
    if file.requires is Requires.RESTART:
        return ChangeEffect.RESTART
    if find_file_outcome(file) is Outcome.NEW_MACHINES:
        return ChangeEffect.IGNORED
    return ChangeEffect.APPLY if file.kind is FileKind.OTHER else ChangeEffect.HANDSHAKE


def _has_same_content(path: str, before: str, after: str) -> bool:
    """Tell whether two versions of a file differ at most in comments and layout."""
    if before == after or not (before and after):
        return before == after
    if path.startswith("/etc/systemd/system/"):
        forms = list_unit_forms(before.encode())
        return any(parse_unit(form.decode()) == parse_unit(after) for form in forms)
    if path.endswith(".env"):
        return parse_env(before) == parse_env(after)
    return path == guest.HOSTS and parse_hosts(before) == parse_hosts(after)


def shorten_certificate(change: Change) -> Change:
    """Return the change of a certificate with only the names that differ. Keep other changes."""
    if not (change.before.startswith("serial ") and change.after.startswith("serial ")):
        return change
    old, new = (
        {*text.partition(", for ")[2].split(", ")} for text in (change.before, change.after)
    )
    added = (f"with {name}" for name in sorted(new - old))
    removed = (f"without {name}" for name in sorted(old - new))
    return replace(change, before="old", after=", ".join(("new", *added, *removed)))


def _describe_certificates(text: str) -> str:
    """Describe certificates so that users can distinguish them from others."""
    descriptions = []
    for block in re.findall("-----BEGIN CERT.*?-----END CERTIFICATE-----", text, re.DOTALL):
        try:
            details = describe_certificate(block)
        except ValueError:
            return "not a certificate"
        names = f", for {', '.join(details.sans)}" if details.sans else ""
        descriptions.append(f"serial {details.serial:x}, until {details.not_after:%Y-%m-%d}{names}")
    return "; ".join(descriptions) or ("not a certificate" if text else "")


def _parse_json(text: str) -> dict[str, Any]:
    try:
        document = json.loads(text)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}
