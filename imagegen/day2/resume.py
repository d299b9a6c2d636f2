"""Remember which members an interrupted restart or reboot has already reached."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from imagegen.base.files import replace_file
from imagegen.base.problems import explain_os_errors

#: After this time, the same command is a new request, and no longer continues an old one.
VALIDITY = timedelta(hours=24)


class UnfinishedRun:
    """A file in the store's directory that records a mark for each member before the run.

    A mark changes when the member restarts, as the ID of its boot does. So the file also shows what
    has happened after the operator's machine has lost its connection.
    """

    def __init__(self, store: Path, action: str) -> None:
        self._path = store / f".unfinished-{action}"

    def begin(self, marks: Mapping[str, str], now: datetime) -> set[str]:
        """Begin a run, or resume one for the same members. Return the members already changed."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            saved = json.loads(self._path.read_text())
            is_recent = now - datetime.fromisoformat(saved["at"]) < VALIDITY
            if is_recent and saved["marks"].keys() == marks.keys():
                return {name for name, mark in marks.items() if mark != saved["marks"][name]}
        with explain_os_errors(self._path, "cannot write"):
            replace_file(self._path, json.dumps({"at": now.isoformat(), "marks": marks}).encode())
        return set()

    def finish(self) -> None:
        """Forget the run, so that the same command changes all members again."""
        self._path.unlink(missing_ok=True)
