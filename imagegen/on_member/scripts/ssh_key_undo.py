"""Restore the SSH keys of a trial that nobody has confirmed. Its systemd unit runs this."""

from __future__ import annotations

import time

from imagegen.on_member.common.paths import exists
from imagegen.on_member.scripts.ssh_key_trial import TRIAL_MARK, TRIAL_SECONDS, undo_key_trial


def undo_when_due() -> None:
    """Wait for the end of the trial, unless the machine has rebooted."""
    if exists(TRIAL_MARK):
        time.sleep(TRIAL_SECONDS)
    undo_key_trial()


if __name__ == "__main__":
    undo_when_due()
