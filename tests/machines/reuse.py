"""Use the machines of three members again, as the build, `status` and the manual say."""

from collections.abc import Callable
from functools import partial

from imagegen.documents import guest
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import DATA_DISK, Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .hints import check_repaired, follow_cause, type_hint, wait_for_cause
from .later_seeds import start_cluster
from .selection import CLOUD_TRIXIE, Scenarios

_DISK = {"data_disk": {"device": DATA_DISK}}
_SCRUB = {"after_boot": "scrub"}
_WAL = {"etcd": {"wal_directory": "/var/lib/etcd/wal"}}


def _build_new_cluster(cluster: ContainerCluster, options: str = "") -> str:
    for machine in cluster.machines:
        cluster.type_on(machine.name, "sudo systemctl stop etcd")
    return cluster.imagegen(f"build --new-cluster --force {options}")


def _build_restore(cluster: ContainerCluster) -> str:
    cluster.imagegen("snapshot save cluster.yaml saved.db")
    return _build_new_cluster(cluster, "--from-snapshot saved.db")


def _finish_restore(cluster: ContainerCluster) -> None:
    for machine in cluster.machines:  # a container does not have a drive for snapshot.iso
        cluster.type_on(machine.name, f"sudo tee {guest.SNAPSHOT} >/dev/null", stdin="saved.db")
    cluster.reboot(with_new_seeds=True)
    check_repaired(cluster)


def _check_old_copies(machine: Container, count: int) -> None:
    for name in ("db", "*.wal"):
        files = machine.sh(f"find /var/lib/etcd -path '*.old*' -name '{name}'").split()
        require(len(files) == count, f"{machine.name} has these old files: {files}")


def _replace_last_member(cluster: ContainerCluster) -> str:
    cluster.type_on("demo-3", "sudo systemctl stop etcd")
    return cluster.imagegen("member replace cluster.yaml demo-3")


def _finish_replacement(cluster: ContainerCluster) -> None:
    cluster.reboot_with(cluster.get_seed("demo-3"), 2)
    cluster.imagegen("member replace cluster.yaml demo-3 --wait 3m")
    check_repaired(cluster)


def by_printed_steps(testbed: Testbed, **settings: object) -> str:
    """Start over, replace a member, and restore, all on the same machines."""
    with ContainerCluster(testbed, 3, **settings) as cluster:
        start_cluster(cluster)
        steps = _build_new_cluster(cluster)
        for machine in cluster.machines:
            type_hint(cluster, machine.name, steps)
        cluster.reboot(with_new_seeds=True)
        cluster.wait_until_healthy()
        require(not cluster.etcdctl("get before"), "the old cluster still runs")
        cluster.etcdctl("put before kept")

        type_hint(cluster, "demo-3", _replace_last_member(cluster))
        _finish_replacement(cluster)

        cluster.spec.pop("first_boot", None)
        steps = _build_restore(cluster)
        for machine in cluster.machines:
            type_hint(cluster, machine.name, steps)
        _finish_restore(cluster)
        _check_old_copies(cluster.machines[2], 3)
    return "all three uses worked, and each kept the old data"


def _delete_nothing(cluster: ContainerCluster, machine: Container) -> None:
    cluster.type_on(machine.name, "sudo rm -rf /var/lib/etcd/*")  # this user cannot list the folder


def _delete_data(cluster: ContainerCluster, machine: Container) -> None:
    cluster.type_on(machine.name, "sudo rm -r /var/lib/etcd/member")


def _attach_blank_disk(_: ContainerCluster, machine: Container) -> None:
    machine.attach_blank_disk()


def restored_without_steps(
    testbed: Testbed,
    *,
    shortcut: Callable[[ContainerCluster, Container], None],
    kind: str,
    **settings: object,
) -> str:
    """Boot the seeds of a restore after a shortcut that is not enough, and follow `status`."""
    with ContainerCluster(testbed, 3, **settings) as cluster:
        start_cluster(cluster)
        _build_restore(cluster)
        for machine in cluster.machines:
            shortcut(cluster, machine)
        cluster.reboot(with_new_seeds=True)
        wait_for_cause(cluster, kind)
        for machine in cluster.machines:
            finding = follow_cause(cluster, kind, machine.name)
        _finish_restore(cluster)
    return finding["what"]


def one_machine_forgotten(testbed: Testbed) -> str:
    """Prepare only two machines for a restore, and follow `status` for the third."""
    with ContainerCluster(testbed, 3) as cluster:
        start_cluster(cluster)
        steps = _build_restore(cluster)
        for name in ("demo-1", "demo-2"):
            type_hint(cluster, name, steps)
        cluster.reboot(with_new_seeds=True)
        cluster.machines[2].wait_for_success("pidof etcd")
        finding = follow_cause(cluster, "abandoned-cluster", "demo-3")
        _finish_restore(cluster)
    return finding["what"]


def given_up(testbed: Testbed) -> str:
    """Start over on the same machine, and return to the old cluster by the manual."""
    with ContainerCluster(testbed, 1) as cluster:
        start_cluster(cluster)
        generation = cluster.sh("basename $(readlink pki/demo/current)").strip()
        steps = _build_new_cluster(cluster)
        type_hint(cluster, "demo-1", steps)
        cluster.reboot(with_new_seeds=True)
        cluster.wait_until_healthy()
        type_hint(cluster, "demo-1", steps)
        cluster.sh(f"imagegen store use {generation} cluster.yaml; imagegen build --force")
        [move] = list_shell_lines(read_section("seeds", "Return to data that was moved aside"))
        cluster.type_on("demo-1", move.replace(".old", ".old.~1~"))
        cluster.reboot(with_new_seeds=True)
        check_repaired(cluster)
    return "the old cluster came back with its data"


def replaced_without_steps(testbed: Testbed, **settings: object) -> str:
    """Boot a replacement's seed on the machine with the old data, and follow `status`."""
    with ContainerCluster(testbed, 3, **settings) as cluster:
        start_cluster(cluster)
        _replace_last_member(cluster)
        cluster.reboot_with(cluster.get_seed("demo-3"), 2)
        cluster.machines[2].wait_for_success("systemctl is-active cloud-final")
        finding = follow_cause(cluster, "old-disk", "demo-3")
        _finish_replacement(cluster)
        _check_old_copies(cluster.machines[2], 1)
    return finding["what"]


_abandoned = partial(restored_without_steps, kind="abandoned-cluster")
SCENARIOS = [
    Scenarios(
        "hints",
        [CLOUD_TRIXIE],
        {
            "reuse": partial(by_printed_steps, **_DISK, **_SCRUB, **_WAL),
            "reuse-plain": partial(by_printed_steps, first_boot="plain"),
            "reuse-old-data": partial(_abandoned, shortcut=_delete_nothing),
            "reuse-blank-disk": partial(_abandoned, shortcut=_attach_blank_disk, **_DISK),
            "reuse-scrubbed": partial(
                restored_without_steps, shortcut=_delete_data, kind="ignored-seed", **_SCRUB
            ),
            "reuse-forgotten": one_machine_forgotten,
            "reuse-given-up": given_up,
            "reuse-replaced": replaced_without_steps,
            "reuse-replaced-plain": partial(replaced_without_steps, first_boot="plain"),
        },
    )
]
