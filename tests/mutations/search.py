"""Find the mutants that survive, without a whole run of the tests for each one.

All mutants are planted together, and the failed tests then bisect them. A mutant counts as caught
only if a test fails with just that mutant, and passes without it.
"""

from collections.abc import Callable, Iterator

from tests.mutations.mutant import Mutant

#: Runs tests with some mutants, and returns those that fail.
Runner = Callable[[list[Mutant], list[str]], list[str]]
#: One mutant can make hundreds of tests fail, so each bisection takes only a few of them.
_TESTS_FOR_BISECTION = 4


def find_survivors(run: Runner, mutants: list[Mutant], tests: list[str]) -> list[Mutant]:
    """Return the mutants that these tests do not catch."""
    if not mutants:
        return []
    failed = run(mutants, tests)
    while failed:
        chosen = failed[:: max(1, len(failed) // _TESTS_FOR_BISECTION)]
        if broken := run([], chosen):
            print(f"ignored, because they also fail without a mutant: {broken}", flush=True)
        elif caught := set(_bisect(run, mutants, chosen)):
            return find_survivors(run, [m for m in mutants if m not in caught], failed)
        failed = [test for test in failed if test not in (broken or chosen)]
    return mutants


def _bisect(run: Runner, mutants: list[Mutant], failed: list[str]) -> Iterator[Mutant]:
    if len(mutants) == 1:
        print(f"caught: {mutants[0]}\n  by {failed[0]}", flush=True)
        yield mutants[0]
        return
    middle = len(mutants) // 2
    for half in (mutants[:middle], mutants[middle:]):
        if failed_again := run(half, failed):
            yield from _bisect(run, half, failed_again)
