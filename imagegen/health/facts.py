"""Facts about a cluster: known to be good, known to be bad, or unknown, with the reason.

A missing or unexpected answer does not prove that anything is wrong with the cluster. Such a fact
is unknown, not bad.
"""

from dataclasses import dataclass
from enum import StrEnum
from functools import partial


class Known(StrEnum):
    """Whether a fact is known, and good or bad."""

    GOOD = "good"
    BAD = "bad"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Fact:
    """A fact about a cluster or a member; ``why`` says how it is known, or why it is not."""

    known: Known
    why: str

    @property
    def is_good(self) -> bool:
        """Tell whether the fact is known to be good."""
        return self.known is Known.GOOD

    @property
    def is_known(self) -> bool:
        """Tell whether the fact is known to be good or bad."""
        return self.known is not Known.UNKNOWN

    @property
    def is_bad(self) -> bool:
        """Tell whether the fact is known to be bad."""
        return self.known is Known.BAD

    def to_json(self) -> dict[str, str]:
        """Return the fact for ``--json``."""
        return {"known": str(self.known), "why": self.why}


# Create a fact, with its ``why``.
good = partial(Fact, Known.GOOD)
bad = partial(Fact, Known.BAD)
unknown = partial(Fact, Known.UNKNOWN)
