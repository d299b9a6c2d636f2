"""Keep a member's public files beside its data, so that an old root disk cannot take it back.

The copy has etcd's settings, its CAs, CRLs and certificates, the public SSH keys, and the stamps
that the member has left behind. It has no secret. It is inside `member`, so that it moves and ends
with the data.

A root disk takes from the copy each CRL that revokes more than its own. It takes the other files
only once, and only if its stamp is an earlier one, so a newer seed always wins. If something stays
behind, such as a certificate whose key is missing, the stamp stays too. It then gets the line
"behind", which `imagegen status` reports.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.certificates import install_certificate, read_file, read_key
from imagegen.on_member.common.crls import is_exact, list_certificates
from imagegen.on_member.common.data import KEPT_STATE
from imagegen.on_member.common.environment import ENV_LINE, edit_environment, parse_environment
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_path, write_file
from imagegen.on_member.common.going_back import list_lost_revocations
from imagegen.on_member.common.hazards import QUOTA, read_quota_limit
from imagegen.on_member.common.kept_keys import (
    compose_kept_keys,
    has_older_keys,
    has_unconfirmed_keys,
)
from imagegen.on_member.common.openssl import is_intact_certificate, is_key_of
from imagegen.on_member.common.own_keys import KEY_ERRORS, read_key_record, take_key_record
from imagegen.on_member.common.paths import exists, locate

CRL_VARIABLES = ("ETCD_CLIENT_CRL_FILE", "ETCD_PEER_CRL_FILE")
CA_VARIABLES = ("ETCD_TRUSTED_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE")
CERTIFICATE_VARIABLES = ("ETCD_CERT_FILE", "ETCD_PEER_CERT_FILE")
#: The variables that no script changes.
FIXED_VARIABLE = re.compile(r"ETCD_(NAME|INITIAL_\w+|DATA_DIR|WAL_DIR)")
#: The variables that must fit the root disk's network and files.
MACHINE_VARIABLE = re.compile(r"ETCD_(\w+_URLS|(PEER_)?(CERT|KEY|TRUSTED_CA)_FILE)")
#: Whatever is wrong with the copy or its disk must not stop etcd or a repair.
STATE_ERRORS = (FailedError, OSError, ValueError, KeyError, TypeError)


class RootDisk:
    """The settings and the stamp on a member's root disk."""

    def __init__(self, config: Mapping[str, Any]) -> None:
        self.config = config
        self.settings_path = locate(config, "etc/default/etcd")
        self.stamp_path = locate(config, "etc/imagegen/stamp")
        self.settings = self.settings_path.read_text(errors="replace")
        self.variables = parse_environment(self.settings)
        self.stamp = read_file(self.stamp_path).decode(errors="replace")
        self.copy_path = Path(self.variables["ETCD_DATA_DIR"], "member", KEPT_STATE)

    def is_behind(self, kept: Mapping[str, Any]) -> bool:
        """Tell whether the member has left this disk's stamp behind."""
        own = get_stamp_id(self.stamp)
        return bool(kept) and own in kept["known"] and own != get_stamp_id(kept["stamp"])

    def has_older_keys(self, kept: Mapping[str, Any]) -> bool:
        """Tell whether the member has changed its SSH keys after those of this disk."""
        is_known = get_stamp_id(self.stamp) in kept.get("known", ())
        return is_known and has_older_keys(
            self.config, kept.get("logins", {}), self.is_behind(kept)
        )

    def read_public_file(self, variable: str) -> bytes:
        """Return the file that a variable names, without a key. Of the CRLs, only imagegen's."""
        path = self.variables.get(variable, "")
        if variable in CRL_VARIABLES:
            return read_file(path) if path.endswith("-crl.der") else b""
        return b"".join(list_certificates(read_file(path)))


def keep_newest_state(config: Mapping[str, Any]) -> str:
    """Give the root disk and the copy the newer of their states. Return what was taken, if any."""
    result = ""
    with suppress(*STATE_ERRORS):
        root = RootDisk(config)
        if (kept := read_kept_state(root.copy_path)) and take_back(root, kept):
            result = f"this root disk was out of date; took newer files from {root.copy_path}"
    keep_state(config)
    return result


def keep_state(config: Mapping[str, Any], earlier_stamps: Iterable[str] = ()) -> None:
    """Update the copy, unless it is newer. Before etcd's first start, its folder is missing."""
    with suppress(*STATE_ERRORS):
        root = RootDisk(config)
        kept = read_kept_state(root.copy_path)
        if root.is_behind(kept) or not exists(root.copy_path.parent):
            return
        files = {}
        for variable in (*CRL_VARIABLES, *CA_VARIABLES, *CERTIFICATE_VARIABLES):
            content, earlier = root.read_public_file(variable), get_kept_file(kept, variable)
            if variable in CRL_VARIABLES and content and is_longer_crl(earlier, content):
                content = earlier
            files[variable] = base64.b64encode(content).decode()
        known = {*kept.get("known", ()), *earlier_stamps, get_stamp_id(root.stamp)} - {""}
        logins = kept.get("logins", {})
        state = {
            "logins": logins if root.has_older_keys(kept) else compose_kept_keys(config, logins),
            "stamp": root.stamp,
            "known": sorted(known),
            "settings": root.settings,
            "files": files,
        }
        if state != kept:
            text = json.dumps(state)
            checked = {"sha256": hashlib.sha256(text.encode()).hexdigest(), "state": state}
            write_file(root.copy_path, json.dumps(checked), 0o600)


def read_kept_state(path: Path) -> dict[str, Any]:
    """Return the copy, if it is intact and root has written it. Its folder belongs to etcd."""
    with suppress(*STATE_ERRORS), os.fdopen(open_path(path), "rb") as file:
        if os.fstat(file.fileno()).st_uid == os.geteuid():
            copy = json.load(file)
            if hashlib.sha256(json.dumps(copy["state"]).encode()).hexdigest() == copy["sha256"]:
                return dict(copy["state"])
    return {}


def take_back(root: RootDisk, kept: Mapping[str, Any]) -> bool:
    """Install what the copy has and the root disk lacks. Return whether there was anything."""
    wanted = parse_environment(kept["settings"])
    crls = [name for name in CRL_VARIABLES if take_crl(root, name, kept, wanted)]
    names = {name for name in crls if name not in root.variables}
    needs_keys = root.has_older_keys(kept)
    has_keys = not needs_keys or take_ssh_keys(root, kept["logins"]["record"])
    # After the first time, a difference may be a repair by hand, or a renewal.
    mark = f"{get_stamp_id(root.stamp)}\nbehind {get_stamp_id(kept['stamp'])}\n"
    if not root.is_behind(kept) or root.stamp == mark:
        take_settings(root, kept, names)
        return bool(crls) or needs_keys
    taken = [take_certificates(root, v, kept) for v in (*CERTIFICATE_VARIABLES, *CA_VARIABLES)]
    changed = {
        name
        for name in {*wanted, *root.variables}
        if wanted.get(name) != root.variables.get(name) and not FIXED_VARIABLE.fullmatch(name)
    }
    names |= select_settings(root, wanted, changed)
    take_settings(root, kept, names)
    # The stamp is last, so that the next start continues after a power cut.
    is_complete = has_keys and all(taken) and names >= changed
    write_file(root.stamp_path, kept["stamp"] if is_complete else mark)
    return True


def take_ssh_keys(root: RootDisk, record: Mapping[str, Any]) -> bool:
    """Install the copy's SSH keys, and make its removals. Return whether nothing is left behind."""
    with suppress(*KEY_ERRORS):
        own = read_key_record(root.config)
        take_key_record(root.config, record)
        return not has_unconfirmed_keys(own, record)
    return False


def select_settings(root: RootDisk, wanted: Mapping[str, str], changed: set[str]) -> set[str]:
    """Return the changed variables to take: all or none, because etcd may reject a part of them."""
    allowed = {name for name in changed if may_be_taken(name, wanted.get(name, ""))}
    usable = {name for name in allowed if has_named_files(wanted.get(name, ""))}
    if usable == allowed:
        return allowed
    independent = set(CRL_VARIABLES)
    if read_quota_limit(wanted) > read_quota_limit(root.variables):
        independent.add(QUOTA)  # one member with a small quota stops the writes of all
    return usable & independent


def take_settings(root: RootDisk, kept: Mapping[str, Any], names: set[str]) -> None:
    """Give these variables the lines that they have in the copy."""
    if names:
        lines = {line["key"]: line[0].strip() for line in ENV_LINE.finditer(kept["settings"])}
        text = edit_environment(root.settings, {n: lines.get(n, "") for n in sorted(names)})
        status = root.settings_path.stat()
        write_file(root.settings_path, text, status.st_mode & 0o777, (status.st_uid, status.st_gid))


def take_crl(
    root: RootDisk, variable: str, kept: Mapping[str, Any], wanted: Mapping[str, str]
) -> bool:
    """Install the copy's CRL if it revokes more, or if the root disk is behind and has none."""
    new, path = get_kept_file(kept, variable), root.variables.get(variable) or wanted.get(variable)
    if not (new and path and path.endswith("-crl.der")):
        return False
    if variable in root.variables:
        is_better = is_longer_crl(new, read_file(path))
    else:
        is_better = is_longer_crl(new, b"") or (root.is_behind(kept) and is_exact("crl", new))
    if is_better:
        write_file(Path(path), new)
    return is_better


def take_certificates(root: RootDisk, variable: str, kept: Mapping[str, Any]) -> bool:
    """Install the copy's CAs, or its certificate for a present key. Return False if they stay."""
    new, path = get_kept_file(kept, variable), Path(root.variables[variable])
    if new == root.read_public_file(variable):
        return True
    if not is_intact_certificate(new):
        return False
    if variable in CA_VARIABLES:
        write_file(path, new)
        return True
    key = Path(root.variables[variable.replace("_CERT_", "_KEY_")])
    if has_key := is_key_of(new, read_key(path, key)):
        install_certificate(path, new, key)
    return has_key


def may_be_taken(variable: str, value: str) -> bool:
    """Tell whether a setting neither depends on the machine, nor turns a CRL off."""
    return not (MACHINE_VARIABLE.fullmatch(variable) or (variable in CRL_VARIABLES and not value))


def has_named_files(value: str) -> bool:
    """Tell whether each file in the value of a setting exists."""
    return all(exists(Path(path)) for path in re.findall(r"(?:^|[=,])(/[^,]+)", value))


def is_longer_crl(new: bytes, old: bytes) -> bool:
    """Tell whether an intact CRL has all entries of another one, and more."""
    if not new or new == old or not is_exact("crl", new):
        return False
    return bool(list_lost_revocations(old, new)) and not list_lost_revocations(new, old)


def get_kept_file(kept: Mapping[str, Any], variable: str) -> bytes:
    """Return the copy of the file that a variable names; empty if there is none."""
    return base64.b64decode(kept.get("files", {}).get(variable, ""))


def get_stamp_id(stamp: str) -> str:
    """Return the ID in the text of a stamp."""
    return stamp.partition("\n")[0]
