"""The errors that end a command, or make it wait."""

from __future__ import annotations


class FailedError(Exception):
    """An error that ends this boot, with a hint for the operator; the next boot tries again."""

    def __init__(self, reason: str, hint: str = "", kind: str = "") -> None:
        super().__init__(reason)
        self.hint, self.kind = hint, kind


class NotYetError(Exception):
    """The reason why an expected condition is not met yet."""
