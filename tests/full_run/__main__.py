"""Run the suites that have not passed with the present source and tests. Call it in the checkout.

A failure does not end the run. The exit status is 0 if no suite has failed.
"""

import argparse
import os
import subprocess
import sys
import time

from .results import Result, compute_digest, load_results, save_result
from .summary import format_summary

_SUITE = ".ci/suite"


def main() -> int:
    """Run or list the pending suites."""
    listing = subprocess.run((_SUITE, "--release"), capture_output=True, text=True, check=True)
    release = listing.stdout.split()
    parser = argparse.ArgumentParser(prog="python -m tests.full_run", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help="by default, all for a release")
    parser.add_argument("--pending", action="store_true", help="only print what would run")
    arguments = parser.parse_args()
    pending = [suite for suite in arguments.suites or release if not has_passed(suite)]
    if arguments.pending:
        print(*pending)
        return 0
    statuses = []
    try:
        for suite in pending:
            print(f"== suite {suite}", flush=True)
            # Other suites, such as `mutations`, are tools. They run whenever they are called.
            is_recorded = suite in release
            statuses.append(record(suite) if is_recorded else subprocess.call((_SUITE, suite)))
    finally:
        if not arguments.suites or set(arguments.suites) & set(release):
            print(*format_summary(release, load_results(), compute_digest()), sep="\n")
    return 1 if any(statuses) else 0


def has_passed(suite: str) -> bool:
    """Tell whether a suite has passed with the present digest."""
    result = load_results().get(suite)
    return bool(result and result.has_passed and result.digest == compute_digest())


def record(suite: str) -> int:
    """Run what is left of a suite, and return its exit status."""
    result, digest = load_results().get(suite), compute_digest()
    if not result or result.digest != digest:
        result = Result(digest)
    result.status = None
    save_result(suite, result)
    begun = time.monotonic() - result.seconds
    status = subprocess.call((_SUITE, suite), env=os.environ | {"IMAGEGEN_RECORD_AS": suite})
    result = load_results()[suite]  # pytest has added its tests
    result.seconds = round(time.monotonic() - begun)
    result.end(status)
    save_result(suite, result)
    return status


if __name__ == "__main__":
    sys.exit(main())
