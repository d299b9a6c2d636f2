"""Time `status` of five members, directly and through a jump host. Needs root and .ci/tools.

unshare -n python -m tests.bench.jump_host
"""

import time
from contextlib import closing
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from tests.harness.namespaces.cluster import booted
from tests.helpers.releases import real_archive
from tests.real_etcd.jump_host import ADDRESS, SETTING, JumpHost
from tests.real_etcd.specs import spec_with

ETCD, RUNS = "3.6", 9
FURTHER = "".join(f"  - {{name: small-{n}, address: 192.0.2.1{n}}}\n" for n in (4, 5))
#: Each command, and whether it has a route to the members.
COMMANDS = {
    "status, directly": ("imagegen status cluster.yaml", True),
    "status, through the jump host": ("imagegen status cluster.yaml", False),
    "one login through the jump host": (f"ssh -J {ADDRESS} 192.0.2.11 true", False),
}


def measure(jump: JumpHost) -> None:
    seconds: dict[str, list[float]] = {name: [] for name in COMMANDS}
    for _ in range(RUNS):
        for name, (command, has_route) in COMMANDS.items():
            started = time.monotonic()
            jump.type(command, has_route=has_route)
            seconds[name].append(time.monotonic() - started)
    for name, values in seconds.items():
        print(f"{median(values):5.2f} s  {name}")


def main() -> None:
    with TemporaryDirectory() as name:
        folder = Path(name)
        spec = spec_with(real_archive(folder, ETCD)[0]) + SETTING
        spec = spec.replace("members:\n", f"members:\n{FURTHER}")
        with booted(spec, ETCD, folder, folder) as cluster, closing(JumpHost(cluster)) as jump:
            measure(jump)


if __name__ == "__main__":
    main()
