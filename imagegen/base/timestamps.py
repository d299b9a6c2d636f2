"""RFC 3339 timestamps, and the warning period before a certificate expires."""

from datetime import UTC, datetime, timedelta

#: Warn of certificates that expire within this time.
SOON = timedelta(days=60)


def format_timestamp(instant: datetime) -> str:
    """Format an instant in UTC and whole seconds, such as ``2026-12-01T00:00:00Z``."""
    return instant.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def parse_timestamp(text: str) -> datetime:
    """Parse an RFC 3339 timestamp with an offset, and convert it to UTC.

    Raises:
        ValueError: the text is not such a timestamp, or its year in UTC is not from 1 to 9999.
    """
    instant = datetime.fromisoformat(text)
    if instant.tzinfo is None:
        raise ValueError("the offset from UTC is missing")
    try:
        return instant.astimezone(UTC)
    except OverflowError:
        raise ValueError("the year in UTC must be between 1 and 9999") from None
