"""Write to a cluster of virtual machines during a drill, and check that no write is lost."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.host import BootError
from tests.harness.virtual.network import Network, end
from tests.harness.writer import (
    PREFIX,
    Writer,
    Writes,
)


def writing(cluster: VirtualCluster, log: Path) -> AbstractContextManager[Writer]:
    """Run a writer for all members while the context is open."""
    urls = [member.client_url for member in cluster.members]
    return run_writer(cluster.network, cluster.client, log, urls)


@contextmanager
def run_writer(network: Network, client: Path, log: Path, urls: Sequence[str]) -> Iterator[Writer]:
    """Run a writer with the files in a client's folder."""
    log.write_text("")  # an earlier drill may have created it
    process = network.spawn(
        *(sys.executable, "-m", "tests.harness.writer", str(client), str(log), *urls),
        log=log.with_suffix(".out"),
    )
    try:
        yield Writer(log)
        if process.poll() is not None:
            raise BootError(f"the writer has ended: {log.with_suffix('.out').read_text()}")
    finally:
        end(process)


def check_nothing_lost(cluster: VirtualCluster, writes: Writes) -> None:
    """Check that every member has every acknowledged write."""
    for member in cluster.members:
        result: subprocess.CompletedProcess[str] = cluster.etcdctl(
            "get", "--prefix", PREFIX, "--consistency=l", members=[member], timeout=60
        )
        words = result.stdout.split()
        values = {
            int(key.removeprefix(PREFIX)): value
            for key, value in zip(words[::2], words[1::2], strict=True)
        }
        lost = [n for n in sorted(writes.acknowledged) if values.get(n) != str(n)]
        if result.returncode or lost:
            raise BootError(f"{member.name} lacks acknowledged writes {lost[:5]}: {result.stderr}")
