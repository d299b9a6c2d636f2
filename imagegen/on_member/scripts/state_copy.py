"""Update the copy beside the member's data after a script has changed the root disk."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from imagegen.on_member.common.contract import ScriptConfig
from imagegen.on_member.common.data import has_separate_data
from imagegen.on_member.common.kept_state import keep_state
from imagegen.on_member.common.paths import CONFIG, locate
from imagegen.on_member.scripts.detached import run_detached

DISK_PATIENCE = 2  # seconds to wait for the data disk, which may have stalled


def update_kept_state(config: ScriptConfig, earlier_stamps: Sequence[str] = ()) -> None:
    """Copy the member's public files beside its data, if the first-boot program reads them."""
    with suppress(OSError, ValueError, TypeError, KeyError):  # a plain member, or a damaged file
        member = json.loads(locate(config, CONFIG.lstrip("/")).read_text())
        if has_separate_data(member):
            run_detached(partial(keep_state, config, earlier_stamps), DISK_PATIENCE)
