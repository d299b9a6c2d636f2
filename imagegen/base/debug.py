"""Log actions with their durations, for ``--debug``."""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager

#: Messages name an action and its destination. They never contain the data that is transferred.
LOGGER = logging.getLogger("imagegen")


def log_end(action: str, outcome: str, started: float) -> None:
    """Log how an action has ended. ``started`` is from ``time.monotonic``."""
    LOGGER.debug("%s: %s after %.3f s", action, outcome, time.monotonic() - started)


@contextmanager
def log_duration(action: str) -> Iterator[None]:
    """Log how long an action takes, and the type of its error."""
    started, outcome = time.monotonic(), "ended"
    try:
        yield
    except Exception as error:
        outcome = type(error.__cause__ or error).__name__
        raise
    finally:
        log_end(action, outcome, started)
