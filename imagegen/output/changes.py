"""What a build would change, and how that affects running members.

cloud-init reads a seed once for each instance-id. Most changes therefore reach a
running member only if the operator copies them there, or with a new generation. For
etcd it depends on the file: it reads leaf certificates at every handshake, its
environment and CAs when it starts, and its identity only at its first start.
"""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, replace
from enum import StrEnum
from pathlib import Path
from typing import Any

import yaml

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.documents.member_files import FileKind, MemberFile, Requires, list_member_files
from imagegen.documents.output_names import CLIENT, get_member_folder
from imagegen.documents.readback import parse_hosts, parse_unit
from imagegen.media.encodings import WRITE_FILES, get_file_text
from imagegen.pki.pem import describe_certificate

#: Maximum number of lines in the diff of a text.
MAX_DIFF_LINES = 40


class ChangeEffect(StrEnum):
    """How a change affects running members."""

    REPLACE = "requires replacing the member: etcd cannot change this after its first start"
    FIRST_BOOT = "first boot runs again when the member boots with the new seed"
    RESTART = "copy the file to the member and restart etcd; for settings, run imagegen apply SPEC"
    HANDSHAKE = "replace each file atomically, with `mv`; etcd reads it at the next TLS handshake"
    APPLY = "run imagegen apply SPEC; etcd does not restart"
    CALLER = "no effect on members; copy the new files in client/ to your etcd clients"
    LET_IN = (
        "members accept this client until you revoke its certificate: imagegen certs revoke SPEC "
        "--client NAME"
    )
    IGNORED = (
        "no effect on running members: cloud-init applies this only on first boot. Change it by "
        "hand, or raise `generation` to run first boot again"
    )
    FIRST_START = (
        "no effect on members that already have data: etcd reads this only on its first start"
    )


@frozen
class Change:
    """A difference, without secrets. If one side does not exist, its text is empty."""

    member: str
    what: str
    before: str
    after: str
    effect: ChangeEffect

    def to_json(self) -> dict[str, str]:
        """Return the change as ``diff --json`` prints it."""
        return asdict(self) | {"effect": self.effect.name.lower().replace("_", "-")}


#: Settings that etcd reads only if its data directory is empty.
FIRST_START = ("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE", "ETCD_INITIAL_CLUSTER_TOKEN")
#: Keys of user-data whose values are shown. All others may contain passwords.
PUBLIC_USER_DATA = (
    *("hostname", "locale", "manage_etc_hosts", "ntp", "packages", "ssh_authorized_keys"),
    "timezone",
)
#: Settings that identify the member.
IDENTITY = ("ETCD_NAME", "ETCD_INITIAL_ADVERTISE_PEER_URLS", "ETCD_DATA_DIR", "ETCD_WAL_DIR")
#: Settings whose change has another effect than a restart of etcd.
SETTING_EFFECTS = {
    **dict.fromkeys(FIRST_START, ChangeEffect.FIRST_START),
    **dict.fromkeys(IDENTITY, ChangeEffect.REPLACE),
}


def compare_member(
    cluster: Cluster, name: str, files: Mapping[str, bytes], directory: Path
) -> Iterator[Change]:
    """Compare a member's documents in the new build, ``files``, with the last build."""
    folder = get_member_folder(name)
    base = directory / folder
    if not base.is_dir():
        yield Change(
            member=name, what="member", before="", after="new", effect=ChangeEffect.FIRST_BOOT
        )
        return
    documents = ("meta-data", "network-config", "user-data")
    old_meta, old_network, old_user = (_read_yaml(base / document) for document in documents)
    texts = [files[f"{folder}/{document}"].decode() for document in documents]
    new_meta, new_network, new_user = map(load_untrusted_mapping, texts)
    key_effects = {"instance-id": ChangeEffect.FIRST_BOOT}
    changes = [
        *_compare_values("meta-data ", old_meta, new_meta, ChangeEffect.IGNORED, key_effects)
    ]
    if old_network != new_network:
        text = (base / "network-config").read_text()
        changes += _compare_texts("network-config", text, texts[1], ChangeEffect.IGNORED)
    changes += _compare_user_data(cluster, old_user, new_user)
    yield from (replace(change, member=name) for change in changes)


def read_built_settings(directory: Path, name: str) -> dict[str, str]:
    """Return the ETCD_ variables in a member's documents, or none if it has no documents."""
    files = _index_files(_read_yaml(directory / get_member_folder(name) / "user-data"))
    return parse_env(get_file_text(files.get(guest.ETCD_DEFAULTS, {})))


def compare_settings(name: str, old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[Change]:
    """Compare a member's settings with the settings of the last build, if they are known."""
    changes = _compare_values("", old, new, ChangeEffect.RESTART, SETTING_EFFECTS) if old else ()
    yield from (replace(change, member=name) for change in changes)


def compare_client_files(
    files: Mapping[str, bytes], obsolete: Iterable[str], directory: Path
) -> Iterator[Change]:
    """Compare the files for etcd's clients with the last build in ``directory``."""
    for name in sorted(name for name in {*files, *obsolete} if name.startswith(f"{CLIENT}/")):
        path, after = directory / name, files.get(name, b"").decode()
        before = path.read_text(errors="replace") if path.exists() else ""
        if not _has_same_content(name, before, after):
            effect = ChangeEffect.CALLER if after else ChangeEffect.LET_IN
            yield from _compare_texts(name, before, after, effect)


def _compare_value(
    what: str, before: Any, after: Any, effect: ChangeEffect, *, public: bool = True
) -> Iterator[Change]:
    if before != after:
        old, new = (_format_value(value, public=public) for value in (before, after))
        yield _create_change(what, old, new, effect)


def _create_change(what: str, before: str, after: str, effect: ChangeEffect) -> Change:
    """Create a change. The caller adds its member."""
    return Change(member="", what=what, before=before, after=after, effect=effect)


def _compare_values(
    prefix: str,
    old: Mapping[str, Any],
    new: Mapping[str, Any],
    effect: ChangeEffect,
    key_effects: Mapping[str, ChangeEffect] = {},
) -> Iterator[Change]:
    """Compare two mappings. ``key_effects`` overrides ``effect`` for some keys."""
    for key in sorted(old.keys() | new.keys()):
        key_effect = key_effects.get(key, effect)
        yield from _compare_value(f"{prefix}{key}", old.get(key), new.get(key), key_effect)


def _compare_texts(what: str, before: str, after: str, effect: ChangeEffect) -> Iterator[Change]:
    """Compare certificates by their main fields, and other texts by line. Never show a key."""
    if "PRIVATE KEY-----" in before + after:
        description = "another private key" if before and after else "a private key"
        before, after = (description if side else "" for side in (before, after))
        yield _create_change(what, before, after, effect)
    elif (after or before).startswith("-----BEGIN CERTIFICATE"):
        old, new = _describe_certificates(before), _describe_certificates(after)
        yield from _compare_value(what, old, new, effect)
    else:
        lines = difflib.unified_diff(before.splitlines(), after.splitlines(), lineterm="", n=0)
        changed = list(lines)[2:]
        if len(changed) > MAX_DIFF_LINES:
            changed[MAX_DIFF_LINES:] = [
                f"({format_count(len(changed) - MAX_DIFF_LINES, 'more line')})"
            ]
        yield _create_change(what, "", "\n".join(changed), effect)


def _compare_user_data(
    cluster: Cluster, old: Mapping[str, Any], new: Mapping[str, Any]
) -> Iterator[Change]:
    for key in sorted((old.keys() | new.keys()) - {"write_files"}):
        message, public = f"user-data {key}", key in PUBLIC_USER_DATA
        yield from _compare_value(
            message, old.get(key), new.get(key), ChangeEffect.IGNORED, public=public
        )
    old_files, new_files = _index_files(old), _index_files(new)
    for path in sorted(old_files.keys() | new_files.keys()):
        old_file, new_file = old_files.get(path, {}), new_files.get(path, {})
        before, after = get_file_text(old_file), get_file_text(new_file)
        if _has_same_content(path, before, after):
            old_facts, new_facts = _drop_content(old_file), _drop_content(new_file)
            yield from _compare_value(path, old_facts, new_facts, ChangeEffect.IGNORED)
        else:
            public = _is_public(old_file) and _is_public(new_file)
            yield from _compare_file(cluster, path, before, after, public=public)


def _compare_file(
    cluster: Cluster, path: str, before: str, after: str, *, public: bool
) -> Iterator[Change]:
    if path == guest.ETCD_DEFAULTS and before and after:
        settings = parse_env(before), parse_env(after)
        yield from _compare_values("", *settings, ChangeEffect.RESTART, SETTING_EFFECTS)
    elif path == guest.CONFIG and before and after:
        old, new = _parse_json(before), _parse_json(after)
        old_digests, new_digests = (config.pop("files", None) or {} for config in (old, new))
        # Digests mean nothing to a reader, so name the files instead.
        if changed := sorted({path for path, _ in old_digests.items() ^ new_digests.items()}):
            old["files"], new["files"] = "old digests", f"new digests of {', '.join(changed)}"
        yield from _compare_values("first boot's ", old, new, ChangeEffect.IGNORED)
    else:
        file = next((file for file in list_member_files(cluster) if file.path == path), None)
        effect = _describe_effect(file)
        if public or (file and file.kind is FileKind.KEY):  # a private key is only named
            yield from _compare_texts(path, before, after, effect)
        else:
            yield _create_change(path, before and "(not shown)", after and "(not shown)", effect)


def _describe_effect(file: MemberFile | None) -> ChangeEffect:
    """Return how a changed file reaches running members. None stands for the operator's own."""
    if file is None or file.requires is Requires.NEW_MACHINE:
        return ChangeEffect.IGNORED
    if file.requires is Requires.RESTART:
        return ChangeEffect.RESTART
    return ChangeEffect.APPLY if file.kind is FileKind.OTHER else ChangeEffect.HANDSHAKE


def _index_files(config: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    files = config.get("write_files")
    return {
        str(file.get("path")): file
        for file in (files if isinstance(files, list) else ())
        if isinstance(file, dict)
    }


def _is_public(file: Mapping[str, Any]) -> bool:
    """Return whether this is a text file that every user of the member can read."""
    mode = str(file.get("permissions") or "0644")
    return mode[-1:] in "4567" and WRITE_FILES.get(str(file.get("encoding") or "")) != ("base64",)


def _has_same_content(path: str, before: str, after: str) -> bool:
    """Tell whether two versions of a file differ at most in comments and layout."""
    if before == after or not (before and after):
        return before == after
    if path.startswith("/etc/systemd/system/"):
        return parse_unit(before) == parse_unit(after)
    if path.endswith(".env"):
        return parse_env(before) == parse_env(after)
    return path == guest.HOSTS and parse_hosts(before) == parse_hosts(after)


def _drop_content(file: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in file.items() if key not in ("content", "path")}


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


def _format_value(value: Any, *, public: bool = True) -> str:
    if value is None:
        return ""
    if not public:
        return "(not shown)"
    text = value if isinstance(value, str) else json.dumps(value)
    return "(contains a private key)" if "PRIVATE KEY-----" in text else text


def _read_yaml(path: Path) -> dict[str, Any]:
    try:
        return load_untrusted_mapping(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, yaml.YAMLError) as error:
        raise ImagegenError(
            f"cannot be read: {getattr(error, 'strerror', None) or 'it is not valid YAML'}",
            where=str(path),
            hint="run `imagegen check OUTPUT-DIR` for details, or replace the output: run "
            "`imagegen build SPEC --force`",
        ) from None


def _parse_json(text: str) -> dict[str, Any]:
    try:
        document = json.loads(text)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}
