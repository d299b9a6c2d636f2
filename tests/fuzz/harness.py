"""Run one target with libFuzzer: ``python -m tests.fuzz.harness TARGET CORPUS FLAGS``."""

import resource
import sys
import time
from importlib import import_module
from random import Random

import atheris

#: Time limit for one input in seconds. Normally, an input takes milliseconds.
TIME_LIMIT = 5.0
#: Maximum increase of the peak memory use by one input, in KiB.
MEMORY_LIMIT = 128 * 1024


def main() -> None:
    name, *flags = sys.argv[1:]
    with atheris.instrument_imports(include=["imagegen"]):
        target = import_module(f"tests.fuzz.{name}")

    def check(data: bytes) -> None:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        started = time.process_time()
        target.check(data)
        seconds = time.process_time() - started
        if seconds > TIME_LIMIT:
            raise AssertionError(f"one input took {seconds:.1f} s")
        grown = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - most
        if grown > MEMORY_LIMIT:
            raise AssertionError(f"one input took {grown // 1024} MB")

    def mutate(data: bytes, most: int, seed: int) -> bytes:
        random = Random(seed)
        if random.random() < 0.1 and data:
            return bytes(atheris.Mutate(data, most))
        return target.mutate(data, random)[:most]

    limits = ["-timeout=30", "-rss_limit_mb=1024", "-print_final_stats=1"]
    atheris.Setup([sys.argv[0], *limits, *flags], check, custom_mutator=mutate)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
