"""The errors that end a command, or make it wait."""

from __future__ import annotations

# For an ExecCondition, 1 to 254 skip the start; 255 is a failure, which systemd retries.
REFUSED, FAILED = 1, 255


class FailedError(Exception):
    """An error that ends this boot, with a hint for the operator; the next boot tries again."""

    def __init__(self, reason: str, hint: str = "", kind: str = "") -> None:
        super().__init__(reason)
        self.hint, self.kind = hint, kind


class RefusedError(FailedError):
    """This member must not start with its present data, now or at a later boot."""


class StrangeDataError(FailedError):
    """The data on this machine belongs to another member, or another machine also uses it."""


class LaterError(Exception):
    """A required file is missing. A systemd path unit waits for it, then starts ``run`` again."""

    def __init__(self, reason: str, hint: str, unit: str) -> None:
        super().__init__(reason)
        self.hint, self.unit = hint, unit


class NotYetError(Exception):
    """The reason why an expected condition is not met yet."""
