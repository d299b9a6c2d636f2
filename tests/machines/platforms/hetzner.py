"""Follow the printed steps on a cloud that cannot attach a disk, with a spec that has backups.

With `renewal`, its programs do not fit into Hetzner's user-data, and arrive over SSH with the keys.
"""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from imagegen.documents import guest
from tests.harness.virtual.cloud_image import add_file
from tests.harness.virtual.cluster import CLOUD_INIT_DONE, FIRST_BOOT, VirtualCluster
from tests.harness.virtual.host import run
from tests.harness.virtual.network import HOST, end
from tests.harness.virtual.testbed import Testbed

from .. import drill
from ..drill import require
from ..logins import prepare_ssh
from .clouds import (
    VENDOR_COMMANDS,
    create_instance,
    describe_hetzner,
    list_vendor_files,
    serve_addresses,
)
from .lifecycle import check_data_source, make_cloud_spec

#: Hetzner's images give the SSH keys to root, and do not have the distribution's user.
_IMAGE_SETTINGS = "disable_root: false\nsystem_info: {default_user: {name: root}}\n"


def boot_hetzner(testbed: Testbed) -> str:
    """Form a cluster, make a backup, and replace a member. The spec repeats vendor-data."""
    image = add_file(testbed.image, "/etc/cloud/cloud.cfg.d/90-hetznercloud.cfg", _IMAGE_SETTINGS)
    testbed, folder = replace(testbed, image=image), testbed.work / "hetzner"
    spec = make_cloud_spec(
        3,  # a replacement needs the others' quorum
        distribution=testbed.image.release.distribution,
        ssh_authorized_keys=[prepare_ssh(folder)],
        ssh={"user": "debian"},
        targets=["hetzner"],
        backup={"repository": f"rest:http://{HOST}:8000/", "password_file": "password"},
        renewal={},
        extra_user_data=VENDOR_COMMANDS,
    )
    (folder / "password").write_text("correct horse\n")
    (folder / "password").chmod(0o600)
    with testbed.cluster(testbed.build("hetzner", spec)) as cluster:
        shutil.rmtree(cluster.output)  # so that the build prints its steps again
        steps = cluster.imagegen("build", "spec.yaml")
        [user] = re.findall(r"Set ssh.user to (\S+)", steps)
        (folder / "spec.yaml").write_text(json.dumps(spec | {"ssh": {"user": user}}))
        with serve_addresses(testbed, cluster), _serve_repository(testbed, folder):
            _form(testbed, cluster, steps)
            cluster.imagegen("backup", "now", "spec.yaml", "--ssh")
            backups = cluster.imagegen("backup", "list", "spec.yaml")
            require(any(name in backups for name in cluster.names), f"no backup: {backups}")
            _replace_last(testbed, cluster)
    return "three members got their keys over SSH and made a backup; one was replaced"


def _form(testbed: Testbed, cluster: VirtualCluster, steps: str) -> None:
    for member in cluster.members:
        require(member.machine.keys is None, f"{member.name} has a disk with keys")
        create_instance(testbed, cluster, member, describe_hetzner)
    cluster.power_on(seed=0, stagger=0)
    _run_printed(cluster, steps, "imagegen member send-keys")
    cluster.wait_for_state("healthy")
    for member in cluster.members:
        member.machine.wait_for_line(CLOUD_INIT_DONE, FIRST_BOOT)
        drill.check_first_boot(member)
        check_data_source(member, "Hetzner")
        member.sh(f"test -x {guest.LOADER}")
        files = list_vendor_files(member)
        require(len(files) == len(VENDOR_COMMANDS), f"the repeated commands have left only {files}")
    drill.check_membership(cluster)
    drill.put(cluster, "before the replacement")


def _replace_last(testbed: Testbed, cluster: VirtualCluster) -> None:
    lost = cluster.members[-1]
    lost.machine.power_off()
    lost.machine.reset_disks()
    command = ("member", "replace", "spec.yaml", lost.name)
    steps = cluster.imagegen(*command)
    require(f"hcloud server create --name {lost.name} " in steps, steps)
    create_instance(testbed, cluster, lost, describe_hetzner)
    lost.machine.power_on()
    [forget] = _find_commands(steps, "ssh-keygen")
    run(*forget, "-f", str(cluster.folder / "known-hosts"))
    _run_printed(cluster, steps, "imagegen member send-keys")
    lost.machine.wait_for_line(rf"{lost.state_line('starting')} .*is a learner", FIRST_BOOT)
    cluster.imagegen(*command, "--wait", "5m")
    cluster.wait_for_state("healthy", [lost])
    cluster.members[-1] = new = replace(lost, member_id=lost.result()["member_id"])
    drill.check_membership(cluster)
    drill.wait_for_copy(cluster, new, "before the replacement")


def _find_commands(steps: str, start: str) -> list[list[str]]:
    return [shlex.split(line) for line in re.findall(rf"(?m)^ +({start} .*)", steps)]


def _run_printed(cluster: VirtualCluster, steps: str, start: str) -> None:
    [command] = _find_commands(steps, start)
    cluster.imagegen(*command[1:])


@contextmanager
def _serve_repository(testbed: Testbed, folder: Path) -> Iterator[None]:
    server, restic = shutil.which("rest-server"), shutil.which("restic-0.18")
    require(server and restic, "rest-server and restic-0.18 are not installed (.ci/tools)")
    (folder / "restic").symlink_to(str(restic))
    options = ("--no-auth", f"--listen={HOST}:8000", f"--path={folder}/rest")
    process = testbed.network.spawn(str(server), *options, log=folder / "server.log")
    try:
        yield
    finally:
        end(process)
