"""Try to write through each member every 50 ms, as a client that must be kept out.

    python -m tests.harness.intruder CLIENT-DIRECTORY LOG KEY URL...

The log has a line for each attempt: the URL, and "wrote" or "failed".
"""

import sys
import time
from pathlib import Path
from threading import Thread
from typing import TextIO

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller
from tests.health.writes import put

PACE = 0.05


def keep_trying(caller: Caller, url: str, key: str, log: TextIO) -> None:
    while True:
        try:
            put(caller, url, key, url)
        except ImagegenError:
            log.write(f"{url} failed\n")
        else:
            log.write(f"{url} wrote\n")
        time.sleep(PACE)


def main(client: Path, log: Path, key: str, urls: list[str]) -> None:
    caller = Caller(client / "ca.pem", client / "client.pem", client / "client-key.pem", timeout=2)
    lines = log.open("a", buffering=1)
    for url in urls:
        Thread(target=keep_trying, args=(caller, url, key, lines)).start()


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], sys.argv[4:])
