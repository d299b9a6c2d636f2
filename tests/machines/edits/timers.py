"""Add backups and renewal to the spec of plain members."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from imagegen.documents import guest
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed

from ..backup import BACKUP, serve_repository
from ..drill import require
from ..later_seeds import build_next_generation
from ..selection import CLOUD_TRIXIE, Scenarios
from .cluster import APPLY, EditedCluster

#: The program writes its metrics if node exporter's directory exists.
_RUN_RENEWAL = (
    f"mkdir -p {guest.METRICS}; cd {guest.METRICS}; rm -f imagegen_renewal.prom;"
    " systemctl start imagegen-renewal; test -s imagegen_renewal.prom"
)


@contextmanager
def _start_plain_cluster(testbed: Testbed) -> Iterator[EditedCluster]:
    with EditedCluster(testbed, first_boot="plain") as cluster:
        (cluster.folder / "password").touch(0o600)
        (cluster.folder / "password").write_text("correct horse\n")
        (cluster.folder / "restic").symlink_to(str(shutil.which("restic-0.18")))
        server = serve_repository(testbed, cluster.folder)
        try:
            yield cluster
        finally:
            end(server)


def _add_timers(cluster: EditedCluster) -> None:
    cluster.spec |= {"first_boot": "guarded", "backup": BACKUP, "renewal": {}}
    cluster.imagegen(APPLY)
    cluster.imagegen("build --refresh")


def _check_timers(cluster: EditedCluster) -> None:
    before = len([*cluster.folder.glob("rest/snapshots/*")])
    cluster.imagegen("backup now --ssh")
    require(len([*cluster.folder.glob("rest/snapshots/*")]) > before, "no backup was made")
    require("yes, " in cluster.imagegen("backup list"), "no backup is proven")
    cluster.read_everywhere(_RUN_RENEWAL)
    require(not cluster.list_remedies("service"), "a timer is reported")


def plain_timers(testbed: Testbed) -> str:
    """Run the timers on plain members, and again after each member has become guarded."""
    with _start_plain_cluster(testbed) as cluster:
        cluster.build_and_boot()
        with cluster.writing():
            _add_timers(cluster)
            _check_timers(cluster)
            build_next_generation(cluster)
            for index, machine in enumerate(cluster.machines):
                cluster.reboot_with(cluster.get_seed(machine.name), index)
                machine.wait_for_text(f"{machine.name}: healthy")
            cluster.wait_until_healthy()
            _check_timers(cluster)
            cluster.check_no_differences()
    return cluster.result


def damaged_timers(testbed: Testbed) -> str:
    """Let a release install timers that cannot run. Check them again after a power cut."""
    with _start_plain_cluster(testbed) as cluster:
        with cluster.using_damaging_release():
            cluster.build_and_boot()
            cluster.wait_until_healthy()
            _add_timers(cluster)
        with cluster.writing():
            require(cluster.try_sh("imagegen backup now --ssh").returncode == 1, "it is done")
            remedies = cluster.list_remedies("service")
            require(len(remedies) == 3, f"{remedies}")
            cluster.follow(remedies["demo-1"])
        cluster.survive_power_cut()
        _check_timers(cluster)
    return cluster.result


SCENARIOS = [
    Scenarios(
        "edits", [CLOUD_TRIXIE], {"plain-timers": plain_timers, "damaged-timers": damaged_timers}
    )
]
