"""Check a seed for cloud-init's ConfigDrive datasource, in the format of OpenStack."""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from imagegen.inspection.seed.findings import Findings, SeedOutcome, sanitize_text

LABELS = ("config-2", "CONFIG-2")
USER_DATA = "user_data"
_META_DATA = "meta_data.json"
_OPTIONAL = ("network_data.json", "vendor_data.json", "vendor_data2.json")
_LATEST = "openstack/latest"
#: The folders of the oldest and the newest version of the format that cloud-init reads.
_VERSIONS = ("openstack/2012-08-10", "openstack/2018-08-27")


def choose_folder(names: Iterable[str]) -> str:
    """Return the folder that cloud-init reads. It prefers a version that it knows to `latest`."""
    dated = (match[1] for name in names if (match := re.match(r"(openstack/[0-9-]{10})/", name)))
    return max((name for name in dated if _VERSIONS[0] <= name <= _VERSIONS[1]), default=_LATEST)


def check_label(label: str, findings: Findings) -> None:
    """Report a volume label that cloud-init does not recognize as a config drive."""
    if label not in LABELS:
        findings.add_unknown(
            f"the volume label is {sanitize_text(label) or 'empty'}: cloud-init finds this config "
            "drive only if the VM image is configured for the ConfigDrive datasource",
            f"build the drive with the volume label {LABELS[0]}",
            seed=True,
        )


def read_drive(
    files: Mapping[str, bytes], folder: str, findings: Findings
) -> tuple[dict[str, Any], dict[str, SeedOutcome]]:
    """Check the JSON files. Return the meta-data under NoCloud's keys, and each file's outcome."""
    name = f"{folder}/{_META_DATA}"
    if name not in files:
        hint = 'add it, with at least {"uuid": "a-unique-id"}'
        findings.add_seed_error(f"{name} is missing", hint)
        return {}, {}
    outcomes = {name: SeedOutcome.USED}
    meta_data = _parse_json(files[name], findings.at(name), dict)
    if meta_data is not None:
        _check_meta_data(meta_data, files, findings.at(name))
    for name in sorted(files.keys() & {f"{folder}/{name}" for name in _OPTIONAL}):
        value = _parse_json(files[name], findings.at(name), dict, list, str)
        outcomes[name] = SeedOutcome.UNKNOWN if value else SeedOutcome.USED
    if f"{folder}/{USER_DATA}" not in files:
        others = (name for name in files if re.search(r"(?i)user.?data", name))
        if other := sanitize_text(next(others, "")):
            message = f"{folder}/{USER_DATA} is missing; cloud-init does not read {other}"
            findings.add_error(message, f"rename it to {folder}/{USER_DATA}")
    values = meta_data or {}
    return {"instance-id": values.get("uuid"), "local-hostname": values.get("hostname")}, outcomes


def _parse_json(content: bytes, findings: Findings, *types: type) -> Any:
    """Return the value of a file, or None after reporting that cloud-init rejects it."""
    try:
        value = json.loads(content.decode())
    except RecursionError:
        findings.add_unknown("not checked: it is nested too deeply", "simplify it", seed=True)
        return None
    except ValueError as error:
        line = f" (line {error.lineno})" if isinstance(error, json.JSONDecodeError) else ""
        hint = "use JSON, not YAML, and save it as UTF-8 without a byte order mark"
        findings.add_seed_error(f"not valid JSON{line}", hint)
        return None
    if not isinstance(value, types):
        findings.add_seed_error("not a JSON object", 'write {"key": "value", ...}')
        return None
    return value


def _check_meta_data(
    meta_data: Mapping[str, Any], files: Mapping[str, bytes], findings: Findings
) -> None:
    if "uuid" not in meta_data:
        hint = 'add "uuid": "a-unique-id"; it is the instance-id'
        findings.add_seed_error("uuid is missing", hint)
    listed = meta_data.get("files")
    for entry in (*(listed if isinstance(listed, list) else ()), meta_data.get("network_config")):
        if isinstance(entry, dict) and entry.keys() & {"path", "content_path"}:
            name = f"openstack/{str(entry.get('content_path', '')).lstrip('/')}"
            if name not in files:
                hint = "add the file, or correct content_path"
                findings.add_seed_error(f"{sanitize_text(name)} is missing", hint)
