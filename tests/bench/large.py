"""Time the commands that move a whole database, beside etcd's own tools. Needs root and .ci/tools.

unshare -n python -m tests.bench.large 200 2000
"""

import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median_low
from tempfile import TemporaryDirectory
from typing import NamedTuple
from urllib.parse import urlsplit

import yaml

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.sshd import Ssh
from tests.helpers.releases import real_archive
from tests.real_etcd.recovery import WithOwnTemporaryFiles, format_spec
from tests.real_etcd.specs import spec_with

ETCD = "3.6"
#: Each key has this many bytes. etcd accepts 1.5 MiB in a request.
VALUE_SIZE = 1_000_000
#: Prints the peak memory in KiB of a command and its children.
MEASURE = (
    "import resource, subprocess, sys; subprocess.run(sys.argv[1:], check=True); "
    "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"
)


class Figures(NamedTuple):
    """What one command of imagegen takes."""

    seconds: float
    peak_mib: int
    #: The seconds from the stop of etcd to the end of the command.
    downtime: float

    def __str__(self) -> str:
        downtime = f", etcd down for {self.downtime:.1f} s" if self.downtime else ""
        return f"{self.seconds:.1f} s, {self.peak_mib} MiB{downtime}"


class Bench:
    """A cluster of one member, with SSH."""

    def __init__(self, cluster: NamespaceCluster, folder: Path) -> None:
        self.cluster, self.folder, self.ssh = cluster, folder, Ssh(cluster, folder / "ssh")
        (cluster.members[0].folder / "var/tmp").chmod(0o1777)
        self.revision = 1

    def fill(self, megabytes: int) -> None:
        (self.folder / "value").write_bytes(os.urandom(VALUE_SIZE))
        self.revision += megabytes
        put = f"etcdctl put key-$n <{self.folder}/value"
        for first in range(0, megabytes, 100):  # the harness gives each script only 30 seconds
            loop = f"for n in $(seq {first + 1} {min(first + 100, megabytes)}); do {put}; done"
            assert self.cluster.shell(f"set -a; . ./etcdctl.env; {loop}").returncode == 0

    def time_imagegen(self, *arguments: str) -> Figures:
        imagegen = (sys.executable, "-u", "-m", "imagegen", *arguments)
        started, stopped, lines = time.monotonic(), None, []
        with self.ssh.start(sys.executable, "-c", MEASURE, *imagegen, cwd=self.folder) as process:
            for line in process.stdout:
                lines.append(line)
                if "[stopping]" in line:
                    stopped = time.monotonic()
        assert process.returncode == 0, "".join(lines)
        ended = time.monotonic()
        return Figures(ended - started, int(lines[-1]) >> 10, ended - (stopped or ended))

    def time_reclaim_by_hand(self) -> float:
        self.fill(1)  # a new revision to compact
        compaction = self.time_etcdctl("compact", "--physical", str(self.revision))
        return compaction + self.time_etcdctl("defrag")

    def time_etcdctl(self, *arguments: str) -> float:
        etcdctl = shlex.join(
            (require_program(f"etcdctl-{ETCD}"), "--command-timeout=15m", *arguments)
        )
        return self.time_shell("-c", f"set -a; . ./etcdctl.env; {etcdctl}")

    def time_restore_by_hand(self, file: Path) -> float:
        script = Path(__file__).with_name("restore-by-hand.sh")
        host = urlsplit(self.cluster.members[0].client_url).hostname
        return self.time_shell(str(script), host, str(file), require_program(f"etcdctl-{ETCD}"))

    def time_shell(self, *arguments: str) -> float:
        started = time.monotonic()
        with self.ssh.start("sh", *arguments, cwd=self.cluster.client) as process:
            output = process.communicate()[0]
        assert process.returncode == 0, output
        return time.monotonic() - started

    def time_etcdutl(self, file: Path) -> float:
        target, started = self.folder / "restored", time.monotonic()
        command = (require_program(f"etcdutl-{ETCD}"), "snapshot", "restore", str(file))
        subprocess.run((*command, "--data-dir", str(target)), check=True, capture_output=True)
        seconds = time.monotonic() - started
        shutil.rmtree(target)
        return seconds

    def measure(self, turns: int) -> Iterator[tuple[str, Figures, float]]:
        """Yield each command with its figures, and the seconds with etcd's own tools."""
        file, own, theirs = self.folder / "saved.db", [], []
        for _ in range(turns):
            theirs.append(self.time_etcdctl("snapshot", "save", str(file)))
            file.unlink()
            own.append(self.time_imagegen("snapshot", "save", "cluster.yaml", file.name))
            file.rename(self.folder / "kept.db")
        yield "snapshot save", median_low(own), median_low(theirs)
        self.time_reclaim_by_hand()  # the first one has more to do than all later ones
        by_hand = self.time_reclaim_by_hand()
        self.fill(1)
        yield "reclaim", self.time_imagegen("reclaim", "cluster.yaml"), by_hand
        unpacking, name = self.time_etcdutl(self.folder / "kept.db"), self.cluster.names[0]
        rescue = ("snapshot", "rescue", "cluster.yaml", file.name, "--from", name, "--ssh")
        yield "snapshot rescue --ssh", self.time_imagegen(*rescue), unpacking
        file.unlink()
        restore = ("snapshot", "restore", "cluster.yaml", "kept.db", "--ssh", "--yes")
        figures = self.time_imagegen(*restore)
        yield "snapshot restore --ssh", figures, self.time_restore_by_hand(self.folder / "kept.db")


def main() -> None:
    for megabytes in map(int, sys.argv[1:]):
        with TemporaryDirectory() as name:
            folder = Path(name)
            install = yaml.safe_load(spec_with(real_archive(folder, ETCD)[0]))["install"]
            more = yaml.safe_dump({"install": install, "etcd": {"quota": "8GiB"}})
            spec = format_spec(1, prefix="192.0.2.1") + more
            with booted(spec, ETCD, folder, folder, WithOwnTemporaryFiles) as cluster:
                bench = Bench(cluster, folder)
                bench.fill(megabytes)
                for command, figures, by_hand in bench.measure(turns=3):
                    line = f"{megabytes} MB, {command}: {figures}; by hand: {by_hand:.1f} s"
                    print(line, flush=True)


if __name__ == "__main__":
    main()
