"""Boot a member from each smaller form of user-data, compressed."""

import gzip
from pathlib import Path

from imagegen.documents import guest
from imagegen.media.nocloud import build_seed
from tests.conftest import NOW
from tests.documents.rendered import files_in
from tests.harness.virtual.cluster import FIRST_BOOT
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed, example

from . import drill
from .backup import BACKUP, serve_repository
from .drill import require
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios

COMPRESSED = "--target generic --encoding gzip"


def _take_payload(member: Path) -> dict[str, dict]:
    """Make a member's payload its user-data, and return the files in it."""
    payload = (member / "generic/user-data.gz").read_bytes()
    (member / "user-data").write_bytes(payload)
    return files_in(gzip.decompress(payload).decode())


def _boot_with_backups(cluster: ContainerCluster, options: str) -> dict[str, dict]:
    (cluster.folder / "password").write_text("correct horse\n")
    cluster.imagegen(f"build {COMPRESSED} {options}")
    cluster.sh(f"cp -r {cluster.get_seed('demo-1')} seed")
    files = _take_payload(cluster.folder / "seed")
    cluster.boot(cluster.folder / "seed")
    return files


def _check_backups(cluster: ContainerCluster) -> str:
    server = serve_repository(cluster.testbed, cluster.folder)
    try:
        cluster.wait_until_healthy()
        cluster.machines[0].sh(f"test -s {guest.SEED_SCRIPT}")
        cluster.imagegen("backup now --ssh")
        require(list(cluster.folder.glob("rest/snapshots/*")), "the repository has no backup")
        cluster.imagegen("diff --ssh --exit-code")
    finally:
        end(server)
    return "the repository has a backup, and the member does not differ from the spec"


def short_programs(testbed: Testbed) -> str:
    """Boot a container from one document, whose programs lack their comments."""
    with ContainerCluster(testbed, 1, backup=BACKUP) as cluster:
        options = "--limit 40000 --secrets embed --allow-secrets-over-network"
        files = _boot_with_backups(cluster, options)
        require('"""' not in files[guest.PROGRAM]["content"], "it has room: lower the limit")
        return _check_backups(cluster)


def sent_programs(testbed: Testbed) -> str:
    """Boot a container without programs, and send them with the keys."""
    with ContainerCluster(testbed, 1, backup=BACKUP) as cluster:
        require(guest.PROGRAM not in _boot_with_backups(cluster, ""), "user-data has the program")
        cluster.machines[0].wait_for_success(f"grep -q program- {guest.RESULT}")
        status = cluster.try_sh("imagegen status --ssh")
        require("send-keys" in status.stdout + status.stderr, status.stdout + status.stderr)
        cluster.imagegen("member send-keys")
        return _check_backups(cluster)


def programs_on_disk(testbed: Testbed) -> str:
    """Boot a VM without programs, and attach keys.iso once it waits for them."""
    spec = example(1, secrets="split")
    output = testbed.build("on-disk", spec, "--target", "nocloud-iso", *COMPRESSED.split())
    [folder] = output.glob("members/*")
    require(guest.PROGRAM not in _take_payload(folder), "user-data has the program")
    names = ("user-data", "meta-data", "network-config")
    documents = {name: (folder / name).read_bytes() for name in names}
    (folder / "seed.iso").write_bytes(build_seed(documents, when=NOW))
    with testbed.cluster(output) as cluster:
        [member] = cluster.members
        keys, member.machine.keys = member.machine.keys, None
        cluster.power_on(seed=0, stagger=0)
        member.machine.wait_for_line(f"{member.state_line('waiting')} .*program-", FIRST_BOOT)
        member.machine.plug(keys, "keys")
        cluster.wait_for_state("healthy")
        drill.check_membership(cluster)
    return "the member took its programs and its keys from keys.iso"


SCENARIOS = [
    Scenarios(
        "events", [CLOUD_TRIXIE], {"short-programs": short_programs, "sent-programs": sent_programs}
    ),
    Scenarios("events", [CLOUD_TRIXIE], {"programs-on-disk": programs_on_disk}, NeedsVm.HOTPLUG),
]
