"""Apply a function to many items in parallel, such as the clusters of a fleet."""

import concurrent.futures
import multiprocessing
import sys
from collections.abc import Callable, Iterator, Sequence
from signal import SIG_BLOCK, SIG_IGN, SIG_UNBLOCK, SIGINT, pthread_sigmask, signal


def map_parallel[Item, Result](
    work: Callable[[Item], Result], items: Sequence[Item], *, jobs: int = 1
) -> Iterator[Result]:
    """Yield ``work(item)`` for each item, in order, using up to ``jobs`` processes.

    Results are yielded while later items are still being processed, so memory use does not grow
    with the number of items. With more than one job, ``work``, items and results must be picklable.
    """
    if jobs <= 1 or len(items) <= 1:
        yield from map(work, items)
        return
    # Process the first item here, so that workers inherit the filled caches, such as templates.
    first, *remaining = items
    yield work(first)
    # Python's default would run the caller's script again in each worker.
    context = multiprocessing.get_context("fork" if sys.platform == "linux" else None)
    # Workers ignore Ctrl-C and finish their current item; the pool cancels the rest.
    pool = concurrent.futures.ProcessPoolExecutor(
        min(jobs, len(remaining)), context, signal, (SIGINT, SIG_IGN)
    )
    try:
        futures: list[concurrent.futures.Future[Result]] = []
        for item in remaining:
            # A new worker must not receive Ctrl-C before it has begun to ignore the signal.
            pthread_sigmask(SIG_BLOCK, {SIGINT})
            futures.append(pool.submit(work, item))
            pthread_sigmask(SIG_UNBLOCK, {SIGINT})
            if len(futures) >= 4 * jobs:
                yield futures.pop(0).result()
        for future in futures:
            yield future.result()
    finally:
        pool.shutdown(cancel_futures=True)
