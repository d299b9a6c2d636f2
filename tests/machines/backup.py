"""Let members back themselves up from their seeds, and use the repository."""

import shutil
import subprocess
from pathlib import Path

from tests.harness.virtual.cluster import LATER_BOOT, VirtualCluster
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed, example
from tests.helpers.quotations import not_prose

from . import drill
from .drill import require
from .install import pin_files
from .selection import BOOKWORM, NeedsVm, Scenarios

KEYS = 20
BACKUP = {"repository": "rest:http://10.240.0.1:8000/", "password_file": "password"}


def backed_up(testbed: Testbed) -> str:
    """Wait for a proven backup by the timer, then start a new cluster from it on a new machine."""
    restic = shutil.which("restic-0.18")
    require(restic, "restic-0.18 is not installed (.ci/tools)")
    programs = Path(str(restic)).resolve().parents[3] / testbed.image.release.codename
    packages = (*testbed.image.packages.rglob("*.deb"), *programs.glob("packages/restic_*.deb"))
    folder = testbed.work / "backed-up"
    folder.mkdir()
    (folder / "password").write_text("correct horse\n")
    (folder / "restic").symlink_to(str(restic))
    # The password travels on the disk with the keys, and restic on the seed.
    spec = example(
        1, install=pin_files(*sorted(packages)), secrets="split", backup=BACKUP | {"every": "1m"}
    )
    process = serve_repository(testbed, folder)
    try:
        with testbed.cluster(testbed.build("backed-up", spec)) as cluster:
            (member,) = cluster.members
            member.machine.power_on()
            cluster.wait_for_state("healthy")
            for number in range(KEYS):
                done = cluster.etcdctl("put", f"key-{number}", "x")
                require(done.returncode == 0, done.stderr)
            cluster.wait(lambda: _is_proven(cluster), "a proven backup", LATER_BOOT)
            listing = _list_backups(cluster)
        cluster.imagegen("backup", "restore", "spec.yaml", "saved.db")
        spec["token"] = "a-new-one"
        output = testbed.build("backed-up", spec, "--new-cluster", "--from-snapshot", "saved.db")
        with testbed.cluster(output) as cluster:
            (member,) = cluster.members
            member.machine.extra = output / "snapshot.iso"
            member.machine.power_on()
            cluster.wait_for_state("healthy")
            keys = cluster.etcdctl("get", "key-", "--prefix", "--keys-only").stdout.split()
            require(len(keys) == KEYS, f"the new cluster has {keys}")
            drill.check_membership(cluster)
    finally:
        end(process)
    return f"{listing.count('icc-etcd-1')} backups by the timer; the new cluster has all keys"


def serve_repository(testbed: Testbed, folder: Path) -> subprocess.Popen[bytes]:
    """Start restic's server on the LAN, with its repository in ``folder``/rest."""
    server = shutil.which("rest-server")
    require(server, "rest-server is not installed (.ci/tools)")
    options = ("--no-auth", "--append-only", "--listen=10.240.0.1:8000", f"--path={folder}/rest")
    return testbed.network.spawn(str(server), *options, log=folder / "server.log")


def _is_proven(cluster: VirtualCluster) -> bool:
    """Tell whether a backup was restored as a test, and the newest one has all keys."""
    lines = _list_backups(cluster).splitlines()
    revisions = [int(line.split()[5]) for line in lines[1:]]
    return bool(revisions) and revisions[-1] > KEYS and any("yes, " in line for line in lines)


def _list_backups(cluster: VirtualCluster) -> str:
    """Return the list of backups, which is empty before the repository exists."""
    done = cluster.try_imagegen("backup", "list", "spec.yaml")
    require(not done.returncode or not_prose("Is there a repository") in done.stderr, done.stderr)
    return done.stdout


SCENARIOS = [Scenarios("scenarios", [BOOKWORM], {"backed-up": backed_up}, NeedsVm.DISKS)]
