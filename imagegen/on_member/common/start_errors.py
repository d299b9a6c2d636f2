"""The errors that keep etcd from starting, and the start check's exit statuses for them."""

from __future__ import annotations

from imagegen.on_member.common.errors import FailedError

# For an ExecCondition, 1 to 254 skip the start; 255 is a failure, which systemd retries.
REFUSED, FAILED = 1, 255


class RefusedError(FailedError):
    """This member must not start with its present data, now or at a later boot."""


class StrangeDataError(FailedError):
    """The data on this machine belongs to another member, or another machine also uses it."""


class LaterError(Exception):
    """A required file is missing. A systemd path unit waits for it, then starts ``run`` again."""

    def __init__(self, reason: str, hint: str, unit: str) -> None:
        super().__init__(reason)
        self.hint, self.unit = hint, unit
