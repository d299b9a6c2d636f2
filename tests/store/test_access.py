"""Stores that are read-only, or that root or a colleague has used."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.helpers.command import edit
from tests.helpers.project import Project, create_project
from tests.store.contents import STATUS

NOBODY, COLLEAGUE = 65534, 65533
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as several users")


@pytest.fixture
def project() -> Iterator[Project]:
    """Yield a project of an ordinary user, who could not enter root's ``tmp_path``."""
    user = os.geteuid() or NOBODY
    with tempfile.TemporaryDirectory() as folder:
        os.chown(folder, user, -1)
        Path(folder).chmod(0o755)
        yield create_project(Path(folder), user=user)


def run_shell(project: Project, command: str) -> None:
    subprocess.run(command, shell=True, cwd=project.directory, check=True)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("before", ["true", "rm pki/c/.lock"])
def test_a_read_only_store_can_be_read(before, project):
    project.succeed("certs rotate-ca cluster.yaml --client")
    run_shell(project, f"{before} && chmod -R a-w pki")
    for command in (
        "store backup b.tgz",
        "store use 1 cluster.yaml --dry-run",
        "certs renew cluster.yaml --dry-run",
        "certs revoke cluster.yaml --client kube-apiserver --dry-run",
        "build cluster.yaml --output elsewhere",
    ):
        project.succeed(command)
    error = project.refuse("certs renew cluster.yaml")
    assert "is read-only" in error
    project.follow_hint(error, "chmod")
    project.succeed("certs renew cluster.yaml")


@needs_root
def test_a_run_with_sudo_keeps_the_owner(project):
    root = replace(project, user=0)
    run_shell(project, "rm -r pki/c/.lock out/c/renew")
    root.succeed("certs renew cluster.yaml")
    root.succeed("certs revoke cluster.yaml --client kube-apiserver")
    edit(project.directory / "cluster.yaml", "{name: kube-apiserver}", "{name: other}")
    root.succeed("build cluster.yaml --force --target proxmox")
    store = project.store
    with store.lock():
        store.record_event(STATUS)
    paths = [path for name in ("pki", "out") for path in (project.directory / name).rglob("*")]
    assert not [path for path in paths if path.lstat().st_uid != NOBODY]
    project.succeed("certs renew cluster.yaml")


@needs_root
@pytest.mark.parametrize(
    "path",
    ["pki", "pki/c", "pki/c/generations/2", "pki/c/generations/1", "pki/c/current/cluster.json"],
)
def test_files_of_root_are_named_with_the_remedy(path, project):
    """Earlier versions left them. A backup must not silently skip an older generation."""
    run_shell(project, f"chown -R root {path}")
    for command in ("store backup b.tgz", "certs renew cluster.yaml", "build cluster.yaml"):
        error = project.refuse(command)
        assert "is owned by root" in error
    project.follow_hint(error, "chown")
    project.succeed("certs renew cluster.yaml")


@needs_root
@pytest.mark.parametrize("path", ["out", "out/c", "out/c/members/c-1/seed.iso", "pki/c/.lock"])
def test_other_files_of_root_are_named_with_the_remedy(path, project):
    run_shell(project, f"chown -R root {path}")
    error = project.refuse("build cluster.yaml --force --new-cluster --offline")
    assert "is owned by root" in error
    project.follow_hint(error, "chown")
    project.succeed("build cluster.yaml --force --new-cluster --offline")


@needs_root
def test_scripts_of_root_stop_a_renewal_before_the_store_changes(project):
    run_shell(project, "chown -R root out/c/renew")
    project.follow_hint(project.refuse("certs renew cluster.yaml"), "chown")
    project.succeed("certs renew cluster.yaml")


@needs_root
def test_a_colleague_can_read_but_not_lock_the_owner_out(project):
    run_shell(project, f"rm pki/c/.lock && chgrp -R {COLLEAGUE} . && chmod -R g+rwX .")
    colleague = replace(project, user=COLLEAGUE)
    colleague.succeed("store backup b.tgz")
    error = colleague.refuse("certs renew cluster.yaml")
    assert "is owned by nobody" in error
    assert f"chown -R {COLLEAGUE} pki/c" in error
    project.succeed("certs renew cluster.yaml")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "folder",
    ["out", "out/c", "out/c/members", "pki", "pki/c", "pki/c/generations", "pki/c/current/clients"],
)
def test_an_unreadable_folder_is_not_taken_for_a_missing_one(folder, project):
    before = project.read_store()
    (project.directory / folder).chmod(0)
    runs = [project.run(command) for command in ("build --force", "diff")]
    (project.directory / folder).chmod(0o700)
    for run in runs:
        assert run.status
        assert "Permission denied" in run.err or "is not readable" in run.err, run.err
    assert project.read_store() == before
