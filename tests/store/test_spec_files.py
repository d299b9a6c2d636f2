"""A backup has the spec and the files that it names, and is enough to continue elsewhere."""

import io
import shutil
import stat
import tarfile
from dataclasses import fields, is_dataclass
from pathlib import Path

import pytest

from imagegen.specification import model
from imagegen.specification.local_files import list_local_files
from imagegen.specification.read import parse_spec
from imagegen.specification.setting_types import LOCAL_FILE
from imagegen.store.backup import write_backup
from tests.helpers.command import edit, spec_of, tree
from tests.helpers.project import SPEC, Project
from tests.store.contents import make_contents

WITH_FILES = (
    SPEC
    + """\
backup: {repository: "s3:https://s3.example.org/b", password_file: secrets/password}
pki:
  layout: lab
  imports: {ca: {certificate: ca.pem, key: secrets/ca-key.pem}}
"""
)
NAMES = ("cluster.yaml", "ca.pem", "secrets/ca-key.pem", "secrets/password")


@pytest.fixture(scope="module")
def template(tmp_path_factory) -> Path:
    folder, ca = tmp_path_factory.mktemp("template"), make_contents()[1].ca
    (folder / "secrets").mkdir()
    texts = (WITH_FILES, ca.certificate_pem, ca.key_pem, "password\n")
    for name, text in zip(NAMES, texts, strict=True):
        (folder / name).write_text(text)
    Project(folder).succeed("build cluster.yaml")
    return folder


@pytest.fixture
def old(template, tmp_path) -> Project:
    return Project(shutil.copytree(template, tmp_path / "old/project", symlinks=True))


@pytest.fixture
def new(tmp_path) -> Project:
    (tmp_path / "new/project").mkdir(parents=True)
    return Project(tmp_path / "new/project")


@pytest.fixture
def file(tmp_path) -> Path:
    return tmp_path / "b.tgz"


@pytest.mark.slow
def test_a_backup_is_enough_to_build_the_same_seeds(old, new, file):
    saved = old.succeed(f"store backup --with-ca-keys {file}")
    restored = new.succeed(f"store restore {file}")
    assert not saved.err + restored.err
    for name in NAMES:
        assert name in saved.out
        assert f"{name}: restored" in restored.out
        assert stat.S_IMODE((new.directory / name).stat().st_mode) == 0o600
    assert "certs revoke" not in new.succeed("build cluster.yaml --verbose").err
    assert tree(new.directory) == tree(old.directory)
    assert ": restored" not in new.succeed(f"store restore {file}").out


def test_the_spec_is_found_in_a_subdirectory(old, new, file):
    """Other files that have the cluster's name are not taken for its spec."""
    (old.directory / "clusters/prod").mkdir(parents=True)
    for name in ("cluster.yaml", "ca.pem", "secrets"):
        (old.directory / name).rename(old.directory / "clusters/prod" / name)
    (old.directory / "vars.yml").write_text("cluster: c\n")
    (old.directory / "other.yaml").write_text(spec_of("d").replace("cluster: d", "cluster: c"))
    shutil.copytree(old.directory / "pki", old.directory / "test/pki", symlinks=True)
    (old.directory / "test/cluster.yaml").write_text(SPEC)
    old.succeed(f"store backup --with-ca-keys {file}")
    new.succeed(f"store restore {file}")
    assert {path.name for path in new.directory.iterdir()} == {"clusters", "pki"}
    new.succeed("build clusters/prod/cluster.yaml")


def test_the_spec_is_found_beside_the_stores(old, new, file):
    new.succeed(f"store backup --with-ca-keys {file} --pki {old.directory}/pki")
    new.succeed(f"store restore {file} --pki there/pki --directory there")
    Project(new.directory / "there").succeed("build cluster.yaml")


def test_a_spec_elsewhere_is_reported_and_can_be_passed(old, new, file):
    (old.directory / "pki").rename(new.directory / "pki")
    assert "--spec FILE" in new.succeed("store backup without.tgz").err
    assert "not the spec" in new.refuse(f"store backup --with-ca-keys {file} --spec nothing.yaml")
    assert not new.succeed(
        f"store backup --with-ca-keys {file} --spec {old.directory}/cluster.yaml"
    ).err
    new.succeed(f"store restore {file}")
    new.succeed("build cluster.yaml")


def test_a_missing_file_or_an_invalid_spec_does_not_stop_the_backup(old, new, file):
    (old.directory / "secrets/ca-key.pem").unlink()
    assert "ca-key.pem: is not in the backup" in old.succeed("store backup first.tgz").err
    edit(old.directory / "cluster.yaml", "layout:", "layuot:")
    assert "has errors" in old.succeed(f"store backup --with-ca-keys {file}").err
    new.succeed(f"store restore {file}")
    assert "layuot" in (new.directory / "cluster.yaml").read_text()


def test_a_different_file_is_not_overwritten(old, new, file):
    old.succeed(f"store backup --with-ca-keys {file}")
    mine = {"cluster.yaml": spec_of("c"), "cluster.yaml.restored-1": "also mine"}
    for name, text in mine.items():
        (new.directory / name).write_text(text)
    for _ in range(2):
        assert "cluster.yaml.restored-2" in new.succeed(f"store restore {file}").err
    specs = {path.name: path.read_text() for path in new.directory.glob("cluster.yaml*")}
    assert specs == mine | {"cluster.yaml.restored-2": WITH_FILES}


def test_links_do_not_lead_a_restore_out_of_its_destination(old, new, file, tmp_path):
    old.succeed(f"store backup --with-ca-keys {file}")
    (tmp_path / "elsewhere").mkdir()
    (new.directory / "secrets").symlink_to(tmp_path / "elsewhere")
    (new.directory / "ca.pem").symlink_to(tmp_path / "elsewhere/ca.pem")
    assert new.succeed(f"store restore {file}").err.count("warning: ") == 3
    assert not list((tmp_path / "elsewhere").iterdir())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("path", ["../shared/password", "TMP/shared/password"])
def test_a_file_outside_is_restored_inside(path, old, new, file, tmp_path):
    path = path.replace("TMP", str(tmp_path))
    edit(old.directory / "cluster.yaml", "secrets/password", path)
    (old.directory / path).parent.mkdir()
    (old.directory / path).write_text("password\n")
    old.succeed(f"store backup --with-ca-keys {file}")
    assert not old.succeed(f"store restore {file}").err
    shutil.rmtree((old.directory / path).parent)
    warning = new.succeed(f"store restore {file}").err
    assert not (new.directory / path).parent.exists()
    new.follow_hint(warning, "mkdir")
    new.succeed("build cluster.yaml")


def test_a_backup_without_specs_is_restored(old, new, file):
    """Earlier versions wrote these."""
    write_backup(old.directory / "pki", file)
    assert "does not contain a spec" in new.succeed(f"store restore {file}").out
    assert tree(new.directory / "pki") == tree(old.directory / "pki")


def test_a_new_spec_after_a_restore_does_not_lead_to_a_revocation(old, new, file):
    """The spec lacks a client that is still in use."""
    write_backup(old.directory / "pki", file)
    new.succeed(f"store restore {file}")
    (new.directory / "cluster.yaml").write_text(spec_of("c") + "pki: {layout: lab}\n")
    notes = new.succeed("build cluster.yaml --verbose").err
    assert "hint: if it is still in use, add `{name: kube-apiserver}` to `clients`" in notes
    notes = new.succeed("build cluster.yaml --verbose").err
    assert "client kube-apiserver: is in the store" in notes
    assert "certs revoke" not in notes


def test_every_setting_that_names_a_file_is_listed():
    """A new setting of this kind has to be added to list_local_files."""
    sections = {
        section.__name__
        for section in vars(model).values()
        if is_dataclass(section)
        and any(setting.metadata.get("kind") is LOCAL_FILE for setting in fields(section))
    }
    assert sections == {"ImportedCa", "ImportedCredential", "Import", "BackupSpec", "Spec"}
    package = "etcd-server_3.5.16-4_amd64.deb"
    text = f"""{SPEC}
backup:
  repository: sftp:a@example.org:/b
  ssh_host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl
  password_file: a
  environment_file: b
  ca_file: c
  ssh_key_file: d
install: {{mode: bundle, bundle: [{{file: {package}, sha256: {"a" * 64}}}]}}
pki:
  layout: lab
  imports:
    ca: {{certificate: e, key: f}}
    client: {{certificate: g, key: h}}
"""
    assert set(list_local_files(parse_spec(text, source="")[0], Path())) == {*"abcdefgh", package}


def test_the_key_of_an_imported_ca_is_left_out(old, new, file):
    warnings = old.succeed(f"store backup {file}").err
    assert "secrets/ca-key.pem: is not in the backup" in warnings
    new.succeed(f"store restore {file}")
    assert not (new.directory / "secrets/ca-key.pem").exists()
    new.succeed("build cluster.yaml")


def test_a_backup_goes_through_a_pipe(old, new, file):
    before = tree(old.directory)
    run = old.succeed("store backup -")
    assert "clusters: c" in run.err
    assert tree(old.directory) == before
    file.write_bytes(run.data)
    new.succeed(f"store restore {file}")
    assert new.store.load().pki == old.store.load().pki


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize("name", [".ssh/authorized_keys", "pki/c/generations/1/clients/x.pem"])
def test_a_changed_backup_writes_neither_hidden_files_nor_into_stores(
    old, new, file, name, is_named
):
    old.succeed(f"store backup {file}")
    spec = WITH_FILES.replace("secrets/password", name) if is_named else WITH_FILES
    changed = file.with_name("changed.tgz")
    with tarfile.open(file) as original, tarfile.open(changed, "w:gz") as archive:
        for info in original:
            if not info.name.startswith("_specs/"):
                archive.addfile(info, original.extractfile(info) if info.isreg() else None)
        for path, text in ((name, "hostile"), ("cluster.yaml", spec)):
            info = tarfile.TarInfo(f"_specs/{path}")
            info.size = len(text)
            archive.addfile(info, io.BytesIO(text.encode()))
    assert f"warning: {name}: " in new.succeed(f"store restore {changed}").err
    assert not (new.directory / name).exists()
    assert (new.directory / "_outside" / name).exists() is is_named
