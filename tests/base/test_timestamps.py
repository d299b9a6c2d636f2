"""Timestamps are written in UTC and read with any offset."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from imagegen.base.timestamps import format_timestamp, parse_timestamp


def test_an_instant_is_written_in_utc():
    """The offset of the datetime does not matter."""
    instant = datetime(2026, 12, 1, 1, 30, tzinfo=timezone(timedelta(hours=2)))
    assert format_timestamp(instant) == "2026-11-30T23:30:00Z"


def test_a_formatted_timestamp_is_parsed_again():
    """Seconds are preserved."""
    instant = datetime(2026, 12, 1, 23, 59, 59, tzinfo=UTC)
    assert parse_timestamp(format_timestamp(instant)) == instant


@pytest.mark.parametrize(
    "text", ["2026-12-01T00:00:00", "yesterday", "0001-01-01T00:00:00+14:00", "2026-12-01"]
)
def test_ambiguous_timestamps_are_rejected(text):
    """Without an offset, the instant depends on the time zone of the reader."""
    with pytest.raises(ValueError):  # noqa: PT011  # the cause is in the argument
        parse_timestamp(text)
