"""Plant a seeded sample of bugs, and list those that `make test` does not catch."""

import argparse
import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain, groupby
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.conftest import ROOT
from tests.mutations.checkout import Checkout
from tests.mutations.mutant import Mutant
from tests.mutations.sample import PACKAGES, draw_mutants
from tests.mutations.search import find_survivors


def _run_related_tests(sample: list[Mutant], package: str) -> list[Mutant]:
    """Return a package's mutants that survive the tests of their module, and of the package."""
    own = [mutant for mutant in sample if mutant.path.startswith(f"imagegen/{package}/")]
    survivors: list[Mutant] = []
    with TemporaryDirectory() as folder:
        checkout = Checkout(Path(folder))
        for path, mutants in groupby(own, lambda mutant: Path(mutant.path)):
            tests = f"tests/{path.parent.relative_to('imagegen')}/test_{path.name}"
            if (ROOT / tests).exists():
                survivors += find_survivors(checkout.run, list(mutants), [tests])
            else:
                survivors += mutants
        return find_survivors(checkout.run, survivors, [f"tests/{package}"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--size", type=int, required=True)
    parser.add_argument("--packages", nargs="+", choices=PACKAGES, default=PACKAGES)
    arguments = parser.parse_args()
    if os.geteuid() == 0:
        parser.error("a mutant may write to the wrong path: run this as an ordinary user")

    sample = draw_mutants(arguments.seed, arguments.size, arguments.packages)
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        survivors = sorted(chain(*pool.map(partial(_run_related_tests, sample), PACKAGES)))
    print(f"{len(survivors)} mutants are left for all tests", flush=True)
    with TemporaryDirectory() as folder:
        survivors = find_survivors(Checkout(Path(folder)).run, survivors, ["tests"])
    for mutant in survivors:
        print(f"survived: {mutant}")
    print(f"caught {len(sample) - len(survivors)} of {len(sample)} with seed {arguments.seed}")


if __name__ == "__main__":
    main()
