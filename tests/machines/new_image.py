"""Follow "Move to a new image" in packer/README.md, with images from Packer."""

import json
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container import DATA_DISK, Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.git import git
from tests.helpers.image_job import ImageJob
from tests.helpers.releases import real_archive, sha256

from .drill import require
from .edits.cluster import APPLY, EditedCluster
from .hints import wait_for_cause
from .own_template import BLOCK, INSTALL, boot_build_machine, build
from .selection import CLOUD_TRIXIE, Scenarios

OLD_ETCD, NEW_ETCD = "3.5.37", "3.6.18"
_MARK = "/etc/image-name"


def bake(testbed: Testbed, version: str) -> Path:
    """Run the README's block with a release of etcd, and return the sealed disk."""
    with ContainerCluster(testbed, 1, no_power_cut="it only builds an image") as builder:
        archive, _ = real_archive(builder.folder, version)
        upload = f'provisioner "file" {{\nsource = "{archive}"\ndestination = "/tmp/etcd.tgz"\n}}\n'
        variables = f'ETCD_TARBALL = "/tmp/etcd.tgz", ETCD_SHA256 = "{sha256(archive)}"'
        block = BLOCK.replace("{ SUDO", f"{{ {variables}, SUDO")
        build(testbed, builder.folder, "null", boot_build_machine(builder), upload + block)
        return builder.machines[0].save_disk(builder.folder / "image")


class ImageCluster(EditedCluster):
    """Members from images with a name. It is also the platform behind the program `machine`."""

    def __init__(self, testbed: Testbed, images: dict[str, Path], **settings: object) -> None:
        super().__init__(testbed, install=INSTALL, etcd={"version": OLD_ETCD}, **settings)
        self._images = images

    def start(self, image: str) -> None:
        self.imagegen("build")
        for member in self.spec["members"]:
            self.create(member["name"], image, self.get_seed(member["name"]))
        self.wait_until_healthy()

    def find(self, name: str) -> Container | None:
        return next((machine for machine in self.machines if machine.name == name), None)

    def read_image(self, name: str) -> str:
        machine = self.find(name)
        return machine.read_file(_MARK) if machine else ""

    def stop(self, name: str) -> None:
        if machine := self.find(name):
            self.discard(machine)

    def create(self, name: str, image: str, seed: Path, data_disk: Path | None = None) -> None:
        disks = {
            "original": self._images[image],
            "data_disk": data_disk or "data_disk" in self.spec,
        }
        self.boot(seed, files={_MARK.lstrip("/"): image}, **disks)
        (self.folder / "known-hosts").unlink(missing_ok=True)

    def change_root_disk(self, name: str, image: str, seed: Path) -> None:
        """Start a member again with its data disk, and another root disk."""
        machine, data_disk = self.find(name), self.folder / f"{name}.data"
        machine.save_data_disk(data_disk)
        self.discard(machine)
        self.create(name, image, seed, data_disk)

    def check_images(self, image: str) -> None:
        images = [self.read_image(member["name"]) for member in self.spec["members"]]
        require(images == [image] * 3, f"the machines have these images: {images}")


class Job(ImageJob):
    """The job runs on the members' LAN."""

    def __init__(self, cluster: ImageCluster) -> None:
        super().__init__(cluster.folder, cluster)
        self._lan = cluster.testbed.network.lan

    def roll(self, image: str, *, status: int = 0, kill_at: str = "") -> None:
        path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
        prefix = ("nsenter", f"--target={self._lan.process}", "--net")
        done = self.run(image, kill_at=kill_at, prefix=prefix, PATH=path, PYTHONPATH=str(ROOT))
        require(done.returncode == (-signal.SIGKILL if kill_at else status), done.stdout)

    def refuse(self, image: str) -> None:
        self.roll(image, status=1)
        require(not self.events, f"the job has changed something: {self.events}")


def _list_ids(cluster: ImageCluster) -> list[str]:
    return [
        member["member_id"] for member in json.loads(cluster.imagegen("status --json"))["members"]
    ]


def _check_refusals(cluster: ImageCluster, job: Job) -> None:
    ids = _list_ids(cluster)
    cluster.machines[2].sh("systemctl stop etcd")
    job.refuse("february")
    cluster.machines[2].sh("systemctl start etcd")
    cluster.wait_until_healthy()
    cluster.sh("echo pki/ >>.gitignore")
    git(cluster.folder, "commit", "--message=Ignore the store", ".gitignore")
    git(cluster.folder, "push")
    job.refuse("february")
    cluster.sh("sed -i '$d' .gitignore")
    job.push()
    require(_list_ids(cluster) == ids, "a member was replaced")


def new_machines(testbed: Testbed) -> str:
    """Move all members in a job that is killed three times."""
    image = bake(testbed, OLD_ETCD)
    with ImageCluster(testbed, {"january": image, "february": image}) as cluster:
        cluster.start("january")
        job = Job(cluster)
        with cluster.writing():
            _check_refusals(cluster, job)
            for event in ("commit Replace demo-1 for february", "stop demo-2", "create demo-3"):
                job.roll("february", kill_at=event)
            job.roll("february")
            cluster.check_images("february")
            job.roll("february")
            require(not job.events, f"a second run has changed something: {job.events}")
            job.pull()
        cluster.wait_for_boots()
        cluster.check_no_differences()
    return cluster.result


def new_version(testbed: Testbed) -> str:
    """Move from etcd 3.5 to 3.6, and try to go back with a true and with a wrong spec."""
    images = {"old": bake(testbed, OLD_ETCD), "new": bake(testbed, NEW_ETCD)}
    with ImageCluster(testbed, images) as cluster:
        cluster.start("old")
        real_archive(cluster.folder, NEW_ETCD)
        pin, upgrade = list_shell_lines(read_section("packer", "Another version of etcd"))
        with cluster.writing():
            del cluster.spec["etcd"]
            cluster.spec |= yaml.safe_load(cluster.sh(pin))
            cluster.sh(f"{upgrade} --yes")
            cluster.spec |= {"install": INSTALL, "etcd": {"version": NEW_ETCD}}
            cluster.imagegen("status")
            job = Job(cluster)
            job.roll("new")
            cluster.check_images("new")
            job.pull()
            _go_back(cluster, job)
        cluster.wait_for_boots()
        cluster.check_no_differences()
    return cluster.result


def _go_back(cluster: ImageCluster, job: Job) -> None:
    ids, cluster.spec["etcd"]["version"] = _list_ids(cluster), OLD_ETCD
    cluster.imagegen("status")
    job.push()
    job.roll("old", status=1)
    require(_list_ids(cluster) == ids, "a member was removed for an image that cannot join")

    job.pull()
    cluster.spec["etcd"]["version"] = NEW_ETCD
    cluster.imagegen("status")
    job.push()
    job.roll("old", kill_at="create demo-1")
    job.pull()
    wait_for_cause(cluster, "versions", "demo-1")
    job.roll("new")
    job.pull()
    cluster.check_images("new")


def _can_write(cluster: ImageCluster, client: Path) -> bool:
    files = f"--cacert {client}/ca.pem --cert {client}/gone.pem --key {client}/gone-key.pem"
    return not cluster.try_sh(f"etcdctl {files} --endpoints 10.240.0.12:2379 put a b").returncode


@contextmanager
def _going_back(cluster: ImageCluster) -> Iterator[None]:
    """Give demo-2 a new root disk at the end, with its seed from the beginning."""
    cluster.imagegen("build --member demo-2 --force")
    seed = cluster.folder / "old-seed/demo-2"
    shutil.copytree(cluster.get_seed("demo-2"), seed, dirs_exist_ok=True)
    yield
    cluster.change_root_disk("demo-2", "february", seed)
    cluster.wait_for_boots()


def _keep_revocation(cluster: ImageCluster) -> None:
    client = shutil.copytree(cluster.folder / "out/demo/client", cluster.folder / "gone")
    with _going_back(cluster):
        cluster.imagegen("certs revoke --client gone --ssh --yes")
    require(not _can_write(cluster, client), "the old seed has brought the client back")
    cluster.imagegen("status --ssh --wait 1m")


def _keep_quota(cluster: ImageCluster) -> None:
    with _going_back(cluster):
        cluster.spec["etcd"]["quota"] = "64MiB"
        cluster.imagegen(APPLY)
        cluster.sh("head -c 1000000 /dev/zero | tr '\\0' x >large")
        for number in range(20):
            cluster.etcdctl(f"put large-{number} <../../../large")
    cluster.etcdctl("put one more")


def _update_programs(cluster: ImageCluster) -> None:
    """Take the step for a new version of imagegen, which must not restart etcd."""
    show_start = "systemctl show --property=InvocationID etcd"
    starts = cluster.read_everywhere(show_start)
    cluster.imagegen(APPLY)
    require(cluster.read_everywhere(show_start) == starts, "etcd has restarted")


def new_root_disks(testbed: Testbed) -> str:
    """Keep the data disks of a cluster of the last release: with new seeds, and with old ones."""
    image = bake(testbed, OLD_ETCD)
    settings = {"data_disk": {"device": DATA_DISK}, "clients": [{"name": "gone"}]}
    with ImageCluster(testbed, {"january": image, "february": image}, **settings) as cluster:
        cluster.spec["etcd"]["quota"] = "16MiB"
        with cluster.using_damaging_release():
            cluster.start("january")
            cluster.imagegen("certs revoke --serial 7 --ssh --yes")
        cluster.imagegen("status --ssh")
        _update_programs(cluster)
        *before, wait, compare = list_shell_lines(read_section("packer", "Keep the data disk"))
        with cluster.writing():
            for name in ("demo-1", "demo-2", "demo-3"):
                cluster.sh("\n".join(before).replace("demo-1", name))
                cluster.change_root_disk(name, "february", cluster.get_seed(name))
                cluster.sh(wait)
                cluster.wait_for_boots()
                cluster.sh(compare)
            _keep_revocation(cluster)
        _keep_quota(cluster)
        cluster.imagegen("status --ssh")
    return cluster.result


SCENARIOS = [
    Scenarios(
        "new-image",
        [CLOUD_TRIXIE],
        {
            "new-machines": new_machines,
            "new-version": new_version,
            "new-root-disks": new_root_disks,
        },
    )
]
