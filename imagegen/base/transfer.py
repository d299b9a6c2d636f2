"""Report the progress of a long transfer."""

from collections.abc import Callable, Iterable, Iterator

#: Seconds between two reports. A shorter transfer has none.
REPORT_EVERY = 5.0


def describe_transfer(done: int, total: int = 0) -> str:
    """Return how many bytes were transferred, and of how many if that is known."""
    return f"copied {done >> 20}{f' of {total >> 20}' if total else ''} MiB"


def report_pieces(
    pieces: Iterable[bytes],
    say: Callable[[str], object],
    clock: Callable[[], float],
    total: int = 0,
) -> Iterator[bytes]:
    """Yield the pieces of a transfer, and tell ``say`` from time to time how far it has come."""
    done, reported = 0, clock()
    for piece in pieces:
        yield piece
        done += len(piece)
        if clock() - reported >= REPORT_EVERY:
            say(describe_transfer(done, total))
            reported = clock()
