"""The errors that keep etcd from starting, and the start check's exit statuses for them."""

from __future__ import annotations

from imagegen.on_member.common.errors import FailedError

# For an ExecCondition, 1 to 254 skip the start; 255 is a failure, which systemd retries.
REFUSED, FAILED = 1, 255


class RefusedError(FailedError):
    """This member must not start with its present data, now or at a later boot."""


class StrangeDataError(FailedError):
    """The data on this machine belongs to another member, or another machine also uses it."""
