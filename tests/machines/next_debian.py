"""Upgrade a member to the next Debian release and then its etcd, while the others are running.

The steps are those of docs/install-etcd.md.
"""

import json
import shutil
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.host import run
from tests.harness.virtual.image import BOOKWORM, TRIXIE
from tests.harness.virtual.network import WebServer
from tests.harness.virtual.testbed import Testbed
from tests.machines.writes import check_nothing_lost, writing

from . import drill, selection
from .drill import require

#: As in Debian's release notes.
_UPGRADE = """
    rm /etc/apt/sources.list.d/debian.sources
    echo 'deb [trusted=yes] {url} ./' >/etc/apt/sources.list.d/next.list
    # A container does not use its kernel.
    apt-mark hold linux-image-cloud-{architecture}
    export DEBIAN_FRONTEND=noninteractive
    apt-get -qq update
    apt-get -qq --yes -o Dpkg::Options::=--force-confold full-upgrade
"""


def next_debian(testbed: Testbed) -> str:
    """Upgrade the system of one of three members, with etcd on hold, and then its etcd."""
    require(testbed.image.release.codename == BOOKWORM.codename, "this leads from Debian 12 to 13")
    folder = testbed.work / "trixie"
    _fetch_packages(testbed, folder)
    spec = testbed.example(3, distribution=BOOKWORM.distribution)
    server = WebServer(testbed.network, folder, testbed.work / "trixie.log", port=8080)
    with server, testbed.cluster(testbed.build("next", spec)) as cluster:
        drill.form(cluster, seed=0, stagger=0)
        leader = cluster.leader()
        member = next(member for member in cluster.members if member is not leader)
        before = member.software()
        with writing(cluster, testbed.work / "next.log") as writer:
            architecture = testbed.image.release.architecture.name
            script = _UPGRADE.format(architecture=architecture, url=server.url)
            member.machine.sh(script, timeout=900)
            member.machine.reboot()
            cluster.wait_until_serving([member])
            between = member.software()
            require("13" in between.distribution, f"it is {between}")
            require(between.etcd == before.etcd, f"its etcd went along: {between}")

            spec["distribution"] = TRIXIE.distribution
            (testbed.work / "next/spec.yaml").write_text(json.dumps(spec))
            cluster.imagegen("upgrade", "spec.yaml")
            cluster.run_scripts("upgrade", order=[member.name])
            cluster.pause(5)
        after = member.software()
        require(after.etcd.startswith("3.5."), f"it still runs {after}")
        require(after.program == "/usr/bin/etcd", f"{after.program} is no package's")
        drill.check_membership(cluster)
        check_nothing_lost(cluster, writer.writes())
    return f"{before}; then {after}; {writer.writes()}"


def _fetch_packages(testbed: Testbed, folder: Path) -> None:
    """Serve the packages for the upgrade to the next release and its etcd."""
    state = testbed.work / "apt"
    for name in ("lists/partial", "archives/partial"):
        (state / name).mkdir(parents=True)
    run("debugfs", "-R", f"dump /var/lib/dpkg/status {state}/status", str(testbed.image.disk))
    (state / "sources").write_text("\n".join(find_mirror().list_sources(TRIXIE.codename)) + "\n")
    options = {
        "Dir::State::Status": state / "status",
        "Dir::State::Lists": state / "lists",
        "Dir::Cache": state,
        "Dir::Etc::SourceList": state / "sources",
        "Dir::Etc::SourceParts": "/dev/null",
        "APT::Sandbox::User": "root",
    }
    apt = (
        "apt-get",
        "-qq",
        "--yes",
        *(f"--option={key}={value}" for key, value in options.items()),
    )
    run(*apt, "update", timeout=300)
    for action in (("full-upgrade",), ("install", "etcd-server", "etcd-client")):
        run(*apt, "--download-only", *action, timeout=900)
    shutil.move(state / "archives", folder)
    index = run("sh", "-c", 'cd "$0" && apt-ftparchive packages .', str(folder), timeout=300)
    (folder / "Packages").write_text(index)


SCENARIOS = [selection.Scenarios("install", [selection.BOOKWORM], {"next-debian": next_debian})]
