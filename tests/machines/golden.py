"""Build golden images with packer/qemu, and start members from them through their bootloader."""

import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from imagegen.media.nocloud import build_seed
from tests.harness.virtual.cloud_image import (
    add_agent,
    add_packages,
    build_cloud_image,
    run_on_disk,
)
from tests.harness.virtual.host import BootError, TimedOutError, install_packages, run, wait_for
from tests.harness.virtual.image import Image, get_cache_directory
from tests.harness.virtual.machine import CRASH
from tests.harness.virtual.network import WebServer
from tests.harness.virtual.testbed import Testbed, example, imagegen

from . import drill
from .drill import require
from .install import release_archive
from .selection import BOOKWORM, HARDENED, TRIXIE, UBUNTU_LIKE, NeedsVm, Scenarios
from .ubuntu import read_recipe

PACKAGES = ("openssh-client", "xorriso")
PACKER = "packer-with-qemu"
OLDEST_PACKER = (1, 9, 5)
BUILD_TIME = 2400.0
PREINSTALLED = {"mode": "preinstalled", "minimum_version": "3.4"}

#: The remedy that the check of the base image names for the package ssl-cert.
PREPARE_SCRIPT = """#!/bin/sh -e
rm /etc/ssl/private/ssl-cert-snakeoil.key
"""
#: Each of the first three changes keeps members from starting unless seal.sh removes it.
EXTRA_SCRIPT = """#!/bin/bash -e
printf '%s\\n' 'network: {config: disabled}' 'system_info: {network: {renderers: [netplan]}}' \\
    >/etc/cloud/cloud.cfg.d/80-site.cfg
echo 'datasource: VMware' >/etc/cloud/ds-identify.cfg
sed -i '/^\\s*linux\\s/ s/$/ ci.ds=OVF/' /boot/grub/grub.cfg
# sudo opens this log for each command, while rsyslog keeps its logs open.
echo 'Defaults logfile=/var/log/sudo.log' >/etc/sudoers.d/log
[[ -s /var/log/auth.log && $(systemctl is-active rsyslog) == active ]]
[[ $(systemctl is-active apt-daily-upgrade.timer) == inactive ]]
"""


def golden(testbed: Testbed) -> str:
    """Form a cluster from a golden image, without a package source.

    The base image has rsyslog, a private key and settings that override a seed.
    """
    version, count = require_packer(), 2  # two members show what they share
    base = add_packages(_build_base_image(testbed), ("rsyslog", "ssl-cert"))
    prepare, extra = testbed.work / "prepare.sh", testbed.work / "extra.sh"
    prepare.write_text(PREPARE_SCRIPT)
    extra.write_text(EXTRA_SCRIPT)
    started = time.monotonic()
    image = bake(testbed, base, prepare_scripts=[str(prepare)], extra_scripts=[str(extra)])
    build_seconds = time.monotonic() - started
    output = testbed.build("golden", example(count, install=PREINSTALLED))
    with testbed.source.switched_off(), replace(testbed, image=image).cluster(output) as cluster:
        figures = drill.form(cluster, seed=0, stagger=0)
        machines = {member.sh("cat /etc/machine-id") for member in cluster.members}
        keys = {member.sh("cat /etc/ssh/ssh_host_*.pub") for member in cluster.members}
        require(len(machines) == len(keys) == count, "members share what the image should not have")
        member = cluster.members[0]
        member.sh("grep renderers /etc/cloud/cloud.cfg.d/80-site.cfg")
        member.sh("systemctl is-active apt-daily-upgrade.timer && test -s /var/log/syslog")
        record = json.loads(member.sh("cat /etc/imagegen-image.json"))
    return (
        f"Packer {version} built an image with etcd {record['etcd']} in {build_seconds:.0f} s;"
        f" last of {count} healthy after {max(member.healthy for member in figures):.0f} s"
    )


def golden_package(testbed: Testbed) -> str:
    """Start one member from an image with etcd's package, built from an unchanged base image."""
    require_packer()
    image = bake(testbed, _build_base_image(testbed))
    spec = example(1, distribution=image.release.distribution, install=PREINSTALLED)
    output = testbed.build("golden-package", spec)
    with testbed.source.switched_off(), replace(testbed, image=image).cluster(output) as cluster:
        (figures,) = drill.form(cluster, seed=0, stagger=0)
    return f"healthy after {figures.healthy:.0f} s"


def golden_release(testbed: Testbed) -> str:
    """Start one member from an image with an upstream release instead of packages.

    On Debian 12, the image accepts only seeds with its own label, and ignores another one in the
    machine. Debian 13's cloud-init does the same, but reports this setting as deprecated.
    """
    require_packer()
    tarball = release_archive(testbed)
    digest = hashlib.sha256(tarball.read_bytes()).hexdigest()
    label = {"seed_label": "etcd-seed"} if testbed.image.release.codename == "bookworm" else {}
    image = bake(
        testbed, _build_base_image(testbed), etcd_tarball=str(tarball), etcd_sha256=digest, **label
    )
    spec = example(1, distribution=image.release.distribution, install=PREINSTALLED | label)
    if "ufw" in testbed.image.release.components:
        spec |= read_recipe("ufw")
    foreign = testbed.work / "foreign.iso"
    documents = {"user-data": b"#cloud-config\n", "meta-data": b"local-hostname: foreign\n"}
    foreign.write_bytes(build_seed(documents, when=datetime.now(UTC)))
    with replace(testbed, image=image).cluster(testbed.build("golden-release", spec)) as cluster:
        (member,) = cluster.members
        if label:
            member.machine.extra = foreign
        (figures,) = drill.form(cluster, seed=0, stagger=0)
        record = json.loads(member.sh("cat /etc/imagegen-image.json"))
        require(
            digest in record["source"], f"the image's record does not name its source: {record}"
        )
        program = member.sh("readlink /proc/$(pidof etcd)/exe").strip()
        require(program == f"/opt/etcd/{record['etcd']}/etcd", f"{program} runs")
    return f"etcd {record['etcd']} from {tarball.name}, healthy after {figures.healthy:.0f} s"


def require_packer() -> str:
    """Install what Packer needs, and return its version."""
    install_packages(PACKAGES)
    require(shutil.which(PACKER), f"{PACKER} is not on PATH: see .ci/packer-plugin")
    printed = run("env", "CHECKPOINT_DISABLE=1", PACKER, "version")
    version: str = re.findall(r"\d+\.\d+\.\d+", printed)[0]
    is_supported = tuple(map(int, version.split("."))) >= OLDEST_PACKER
    require(is_supported, f"Packer {version} is too old: see .ci/tools")
    return version


def _build_base_image(testbed: Testbed) -> Image:
    return add_agent(build_cloud_image(testbed.image.release, find_mirror(), get_cache_directory()))


def bake(testbed: Testbed, base: Image, **variables: object) -> Image:
    """Build an image as in packer/README.md, and check its content."""
    work = testbed.work / f"bake-{len(list(testbed.work.glob('bake-*')))}"
    imagegen("packer", "export", str(work / "packer"))
    folder = work / "packer/qemu"
    imagegen("packer", "seed", str(folder / "seed"))
    # .ci/packer-plugin has installed an older plugin than this file asks for.
    (folder / "plugins.pkr.hcl").unlink()
    console = work / "console.log"
    console.touch()
    architecture = base.release.architecture
    variables |= {
        "image_name": "golden",
        "base_image": str(base.disk),
        "base_image_checksum": "none",
        "accelerator": architecture.accelerator,
        "qemuargs": [["-cpu", architecture.cpu], ["-serial", f"file:{console}"]],
    }
    (folder / "test.pkrvars.json").write_text(json.dumps(variables))
    with (
        testbed.source.switched_off(),
        WebServer(testbed.network, base.packages, work / "apt.log"),
    ):
        run_packer(testbed, folder, console)
    output = folder / "output"
    run("env", f"--chdir={output}", "sha256sum", "--check", "golden.sha256")
    manifest = json.loads((output / "manifest.json").read_text())
    require(manifest["builds"][-1]["files"], f"the manifest names no file: {manifest}")

    image = replace(base, path=work / "image")
    # The scripts are then at /mnt for run_on_disk.
    shutil.copytree(work / "packer/scripts", image.packages)
    run("qemu-img", "convert", "-O", "raw", f"{output}/golden.qcow2", str(image.disk), timeout=600)
    # Check again after the shutdown, which must not have written to any log.
    verdict = run_on_disk(image, "sh /mnt/verify.sh 2>&1")
    require("hint:" not in verdict, verdict)
    logs = run_on_disk(image, "find /var/log -type f -size +0")
    require(not logs.strip(), f"logs are not empty: {logs}")
    return image


def run_packer(testbed: Testbed, folder: Path, console: Path) -> None:
    """Run `packer build` on the LAN, and stop it after a crash."""
    log = folder / "packer.log"
    packer = testbed.network.spawn(
        *("env", f"--chdir={folder}", "CHECKPOINT_DISABLE=1", f"PACKER_CACHE_DIR={folder}/cache"),
        *(PACKER, "build", "-color=false", "-timestamp-ui", "-var-file=test.pkrvars.json", "."),
        log=log,
    )

    def alive() -> None:
        if crash := CRASH.search(console.read_text(errors="replace")):
            raise BootError(f"packer's guest: {crash[0]}\n{_read_tail(console)}")

    try:
        wait_for(
            lambda: packer.poll() is not None, what="packer build", timeout=BUILD_TIME, alive=alive
        )
    except TimedOutError as error:
        raise BootError(f"{error}\n{_read_tail(log)}\n{_read_tail(console)}") from None
    finally:
        _end(packer)
    if packer.returncode:
        raise BootError(
            f"packer build: exit {packer.returncode}\n{_read_tail(log)}\n{_read_tail(console)}"
        )


def _end(packer: subprocess.Popen[bytes]) -> None:
    """Stop Packer with its plugins and QEMU, which a signal to Packer would not reach."""
    if packer.poll() is None:
        os.killpg(packer.pid, signal.SIGTERM)
        try:
            packer.wait(30)
        except subprocess.TimeoutExpired:
            os.killpg(packer.pid, signal.SIGKILL)
            packer.wait()


def _read_tail(path: Path) -> str:
    return "\n".join(path.read_text(errors="replace").splitlines()[-25:])


SCENARIOS = [
    Scenarios("packer", [TRIXIE], {"golden": golden}, NeedsVm.PACKER),
    Scenarios("packer", [UBUNTU_LIKE], {"golden-package": golden_package}, NeedsVm.PACKER),
    Scenarios("packer", [BOOKWORM, HARDENED], {"golden-release": golden_release}, NeedsVm.PACKER),
]
