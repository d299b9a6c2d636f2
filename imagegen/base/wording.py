"""Wording that messages share."""


def format_count(number: int, noun: str, plural: str = "") -> str:
    """Format a number with its noun, as in ``1 error`` or ``2 errors``.

    Pass ``plural`` if it is not the noun with an s.
    """
    return f"{number} {noun if number == 1 else plural or f'{noun}s'}"
