"""Name the choices of a build that the store remembers."""

from enum import StrEnum


class Remembered(StrEnum):
    """A value of the option --forget. Each has the name of the option that makes the choice."""

    TARGET = "target"
    #: With the consent of --allow-secrets-over-network.
    SECRETS = "secrets"
    ENCODING = "encoding"
    LIMIT = "limit"
    SEED_URL = "seed-url"
    FOR = "for"
    TEMPLATES = "templates"
