"""Change members that released versions of imagegen have built, or that use their templates."""

from __future__ import annotations

import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from imagegen import __version__
from imagegen.documents import guest
from tests.conftest import ROOT, require_program
from tests.harness.namespaces.cluster import NamespaceCluster, formed_from, require_namespaces
from tests.harness.namespaces.systemd import Booted
from tests.real_etcd.specs import spec_with
from tests.real_etcd.upgrade import Upgrades

pytestmark = [pytest.mark.etcd, pytest.mark.full]

OLD, NEW = "3.5.35", "3.5.36"


def built_by(
    source: Path, folder: Path, releases, *options: str
) -> AbstractContextManager[NamespaceCluster]:
    """Form a cluster from the seeds that the imagegen in ``source`` builds."""
    require_namespaces(OLD)
    archive, _ = releases(OLD)
    (folder / "cluster.yaml").write_text(spec_with(archive))
    command = (sys.executable, "-m", "imagegen", "build", "cluster.yaml", *options)
    subprocess.run(command, cwd=folder, env={"PYTHONPATH": str(source)}, check=True)
    return formed_from(
        folder / "out/small", OLD, folder / "lab", machine=Booted, served=archive.parent
    )


def change_renew_and_upgrade(
    cluster: NamespaceCluster, folder: Path, releases, *options: str
) -> None:
    """Run each kind of script on the first member, while a client writes."""
    upgrades = Upgrades(cluster, releases)
    first = upgrades.members[0]

    def run(kind: str, *command: str) -> str:
        done = cluster.try_imagegen(*command, "cluster.yaml", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        done = first.run(
            "sh", str(folder / "out/small" / kind / first.name / "apply.sh"), timeout=300
        )
        assert done.stdout.endswith("done\n"), done.stdout + done.stderr
        return done.stdout

    with cluster.written_to():
        (folder / "cluster.yaml").write_text(
            f"{spec_with(releases(OLD)[0])}etcd: {{quota: 3GiB}}\n"
        )
        assert "etcd is healthy" in run("apply", "apply")
        # The exported script of 0.2.0 has other words.
        output = run("renew", "certs", "renew", "--new-keys")
        assert "replaced /etc/etcd/peer-key.pem" in output or "peer-key.pem is replaced" in output
        assert "etcd is healthy" in run("revoke", "certs", "revoke", "--serial", "1234")
        upgrades.wait_until_at("3.5")
        upgrades.plan(NEW, *options)
        upgrades.apply(first)
    assert upgrades.versions() == [NEW, OLD, OLD]


@pytest.mark.parametrize("commit", ["bd5bcb3", "c0c1a19", "457a81a", "ad013b90"])
def test_members_of_a_released_version(commit, releases, tmp_path):
    source = tmp_path / "source"
    source.mkdir()
    export = f"{require_program('git')} archive {commit} | tar -x -C {source}"
    if subprocess.run(("sh", "-c", export), cwd=ROOT, check=False).returncode:
        pytest.skip(f"this checkout does not have commit {commit}")

    with built_by(source, tmp_path, releases) as cluster:
        program = cluster.members[0].folder / guest.PROGRAM.lstrip("/")
        current = f"#!/usr/bin/python3 -I\n# imagegen {__version__};"
        assert not program.read_text().startswith(current)
        change_renew_and_upgrade(cluster, tmp_path, releases)
        assert program.read_text().startswith(current)


@pytest.mark.parametrize("version", ["0.2.0", "0.2.0+457a81a", "frozen"])
def test_members_with_exported_programs(version, releases, tmp_path):
    """Boot with all files of an export, or with the frozen set and one file of the user."""
    templates = ROOT / "tests/compatibility" / version / "templates"
    if version == "frozen":
        templates = tmp_path / "templates"
        templates.mkdir()
        text = (ROOT / "cloud_init_templates/frozen/etcd_log.py").read_text()
        (templates / "etcd_log.py").write_text(f"{text}# changed\n")

    with built_by(ROOT, tmp_path, releases, f"--templates={templates}") as cluster:
        change_renew_and_upgrade(cluster, tmp_path, releases, f"--templates={templates}")
        program = cluster.members[0].folder / guest.PROGRAM.lstrip("/")
        assert "with comments: firstboot.py" in program.read_text()
