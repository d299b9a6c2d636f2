"""Let days pass for commands, scripts and simulated members, so that certificates expire."""

import sys
import time
from datetime import UTC, datetime, timedelta

import pytest

from tests.harness.simulation.etcd import is_trusted
from tests.helpers.command import import_all_modules


class Calendar:
    """The date that the command line and the simulation see."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._skipped, real_time = timedelta(), time.time

        class Shifted(datetime):
            @classmethod
            def now(cls, tz=UTC):
                return datetime.fromtimestamp(time.time(), tz)

        patch.setattr(time, "time", lambda: real_time() + self._skipped.total_seconds())
        import_all_modules()
        for name, module in tuple(sys.modules.items()):
            reads_clock = name.startswith(("imagegen.cli.", f"{__package__}.")) and name != __name__
            if reads_clock and vars(module).get("datetime") is datetime:
                patch.setattr(module, "datetime", Shifted)

    def skip(self, *, days: float) -> None:
        self._skipped += timedelta(days=days)
        is_trusted.cache_clear()
