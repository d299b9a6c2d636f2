"""Seeds keep etcd's programs, apt's hold and dpkg's hooks."""

import base64
from functools import partial

from imagegen.documents import guest
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.testbed import Testbed
from tests.helpers.releases import real_archive, upstream

from .borrowed import APT, serve_release
from .events import check_unchanged
from .install import pin_files, serve_folder
from .later_seeds import build_next_generation, start_cluster
from .selection import CLOUD_TRIXIE, Scenarios

_EMPTY = "systemctl stop etcd; rm -r /var/lib/etcd/member"


def _start_over(cluster: ContainerCluster) -> None:
    cluster.machines[0].sh(_EMPTY)
    cluster.imagegen("build --new-cluster --force")
    cluster.reboot(with_new_seeds=True)
    cluster.wait_until_healthy()
    cluster.etcdctl("put before kept")


def _purge(cluster: ContainerCluster) -> None:
    cluster.machines[0].sh(f"apt-mark showhold | grep etcd-server; {APT} purge etcd-server")
    cluster.reboot()
    check_unchanged(cluster)


def restored_release(testbed: Testbed) -> str:
    """Upgrade to a release, restore on the old machine without its URL, and purge the package."""
    with ContainerCluster(testbed, 1) as cluster:
        start_cluster(cluster)
        with serve_release(testbed, cluster) as release:
            cluster.spec["install"] = release
            cluster.imagegen("upgrade --ssh --yes")
        cluster.imagegen("snapshot save cluster.yaml a.db")
        snapshot = base64.b64encode((cluster.folder / "a.db").read_bytes()).decode()
        cluster.machines[0].sh(f"{_EMPTY}; echo {snapshot} | base64 -d >{guest.SNAPSHOT}")
        cluster.imagegen("build --new-cluster --from-snapshot a.db --force")
        cluster.reboot(with_new_seeds=True)
        check_unchanged(cluster)
        _purge(cluster)
    return "the restore needed no download, and the data survived the purge"


def release_by_seed(testbed: Testbed, *, first_boot: str, keeps_data: bool) -> str:
    """Let a seed put a release beside a package that is not on hold, and purge the package."""
    with (
        ContainerCluster(testbed, 1, first_boot=first_boot, install={"hold": False}) as cluster,
        serve_release(testbed, cluster) as release,
    ):
        start_cluster(cluster)
        cluster.spec["install"] = release
        if keeps_data:
            build_next_generation(cluster)
            cluster.reboot(with_new_seeds=True)
            check_unchanged(cluster)
        else:
            _start_over(cluster)
        _purge(cluster)
    return "the data survived"


def images_release(testbed: Testbed) -> str:
    """Boot an image that has a release with a seed for that release, and then as preinstalled."""
    with ContainerCluster(testbed, 1) as cluster, serve_release(testbed, cluster) as release:
        cluster.spec["install"] = release
        start_cluster(cluster)
        # An image has the release and its unit, but nothing else of imagegen.
        cluster.machines[0].sh(
            "rm -r /etc/imagegen /usr/local/lib/imagegen /var/lib/imagegen /etc/etcd"
            f" {guest.ETCD_UNIT}.d {guest.FIRSTBOOT_UNIT}; systemctl disable etcd"
        )
        _start_over(cluster)
        cluster.spec["install"] = {"mode": "preinstalled"}
        _start_over(cluster)
    return "the image's etcd stayed"


def commands_at_each_boot(testbed: Testbed) -> str:
    """Upgrade a plain member whose cloud-init runs `runcmd` at each boot."""
    modules = ["package-update-upgrade-install", "write-files-deferred", ["scripts-user", "always"]]
    site = {"cloud_final_modules": modules, "runcmd": ["touch /run/site"]}
    with (
        ContainerCluster(testbed, 1, first_boot="plain", extra_user_data=site) as cluster,
        serve_folder(testbed, "releases") as (served, url),
    ):
        cluster.spec["install"] = pin_files(real_archive(served, upstream("3.5"))[0], url=url)
        start_cluster(cluster)
        cluster.spec["install"] = pin_files(real_archive(served, "3.6")[0], url=url)
        cluster.imagegen("upgrade --ssh --yes")
        cluster.reboot()
        check_unchanged(cluster)
        cluster.machines[0].sh("test -e /run/site; readlink /opt/etcd/current | grep ^3.6")
    return "the upgrade stayed, and the site's command ran"


SCENARIOS = [
    Scenarios(
        "events",
        [CLOUD_TRIXIE],
        {
            "restored-release": restored_release,
            "release-by-generation": partial(
                release_by_seed, first_boot="guarded", keeps_data=True
            ),
            "release-by-new-cluster": partial(
                release_by_seed, first_boot="guarded", keeps_data=False
            ),
            "release-by-plain-seed": partial(release_by_seed, first_boot="plain", keeps_data=False),
            "images-release": images_release,
            "commands-at-each-boot": commands_at_each_boot,
        },
    )
]
