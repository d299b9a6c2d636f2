"""Explain a restart of etcd that has exceeded its time limit."""

from __future__ import annotations

from contextlib import suppress

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.system import show_unit
from imagegen.on_member.scripts.journal import explain_exit


class RestartTimeoutError(FailedError):
    """etcd may still be starting, so a script must neither restart it nor roll back."""

    def __init__(self, seconds: int, trouble: str = "") -> None:
        state = "is not healthy"
        if read_etcd_property("ActiveState") == "deactivating":
            state = "has not stopped"
        cause = trouble or f"last message: {read_last_message()}"
        super().__init__(
            f"etcd {state} after {seconds} s ({cause})",
            "systemd keeps trying, and nothing was rolled back. To check the member's disk, address"
            " and links, run: imagegen status SPEC --ssh",
            kind="restart-timeout",
        )


def read_etcd_property(name: str) -> str:
    """Return a property of etcd's unit; an empty text if systemd does not answer."""
    with suppress(FailedError, OSError):
        return show_unit("etcd", name)[name]
    return ""


def read_last_message() -> str:
    """Return the last error of etcd, or of its start check."""
    with suppress(OSError):
        if invocation := read_etcd_property("InvocationID"):
            return explain_exit(invocation)
    return "its log is not available"
