"""Wait for an event."""

import time
from collections.abc import Callable


def eventually[Result](
    condition: Callable[[], Result], what: str = "", *, seconds: float = 180
) -> Result:
    """Wait until a condition is true, and return its value. ``what`` describes it for the error."""
    end = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < end, f"not within {seconds:.0f} s: {what}"
        time.sleep(0.05)
    return result
