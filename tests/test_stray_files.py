"""Files of desktops and editors do not stop a command, and imagegen does not delete them."""

import os
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from imagegen.builder import golden_image
from imagegen.store import store
from tests.helpers.project import Project, create_project
from tests.helpers.strays import COPIES, METADATA, leave_strays


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return create_project(tmp_path / "project")


@pytest.mark.slow
def test_metadata_everywhere_changes_nothing(project):
    # The days until an expiry would otherwise change between the two runs.
    now = f"--now {datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    reports = ("store history cluster.yaml", f"certs list cluster.yaml {now}", f"check out {now}")
    before = [project.succeed(command) for command in reports]
    strays = leave_strays(project.directory, METADATA)
    for command, old in zip(reports, before, strict=True):
        new = project.succeed(command)
        assert (new.out, new.err) == (old.out, old.err)
    for command in ("store backup b.tgz", "store use 1 cluster.yaml", "build --force", "check out"):
        project.succeed(command)
    assert all(map(os.path.lexists, strays))
    project.succeed("store restore b.tgz --pki other")
    assert not list((project.directory / "other").rglob("*Zone*"))


def test_copies_in_a_store_are_named_and_kept(project):
    strays = leave_strays(project.store.path, COPIES)
    assert "client-key.pem.save: was ignored" in project.succeed("certs list cluster.yaml").err
    for command in ("store backup b.tgz", "store use 1 cluster.yaml", "build --force"):
        project.succeed(command)
    assert all(map(os.path.lexists, strays))


def test_only_imagegens_own_old_keys_are_deleted(project, monkeypatch):
    monkeypatch.setattr(store, "KEEPS_KEYS", 1)
    clients = project.store.path / "generations/1/clients"
    others = [clients / "._client-key.pem", clients / "Copy of client-key.pem"]
    for path in others:
        path.touch()
    project.succeed("certs renew cluster.yaml --new-keys")
    assert set(clients.glob("*-key.pem")) == set(others)


def test_restoring_the_links_of_a_copy_keeps_its_stray_files(project, tmp_path):
    copy = Project(Path(shutil.copytree(project.directory, tmp_path / "copy")))
    names = ("members/.DS_Store", "current/members/.DS_Store", "clients/client.pem~")
    for name in names:
        (copy.store.path / name).write_text(name)
    copy.succeed("certs renew cluster.yaml")
    assert (copy.store.path / "members").is_symlink()
    contents = {path.read_text() for path in copy.store.path.rglob("*") if path.is_file()}
    assert contents >= set(names)


def test_a_restore_keeps_the_stray_files_of_an_empty_store(project):
    project.succeed("store backup b.tgz")
    shutil.rmtree(project.store.path)
    (project.store.path / "generations").mkdir(parents=True)
    names = (".DS_Store", ".gitignore", "ca-key.pem~", "generations/a:Zone.Identifier")
    for name in names:
        (project.store.path / name).write_text(name)
    assert "pki/c: restored" in project.succeed("store restore b.tgz").out
    for name in names:
        assert (project.store.path / Path(name).name).read_text() == name
    assert {path.name for path in project.store.path.parent.iterdir()} == {".gitignore", "c"}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("original", "copy", "status"),
    [
        ("members/c-1/user-data", "user-data~", 1),
        ("members/c-1/user-data", "._user-data", 1),
        ("members/c-1/user-data", ".nfs0000000000000001", 1),
        ("members/c-1/meta-data", "#meta-data#", 1),
        ("client/client-key.pem", ".client-key.pem.swp", 0),
    ],
)
def test_check_reports_a_copy_of_a_seed_or_a_key(project, original, copy, status):
    path = project.directory / "out/c" / original
    shutil.copy(path, path.with_name(copy))
    project.succeed("build --force")
    run = project.run("check out")
    assert run.status == status
    assert f"{copy}: " in run.out + run.err
    assert "--force" not in run.out + run.err


def test_check_ignores_a_copy_of_a_script(project):
    project.succeed("build --force --target ec2")
    for name in ("members/c-1/ec2/.run-instance.swp", "manifest.json~", "client/ca.pem~"):
        (project.directory / "out/c" / name).touch(0o644)
    project.succeed("check out")


def test_templates_may_have_stray_files(project):
    project.succeed("templates export mine")
    leave_strays(project.directory / "mine", (*METADATA, *COPIES))
    project.succeed("build --force --templates mine")


def test_packer_export_leaves_out_stray_files(tmp_path, monkeypatch):
    (tmp_path / "shipped").mkdir()
    (tmp_path / "shipped/seal.sh").touch()
    leave_strays(tmp_path / "shipped", METADATA)
    monkeypatch.setattr(golden_image, "find_shipped_directory", lambda _: tmp_path / "shipped")
    assert golden_image.export_packer_files(tmp_path / "new") == [tmp_path / "new/seal.sh"]
