"""Tell the timers of a member who the other members are. Nothing else changes."""

from __future__ import annotations

import hashlib
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import MemberListConfig, ScriptResult
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.scripts.script import run_script
from imagegen.on_member.scripts.stamp import check_stamp


def update_member_list(config: MemberListConfig, _folder: Path, _option: bool) -> ScriptResult:
    """Edit the member's own files, because the spec may have edits that it must not get yet."""
    check_stamp(config)
    digests = {}
    for path, edit in ((config["renewal"], set_other_urls), (config["backup"], set_creator)):
        if digest := edit_settings(Path(path), config, edit):
            digests[path] = digest
    return {"state": "done", "digests": digests}


def edit_settings(
    path: Path, config: MemberListConfig, edit: Callable[[Any, MemberListConfig], None]
) -> str:
    """Edit a timer's configuration, and return its digest; empty if the member lacks the timer."""
    if not (before := read_file(path)):
        return ""
    try:
        settings = json.loads(before)
        edit(settings, config)
    except (ValueError, KeyError, TypeError):
        raise FailedError(f"{path} is damaged, or from an earlier version") from None
    after = (json.dumps(settings, indent=1) + "\n").encode()
    if after != before:
        write_file(path, after)
    return hashlib.sha256(after).hexdigest()


def set_other_urls(renewal: Any, config: MemberListConfig) -> None:
    """List the present members. Those that stay keep their URLs."""
    server, peer = renewal["own_urls"].values()
    known = {url: entry for entry in renewal["other_urls"] for url in entry}
    renewal["other_urls"] = [
        known.get(other["peer_url"]) or {other["http_url"]: server, other["peer_url"]: peer}
        for other in config["others"]
    ]


def set_creator(backup: Any, config: MemberListConfig) -> None:
    """Let only the first member create the repository."""
    backup["creates_repository"] = config["is_first"] and not backup["is_local"]


if __name__ == "__main__":
    sys.exit(run_script(update_member_list))
