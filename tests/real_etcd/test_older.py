"""Change members that released versions of imagegen have built, or that use their templates."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from imagegen.documents import guest
from tests.conftest import ROOT, require_program

from .booted import booted
from .lab import Lab
from .test_upgrade import Cluster, releases, spec_with

pytestmark = [pytest.mark.etcd, pytest.mark.full]
__all__ = ["releases"]

OLD, NEW = "3.5.35", "3.5.36"


def change_renew_and_upgrade(lab: Lab, folder: Path, releases, *options: str) -> None:
    """Run each kind of script on the first member, while a client writes."""
    cluster = Cluster(folder, lab, releases)
    first = cluster.members[0]

    def run(kind: str, *command: str) -> str:
        done = lab.imagegen(*command, "cluster.yaml", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        done = first.run(
            "sh", str(folder / "out/small" / kind / first.name / "apply.sh"), timeout=300
        )
        assert done.stdout.endswith("done\n"), done.stdout + done.stderr
        return done.stdout

    with lab.written_to():
        (folder / "cluster.yaml").write_text(
            f"{spec_with(releases(OLD)[0])}etcd: {{quota: 3GiB}}\n"
        )
        assert "etcd is healthy" in run("apply", "apply")
        # The exported script of 0.2.0 has other words.
        output = run("renew", "certs", "renew", "--new-keys")
        assert "replaced /etc/etcd/peer-key.pem" in output or "peer-key.pem is replaced" in output
        assert "etcd is healthy" in run("revoke", "certs", "revoke", "--serial", "1234")
        cluster.wait_until_at("3.5")
        cluster.plan(NEW, *options)
        cluster.apply(first)
    assert cluster.versions() == [NEW, OLD, OLD]


@pytest.mark.parametrize("commit", ["bd5bcb3", "c0c1a19", "457a81a", "ad013b90"])
def test_members_of_a_released_version(commit, releases, tmp_path, monkeypatch):
    source = tmp_path / "source"
    source.mkdir()
    export = f"{require_program('git')} archive {commit} | tar -x -C {source}"
    if subprocess.run(("sh", "-c", export), cwd=ROOT, check=False).returncode:
        pytest.skip(f"this checkout does not have commit {commit}")

    def build(spec: str, folder: Path, **_: object) -> Path:
        (folder / "cluster.yaml").write_text(spec)
        command = (sys.executable, "-m", "imagegen", "build", "cluster.yaml")
        subprocess.run(command, cwd=folder, env={"PYTHONPATH": str(source)}, check=True)
        return folder / "out/small"

    monkeypatch.setattr("tests.real_etcd.booted.build", build)
    archive, _ = releases(OLD)
    with booted(spec_with(archive), OLD, tmp_path, archive.parent) as lab:
        program = lab.members[0].folder / guest.PROGRAM.lstrip("/")
        assert program.read_text().startswith("#!/usr/bin/python3\n")
        change_renew_and_upgrade(lab, tmp_path, releases)
        assert program.read_text().startswith("#!/usr/bin/python3 -I\n")


@pytest.mark.parametrize("version", ["0.2.0", "0.2.0+457a81a", "frozen"])
def test_members_with_exported_programs(version, releases, tmp_path, monkeypatch):
    """Boot with all files of an export, or with the frozen set and one file of the user."""
    templates = ROOT / "tests/compatibility" / version / "templates"
    if version == "frozen":
        templates = tmp_path / "templates"
        templates.mkdir()
        text = (ROOT / "cloud_init_templates/frozen/etcd_log.py").read_text()
        (templates / "etcd_log.py").write_text(f"{text}# changed\n")

    def build(spec: str, folder: Path, **_: object) -> Path:
        (folder / "cluster.yaml").write_text(spec)
        command = (sys.executable, "-m", "imagegen", "build", "cluster.yaml")
        subprocess.run((*command, f"--templates={templates}"), cwd=folder, check=True)
        return folder / "out/small"

    monkeypatch.setattr("tests.real_etcd.booted.build", build)
    archive, _ = releases(OLD)
    with booted(spec_with(archive), OLD, tmp_path, archive.parent) as lab:
        change_renew_and_upgrade(lab, tmp_path, releases, f"--templates={templates}")
        program = lab.members[0].folder / guest.PROGRAM.lstrip("/")
        assert "with comments: firstboot.py" in program.read_text()
