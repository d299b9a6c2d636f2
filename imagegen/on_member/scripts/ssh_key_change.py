"""Change the SSH keys of this member, in steps that imagegen takes one after another.

add    record the spec's keys, and add the missing ones, which cannot lock anybody out
try    remove and restrict keys, on trial
keep   a new login has worked: record the removals as confirmed
undo   it has not
"""

from __future__ import annotations

import sys
from pathlib import Path

from imagegen.on_member.common.contract import KeyChangeConfig, ScriptResult
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.ssh_key_files import KEY_RECORD, edit_key_file
from imagegen.on_member.scripts.script import run_script
from imagegen.on_member.scripts.ssh_key_trial import (
    TRIAL_MARK,
    TRIAL_SECONDS,
    begin_key_trial,
    end_key_trial,
    stop_undo_unit,
    undo_key_trial,
)
from imagegen.on_member.scripts.stamp import check_stamp
from imagegen.on_member.scripts.state_copy import update_kept_state


def change_ssh_keys(config: KeyChangeConfig, _folder: Path, _option: bool) -> ScriptResult:
    """Take one step. Each except `keep` first undoes an unfinished trial."""
    step = config["step"]
    stop_undo_unit()
    if step == "keep" and exists(TRIAL_MARK):
        end_key_trial()
        save_key_record(config)
        return {"state": "done"}
    undo_key_trial()
    if step == "keep":  # the login may have worked only because the old keys were back
        message = f"the new login took more than {TRIAL_SECONDS} s, so the old SSH keys are back"
        raise FailedError(message, "run this command again")
    if step == "add":
        check_stamp(config)
        save_key_record(config)
        for edit in config["edits"]:
            edit_key_file(edit)
    elif step == "try":
        check_stamp(config)
        begin_key_trial(config["edits"], config["undo_program"])
    return {"state": "done"}


def save_key_record(config: KeyChangeConfig) -> None:
    """Write the member's record, also beside its data."""
    write_file(locate(config, KEY_RECORD), config["record"])
    update_kept_state(config)


if __name__ == "__main__":
    sys.exit(run_script(change_ssh_keys))
