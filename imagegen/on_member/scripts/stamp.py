"""Keep an old script, or a script from an old copy of the store, from changing this member.

The first line of the stamp's file has the ID of the last change. A script adds a line with the time
and its command before it changes anything, and the line "done" at its end.
"""

from __future__ import annotations

import re
import time
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import ChangeConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file


def describe_newer_change(config: ChangeConfig) -> str:
    """Return the member's last change if this script does not know it, else an empty text."""
    text = read_file(config["stamp"]["path"]).decode(errors="replace")
    stamp = re.match(r"([0-9a-f]+)\n(?:behind .*)?(.*)", text)
    if not stamp or stamp[1] in config["stamp"]["known"]:
        return ""
    return stamp[2] or "its seed"


def check_stamp(config: ChangeConfig) -> None:
    """Refuse a member that has a change which this script could revert."""
    if change := describe_newer_change(config):
        step = "write the script again"
        if command := config["stamp"].get("rewrite"):
            step = f"to get a new script, run `{command}`"
        raise FailedError(
            f"this member has a newer change than this script: {change}",
            f"{step} with the newest copy of the store. If that copy is lost, see"
            " `imagegen docs store the-newest-copy-is-lost`",
            kind="outdated-script",
        )


def leave_stamp(config: ChangeConfig, *, is_done: bool = False) -> None:
    """Record that this script changes the member, or has finished."""
    stamp = config["stamp"]
    if not stamp["id"]:
        return
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    lines = [stamp["id"], f"{now} {stamp['command']}"]
    if is_done:
        lines.append("done")
    write_file(Path(stamp["path"]), "".join(f"{line}\n" for line in lines))
