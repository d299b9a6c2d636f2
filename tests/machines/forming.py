"""Form a cluster on each guest, and run the drills on it."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.image import RELEASES
from tests.harness.virtual.scripted import script_first_member
from tests.harness.virtual.testbed import Testbed

from . import drill, life
from .install import serve_release
from .selection import (
    BOOKWORM,
    CLOUD_TRIXIE,
    FORKY,
    HARDENED,
    RED_HAT_LIKE,
    TRIXIE,
    UBUNTU_LIKE,
    NeedsVm,
    Scenarios,
)
from .ubuntu import read_recipe

type Drill = Callable[[VirtualCluster, Testbed], str]

#: In the order that disturbs a cluster least.
DRILLS: dict[str, Drill] = {
    "refusals": drill.refusals,
    "reboot": drill.reboot,
    "minority": drill.minority,
    "majority": drill.majority,
    "wiped": drill.wiped,
    "wiped-alone": drill.wiped_alone,
    "exchanged": drill.exchanged,
    "status": life.status,
    "replaced": life.replaced,
    "authenticated": life.authenticated,
    "renewed": life.renewed,
    "rotated": life.rotated,
}
#: With five members, these drills lose more than one member, and leave more than one.
_OF_FIVE = ("minority", "majority", "wiped-alone")
#: The most seconds between two power-ons.
STAGGER = 5


@contextmanager
def _create_cluster(testbed: Testbed, members: int, **settings: object) -> Iterator[VirtualCluster]:
    """Build the example with what an operator must set for the guest."""
    release = testbed.image.release
    spec = testbed.example(members, distribution=release.distribution, **settings)
    if "ufw" in release.components:
        spec |= read_recipe("ufw")
    with ExitStack() as stack:
        if release == RELEASES[RED_HAT_LIKE.release]:  # it has no package of etcd
            spec["install"] = stack.enter_context(serve_release(testbed, "etcd", ipv4=True))
        cluster = testbed.cluster(testbed.build("cluster", spec))
        if "qemu" in spec.get("targets", ()):
            script_first_member(cluster)
        yield stack.enter_context(cluster)


def run_drills(testbed: Testbed, drills: Sequence[Drill], members: int, **settings: object) -> str:
    """Power on the members in a random order, and run the drills one after another."""
    seed = random.randrange(10_000)
    print(f"the power-ons have the seed {seed}")
    with _create_cluster(testbed, members, **settings) as cluster:
        figures = drill.form(cluster, seed=seed, stagger=STAGGER if members > 1 else 0)
        results = [f"{members} healthy"]
        if testbed.has_vms:
            testbed.first_boots.extend(figures)
            results.append(f"{cluster.members[0].machine.memory_used()} MiB in use")
        results += [play(cluster, testbed) for play in drills]
    return "; ".join(results)


SCENARIOS = [
    Scenarios(
        "core",
        [CLOUD_TRIXIE],
        {"containers": partial(run_drills, drills=[drill.reboot, drill.wiped], members=3)},
    ),
    Scenarios(
        "core",
        [CLOUD_TRIXIE],
        {"grub": partial(run_drills, drills=[], members=1)},
        vm=NeedsVm.BOOT_LOADER,
    ),
    Scenarios(
        "drills",
        [TRIXIE],
        {
            name: partial(run_drills, drills=[play], members=5 if name in _OF_FIVE else 3)
            for name, play in DRILLS.items()
        },
    ),
    Scenarios(
        "drills",
        [BOOKWORM, FORKY, UBUNTU_LIKE, HARDENED, RED_HAT_LIKE],
        {"in-a-row": partial(run_drills, drills=[*DRILLS.values()], members=3)},
    ),
    Scenarios(
        "drills",
        [TRIXIE, BOOKWORM, FORKY],
        {"detached": partial(run_drills, drills=[drill.detached], members=1)},
        vm=NeedsVm.DISKS,
    ),
    Scenarios(
        "drills",
        [CLOUD_TRIXIE],
        {
            # The script of target qemu starts one of them.
            "three-vms": partial(
                run_drills, drills=[drill.refusals], members=3, targets=["nocloud-iso", "qemu"]
            )
        },
        vm=NeedsVm.DISKS,
    ),
]
