"""A real Incus daemon on the test's LAN, and an image like those of Incus's image server."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from imagegen.lab import debian_image as lab
from imagegen.lab.network import BRIDGE
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import BootError, run
from tests.harness.virtual.image import (
    SCRIPTS,
    Image,
    Release,
    SystemRecipe,
    get_cache_directory,
    get_cached,
)
from tests.packer.images import write_files

#: With these templates, Incus copies an instance's documents into it, readable for every user.
_TEMPLATES = {
    "meta-data": 'instance-id: {{ container.name }}\n{{ config_get("user.meta-data", "") }}',
    "user-data": '{{ config_get("cloud-init.user-data", "") }}',
    "network-config": '{{ config_get("cloud-init.network-config", "") }}',
}
#: The real client. Without KVM it creates containers, which cannot have the cloud-init disk, and
#: without a route it takes its images from the daemon.
_CLIENT = """#!/bin/bash
export INCUS_DIR={folder}/state INCUS_CONF={folder}/client
libraries={system}/usr/lib/x86_64-linux-gnu
client=("$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" {system}/usr/bin/incus)
case $* in
  "config device remove "*" cloud-init") ;;
  "admin init --preseed") exec "${{client[@]}}" "$@" ;;
  init*--vm*) sed '/^devices:/,$d' | "${{client[@]}}" init "${{2#images:}}" "$3" "${{@:5}}" ;;
  *) exec "${{client[@]}}" "$@" </dev/null ;;
esac
"""


def build_guest(release: Release) -> Image:
    """Return an image with networkd, but without netplan and an SSH server."""
    system = SystemRecipe(
        release=release,
        sources=release.list_sources(lab.find_mirror()),
        packages=(
            *sorted({*lab.PACKAGES} - {"openssh-server"}),
            "openssh-client",
            "systemd-resolved",
        ),
        scripts=SCRIPTS,
        settings={
            "INSTALLABLE": " ".join((*release.installable, "openssh-server")),
            "DATASOURCES": "NoCloud, LXD",
            "DEVICE": "none",
        },
    )

    def create(folder: Path) -> None:
        with system.install(Image(folder, release)) as root:
            (root / "etc/fstab").write_text("")
            run("chroot", str(root), "systemctl", "enable", "systemd-networkd.service")
            run(
                "tar",
                "--numeric-owner",
                "-cf",
                f"{folder}/root.tar",
                "-C",
                str(root),
                ".",
                timeout=600,
            )
        _write_metadata(folder)

    recipe = (system.describe(), _TEMPLATES)
    return Image(
        get_cached(get_cache_directory(), f"incus-{release.name}", recipe, create), release
    )


def _write_metadata(folder: Path) -> None:
    templates = {
        f"/var/lib/cloud/seed/nocloud-net/{name}": {"when": ["create", "copy"], "template": name}
        for name in _TEMPLATES
    }
    metadata = {"architecture": "x86_64", "creation_date": 1, "templates": templates}
    (folder / "metadata.yaml").write_text(json.dumps(metadata))
    write_files(folder / "templates", _TEMPLATES)
    run("tar", "-cf", f"{folder}/meta.tar", "-C", str(folder), "metadata.yaml", "templates")


def _install_incus() -> Path:
    """Return a root directory of Debian 13 with Incus, which Debian 12 lacks."""
    sources = lab.find_mirror().list_sources("trixie")
    command = (
        "mmdebstrap",
        "--variant=minbase",
        "--include=incus-base,nftables,iproute2",
        "trixie",
    )

    def create(folder: Path) -> None:
        run("unshare", "--mount", *command, str(folder), *sources, timeout=1800)

    return get_cached(get_cache_directory(), "incusd", (command, sources), create)


@contextmanager
def _create_cgroup(name: str) -> Iterator[Path]:
    [tree, *_] = run("findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET").split()
    cgroup = Path(tree, f"imagegen-{name}-{os.getpid()}")
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        run("find", str(cgroup), "-depth", "-type", "d", "-delete")


@contextmanager
def run_daemon(cluster: ContainerCluster) -> Iterator[None]:
    """Give the operator the command `incus`. All instances end with this context."""
    with run_host(cluster, "incus"):
        _configure(cluster)
        yield


@contextmanager
def run_host(cluster: ContainerCluster, name: str) -> Iterator[None]:
    """Run a daemon without settings, and give the operator a client of this name for it."""
    system, testbed = _install_incus(), cluster.testbed
    cluster.sh('test -z "$(ip route show default)"')
    (folder := testbed.work / name).mkdir()
    write_files(cluster.folder, {name: _CLIENT.format(system=system, folder=folder)})
    command = (
        *("nsenter", f"--target={testbed.network.lan.process}", "--net"),
        *("setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--kill-child"),
        *("sh", Path(__file__).with_suffix(".sh"), system),
    )
    with _create_cgroup(name) as cgroup, (folder / "log").open("wb") as log:
        host = subprocess.Popen((*command, cgroup), cwd=folder, stdout=log, stderr=log)
        try:
            cluster.sh(f"{name} admin waitready --timeout 120")
            yield
        except BootError as error:
            raise BootError(f"{error}\n{(folder / 'log').read_text()[-3000:]}") from None
        finally:
            with suppress(BootError):  # the host may have failed to start
                os.kill(int(run("pgrep", "--parent", str(host.pid))), signal.SIGKILL)
            host.wait()


def _configure(cluster: ContainerCluster) -> None:
    """Add a pool, a profile and the image. The NIC gets the name that it has in a VM."""
    image = cluster.testbed.image
    alias = image.release.distribution.replace("-", "/") + "/cloud"
    cluster.sh(f"""
        incus storage create default dir
        incus profile device add default root disk path=/ pool=default
        incus profile device add default eth0 nic nictype=bridged parent={BRIDGE} name=enp5s0
        incus image import --quiet {image.path}/meta.tar {image.path}/root.tar --alias {alias}
    """)
