"""Remove SSH keys on trial: they return unless a new login confirms the removal in time.

The removed lines are on the disk before a file loses them. A systemd unit puts them back after
`TRIAL_SECONDS`, or at the next boot.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from pathlib import Path

from imagegen.on_member.common.contract import KeyEdit
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import link, open_path, write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.ssh_key_files import (
    acting_for,
    divide_key_lines,
    edit_key_file,
    read_key_lines,
)
from imagegen.on_member.common.system import run_systemctl

TRIAL_SECONDS = 90
#: The edits that undo the trial.
UNDO_EDITS = Path("/etc/imagegen/undo-logins.json")
#: Exists while the trial can still be kept. A reboot deletes it.
TRIAL_MARK = Path("/run/imagegen-login-trial")
UNDO_PROGRAM = Path("/usr/local/lib/imagegen/undo-logins")
UNDO_UNIT = Path("/etc/systemd/system/imagegen-undo-logins.service")
UNDO_AT_BOOT = UNDO_UNIT.parent / "multi-user.target.wants" / UNDO_UNIT.name
UNDO_UNIT_TEXT = f"""\
[Unit]
Description=Restore the SSH keys whose removal was not confirmed
After=remote-fs.target nss-user-lookup.target

[Service]
ExecStart=/usr/bin/python3 -I {UNDO_PROGRAM}
Restart=on-failure
RestartSec=30
"""


def begin_key_trial(edits: Sequence[KeyEdit], undo_program: str) -> None:
    """Prepare the undo, and then make the edits."""
    undo_edits = list(map(invert_key_edit, edits))
    write_file(UNDO_PROGRAM, undo_program)
    write_file(UNDO_UNIT, UNDO_UNIT_TEXT)
    link(UNDO_AT_BOOT, f"../{UNDO_UNIT.name}")
    write_file(UNDO_EDITS, json.dumps(undo_edits), 0o600)
    write_file(TRIAL_MARK, "")
    run_systemctl("restart", UNDO_UNIT.name)
    for edit in edits:
        edit_key_file(edit)


def invert_key_edit(edit: KeyEdit) -> KeyEdit:
    """Return the edit that undoes what this one would really change."""
    path = Path(edit["path"])
    with acting_for(edit["account"], path):
        lines = read_key_lines(path)
    lasting, _ = divide_key_lines(lines)
    return {
        "account": edit["account"],
        "path": edit["path"],
        "add": [line for line in edit["remove"] if line in lines],
        "remove": [line for line in edit["add"] if line not in lasting],
    }


def read_undo_edits() -> list[KeyEdit]:
    """Return the edits that will follow unless a trial is kept."""
    return list(json.loads(UNDO_EDITS.read_bytes())) if exists(UNDO_EDITS) else []


def stop_undo_unit() -> None:
    """Keep the unit from running beside the caller. It may have removed itself already."""
    if exists(UNDO_UNIT):
        run_program("systemctl", "stop", UNDO_UNIT.name)


def undo_key_trial() -> None:
    """Put the removed lines back. One file that fails must not keep the others locked."""
    TRIAL_MARK.unlink(missing_ok=True)
    failures = []
    for edit in read_undo_edits():
        try:
            edit_key_file(edit)
        except KeyError:
            continue  # the account was deleted
        except (FailedError, OSError) as error:
            failures.append(str(error))
    if failures:
        hint = f"correct that, or give up these keys: rm {UNDO_EDITS}"
        raise FailedError(f"cannot restore SSH keys: {'; '.join(failures)}", hint)
    end_key_trial()


def end_key_trial() -> None:
    """Leave the files as they are, also after a power cut."""
    if exists(UNDO_EDITS):
        UNDO_EDITS.unlink()
        folder = open_path(UNDO_EDITS.parent)
        os.fsync(folder)
        os.close(folder)
    for path in (TRIAL_MARK, UNDO_AT_BOOT, UNDO_UNIT, UNDO_PROGRAM):
        path.unlink(missing_ok=True)
