"""Write at a steady rate, whatever happens to the cluster, and record the results.

    python -m tests.harness.writer CLIENT-DIRECTORY LOG URL...

Each write has its own key. If a member does not acknowledge it, the writer tries every other one,
after a pause for an election, because the second member may restart next. A write that no member
acknowledges counts as failed and is not repeated. The log has a line for each write: its number and
the number of attempts, or 0 if it failed. Writers that run at the same time need numbers of their
own, which begin at the variable FIRST_NUMBER.
"""

import os
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller
from tests.health.writes import put

PREFIX = "/steady/"
#: Seconds between writes.
PACE = 0.25
#: Seconds between attempts: etcd's election timeout. Without a leader, every member answers with an
#: error at once.
RETRY_AFTER = 1.0
#: Seconds; emulated machines are slow.
TIMEOUT = 10.0


def main(client: Path, log: Path, urls: Sequence[str]) -> None:
    """Write until the process is stopped."""
    caller = Caller(
        client / "ca.pem", client / "client.pem", client / "client-key.pem", timeout=TIMEOUT
    )
    with log.open("a", buffering=1) as lines:
        for number in count(int(os.environ.get("FIRST_NUMBER", 0))):
            began = time.monotonic()
            lines.write(f"{number} {_try_members(caller, urls, number)}\n")
            time.sleep(max(0.0, PACE - (time.monotonic() - began)))


def _try_members(caller: Caller, urls: Sequence[str], number: int) -> int:
    for tries in range(1, len(urls) + 1):
        if tries > 1:
            time.sleep(RETRY_AFTER)
        try:
            put(caller, urls[(number + tries) % len(urls)], f"{PREFIX}{number}", str(number))
        except ImagegenError:
            continue
        return tries
    return 0


@dataclass(frozen=True)
class Writes:
    """The results of the writes in a period."""

    acknowledged: frozenset[int]
    retried: int
    failed: int

    def __str__(self) -> str:
        return (
            f"{len(self.acknowledged)} writes acknowledged, {self.retried} of them at a later "
            f"try, {self.failed} not"
        )


class Writer:
    """The log of a running writer."""

    def __init__(self, log: Path) -> None:
        self._log = log

    def writes(self) -> Writes:
        """Return the results of all writes so far."""
        # The last line may be incomplete.
        lines = [line.split() for line in self._log.read_text().split("\n")[:-1]]
        tries = {int(number): int(tries) for number, tries in lines}
        return Writes(
            acknowledged=frozenset(number for number, n in tries.items() if n),
            retried=sum(n > 1 for n in tries.values()),
            failed=sum(not n for n in tries.values()),
        )


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])
