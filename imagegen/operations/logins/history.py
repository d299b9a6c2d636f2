"""Find out from a member's report where its SSH keys came from.

The store cannot say that: a later build replaces its list, and a machine may boot an older seed.
"""

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import field
from typing import Any, NamedTuple

import yaml

from imagegen.base.json_values import parse_json
from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.documents.ssh_keys import list_config_keys, list_fingerprints
from imagegen.on_member.common.authorized_keys import DEFAULT_USER, REDIRECTION
from imagegen.on_member.common.contract import LoginReport
from imagegen.specification.cloud_config.accounts import list_users
from imagegen.store.last_build import SeedSummary


class Grant(NamedTuple):
    """A key of one account. The default user is `DEFAULT_USER`, whatever its name is."""

    role: str
    fingerprint: str


@frozen
class KeyRecord:
    """The format of a member's records, with the fingerprints of each account."""

    default_user: str = ""
    #: The keys that a spec has named, and those that have left it, even if a file still has them.
    given: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    removed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: The keys that `extra_user_data` has named.
    site: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: The other keys of its seeds, because the copy of a seed can get lost.
    seeded: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: By fingerprint, the lines that the member has of the spec's keys; none for a key whose
    #: removal a login has confirmed. See :mod:`imagegen.on_member.common.own_keys`.
    lines: Mapping[str, Mapping[str, tuple[str, ...]]] = field(default_factory=dict)


@frozen
class KeyHistory:
    """What is known of one member's keys."""

    #: Empty if it is unknown.
    default_user: str
    is_root_disabled: bool
    given: frozenset[Grant]
    removed: frozenset[Grant]
    site: frozenset[Grant]
    #: The keys in its seeds, of the spec and of the site alike.
    seeded: frozenset[Grant]


def list_grants(keys: Mapping[str, Iterable[str]], default_user: str) -> frozenset[Grant]:
    """Return the grants for fingerprints by account."""
    return frozenset(
        Grant(DEFAULT_USER if name == default_user else name, fingerprint)
        for name, fingerprints in keys.items()
        for fingerprint in fingerprints
    )


def group_grants(grants: Iterable[Grant]) -> dict[str, tuple[str, ...]]:
    """Return the fingerprints by account, for a record."""
    groups: dict[str, tuple[str, ...]] = {}
    for role, fingerprint in sorted(grants):
        groups[role] = (*groups.get(role, ()), fingerprint)
    return groups


def read_history(
    report: LoginReport, site: Mapping[str, Any], last_seed: SeedSummary | None
) -> KeyHistory:
    """Join the evidence. ``site`` is the member's `extra_user_data`."""
    records = [_parse_record(path, text) for path, text in report["records"].items()]
    seeds = list(map(_parse_excerpt, report["seeds"]))
    if last_seed and not (seeds or records):  # `after_boot: scrub` has deleted an older seed
        keys = json.loads(last_seed.user_data.get("ssh_authorized_keys", "[]"))
        seeds = [{"ssh_authorized_keys": keys}]
    configs = [*map(_parse_excerpt, report["settings"]), site]
    user = _find_default_user(records, report, configs)

    def join(parts: Iterable[Mapping[str, Iterable[str]]]) -> frozenset[Grant]:
        return frozenset(grant for part in parts for grant in list_grants(part, user))

    in_seeds = (list_fingerprints(list_config_keys(seed)) for seed in seeds)
    switches = [config["disable_root"] for config in configs if "disable_root" in config]
    return KeyHistory(
        default_user=user,
        is_root_disabled=not switches or switches[-1] not in (False, "false"),
        given=join(record.given for record in records),
        removed=join(record.removed for record in records),
        site=join(record.site for record in records),
        seeded=join((*in_seeds, *(record.seeded for record in records))),
    )


def _parse_record(path: str, text: str) -> KeyRecord:
    try:
        return parse_json(KeyRecord, text)
    except ValueError:
        hint = f"restore {path} from a backup, or delete it"
        raise ImagegenError(f"{path} is damaged", hint=hint) from None


def _parse_excerpt(text: str) -> Mapping[str, Any]:
    """Return the settings in an excerpt. One that YAML cannot read counts as empty."""
    with suppress(yaml.YAMLError, ValueError):
        return load_untrusted_mapping(text)
    return {}


def _find_default_user(
    records: Iterable[KeyRecord], report: LoginReport, configs: Iterable[Mapping[str, Any]]
) -> str:
    """Return the name by the best evidence, because settings can change after first boot."""
    root_lines = (line for file in report["files"].get("root", ()) for line in file["lines"])
    configured = [
        user["name"]
        for config in configs
        for place, user in list_users({**config, "users": [DEFAULT_USER]}, ())
        if not place
    ]
    names = (
        *(record.default_user for record in records),
        *REDIRECTION.findall("\n".join(root_lines)),
        *configured[-1:],
    )
    return next((name for name in names if name in report["files"]), "")
