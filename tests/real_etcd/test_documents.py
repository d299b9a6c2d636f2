"""Run the commands of docs/kubernetes.md and docs/recovery.md with a real cluster."""

from __future__ import annotations

import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from imagegen.specification.starter import build_starter_spec
from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines
from tests.helpers.command import edit

from .lab import Lab, eventually, formed
from .test_membership import member

pytestmark = pytest.mark.etcd
SPEC = build_starter_spec(cluster="demo", members=3, first_address="192.0.2.11")


def list_commands(page: str) -> list[str]:
    """Return the arguments of each imagegen command in the code blocks of a page."""
    lines = list_shell_lines((ROOT / "docs" / page).read_text(encoding="utf-8"))
    return [line.removeprefix("imagegen ") for line in lines if line.startswith("imagegen ")]


def run(lab: Lab, command: str) -> None:
    done = lab.imagegen(*shlex.split(command))
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"


def replace(lab: Lab, command: str, name: str, folder: Path) -> None:
    """Run a command that waits for a member, and boot the member from its new seed."""
    manifest = folder / "out/demo/manifest.json"  # written last
    before = manifest.read_text()
    with ThreadPoolExecutor() as pool:
        replacement = pool.submit(run, lab, command)
        eventually(lambda: replacement.done() or manifest.read_text() != before, "a new seed")
        if not replacement.done():
            lab.new_machine(name).boot()
        replacement.result()
    lab.wait_until_healthy()


def test_kubernetes(etcd: str, tmp_path: Path) -> None:
    """tests/real_etcd/test_callers.py runs kubeadm with these files."""
    with formed(SPEC, etcd, tmp_path) as lab:
        for command in list_commands("kubernetes.md"):
            run(lab, command)
    assert (tmp_path / "out/demo/client/kubeadm/kubeadm.yaml").exists()


def test_recovery(etcd: str, tmp_path: Path) -> None:
    """Lose a machine, move a member, and restore snapshots, as the page describes."""
    commands = list_commands("recovery.md")
    saves = [command for command in commands if command.startswith("snapshot save")]
    builds = [command for command in commands if command.startswith("build")]
    lost, moved = (command for command in commands if command.startswith("member replace"))
    assert len(saves) + len(builds) + 2 == len(commands)
    with formed(SPEC, etcd, tmp_path) as lab:
        member(lab, "demo-2").kill()
        replace(lab, lost, "demo-2", tmp_path)
        member(lab, "demo-1").stop()
        edit(tmp_path / "cluster.yaml", "192.0.2.11", "192.0.2.21")
        replace(lab, moved, "demo-1", tmp_path)
        for command in saves:
            run(lab, command)
        shutil.copy(tmp_path / "before-move.db", tmp_path / "demo.db")
        for machine in lab.members:
            machine.stop()
        for command in builds:
            if "--force" not in command:  # the store is lost, and the page moves the output away
                shutil.rmtree(tmp_path / "pki")
                (tmp_path / "out/demo").rename(tmp_path / "out/demo.old")
            run(lab, command)
