"""How members get their private keys."""

from enum import StrEnum


class Secrets(StrEnum):
    """The ways to deliver private keys to a member."""

    #: In user-data, with everything else.
    EMBED = "embed"
    #: On a separate disk.
    SPLIT = "split"
    #: As files that the operator copies to the member.
    EXTERNAL = "external"
