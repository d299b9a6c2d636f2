"""imagegen.base.transfer: the progress of long transfers."""

from itertools import count

from imagegen.base.transfer import report_pieces


def test_only_a_long_transfer_is_reported():
    lines, seconds = [], count()
    pieces = [bytes(1 << 20)] * 7
    assert list(report_pieces(pieces, lines.append, lambda: next(seconds), 7 << 20)) == pieces
    assert lines == ["copied 5 of 7 MiB"]
