"""Stores that were zipped, kept in git or copied to a USB stick work as the original does."""

import errno
import os
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.client.client import create_caller
from imagegen.store import links
from tests.conftest import require_program
from tests.helpers.command import spec_of
from tests.helpers.project import Project, create_project
from tests.store.contents import STATUS, load, make_contents, save

CLONE = (
    "git init -q . && rm pki/.gitignore && git add -A && "
    "git -c user.name=a -c user.email=a@example.org commit -qm a && git clone -q"
)
#: Commands that copy the current directory to ../copy. Each begins with the program that it needs.
COPIES = {
    "zip": "zip -qr ../a.zip . && unzip -q ../a.zip -d ../copy",
    "cp -rL": "cp -RL . ../copy",
    "tar -h": "tar -chf ../a.tar . && mkdir ../copy && tar -xf ../a.tar -C ../copy",
    "git": f"{CLONE} . ../copy",
    "git without links": f"{CLONE} -c core.symlinks=false . ../copy",
    "git with CRLF": f"{CLONE} -c core.symlinks=false -c core.autocrlf=true . ../copy",
    "links dropped": "cp -RP . ../copy && find ../copy -type l -exec rm {} +",
    "only directories copied": "cp -RP . ../copy && cd ../copy/pki/c && rm current && "
    "cp -R generations/2 current",
    "through macOS": "cp -RL . ../copy && find ../copy/pki -type d -exec sh -c "
    """'printf "\\377" | tee "$1/.DS_Store" >"$1/._client.pem"' sh {} \\;""",
}


@pytest.fixture(scope="module")
def original(tmp_path_factory) -> Project:
    return create_project(tmp_path_factory.mktemp("original"))


def copy_project(original: Project, folder: Path, how: str = "cp -rL") -> Project:
    require_program(COPIES[how].split()[0])
    source = shutil.copytree(original.directory, folder / "source", symlinks=True)
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(COPIES[how], shell=True, cwd=source, env=environment, check=True)
    return Project(folder / "copy")


def list_links(project: Project) -> dict[str, Path]:
    return {p.name: p.readlink() for p in project.store.path.iterdir() if p.is_symlink()}


@pytest.mark.slow
@pytest.mark.parametrize("how", COPIES)
def test_a_copy_works_as_the_original(how, original, tmp_path):
    """Reading does not change it. The first write restores its links."""
    copy, expected = copy_project(original, tmp_path, how), load(original.store)
    before = copy.read_store()
    assert (load(copy.store).record, load(copy.store).pki) == (expected.record, expected.pki)
    assert copy.store.list_issued_certificates()
    ca = links.locate_files(copy.store.path) / "client-ca.pem"
    assert ca.read_text() == expected.pki.ca.certificate_pem
    assert create_caller(copy.store.path).create_tls_context()
    assert "(in use)" in copy.succeed("store history cluster.yaml").out.splitlines()[2]
    copy.succeed("certs renew cluster.yaml --dry-run")
    copy.succeed("store backup b.tgz")
    assert "pki/c: already there" in copy.succeed("store restore b.tgz").out
    copy.refuse("certs revoke cluster.yaml --client unknown")
    assert copy.read_store() == before

    copy.succeed(f"build cluster.yaml{' --force' * ('CRLF' in how)}")
    assert list_links(copy) == list_links(original)
    assert list(copy.store.list_generations()) == [1, 2]
    copy.succeed("check out")
    copy.succeed("certs renew cluster.yaml")
    assert copy.store.current_generation == 3

    restored = Project(tmp_path / "restored")
    restored.directory.mkdir()
    restored.succeed("store restore ../copy/b.tgz")
    assert load(restored.store) == expected
    assert list_links(restored) == list_links(original)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("how", ["cp -rL", "git without links"])
def test_every_kind_of_write_restores_the_links(how, original, tmp_path):
    copy = copy_project(original, tmp_path / "1", how)
    copy.succeed("store use 1 cluster.yaml")
    assert list_links(copy)["current"] == Path("generations/3")
    store = copy_project(original, tmp_path / "2", how).store
    with store.lock():
        store.record_event(STATUS)
    assert (store.path / "current").readlink() == Path("generations/2")
    assert load(store).record.events == (STATUS,)


def test_links_that_macos_has_written_as_files(original, tmp_path):
    copy = Project(shutil.copytree(original.directory, tmp_path / "copy", symlinks=True))
    for name, target in list_links(copy).items():
        (copy.store.path / name).unlink()
        text = f"XSym\n{len(str(target)):04}\n{'0' * 32}\n{target}\n"
        (copy.store.path / name).write_text(text.ljust(1067))
    copy.succeed("build cluster.yaml")
    assert list_links(copy) == list_links(original)


def test_a_copy_without_empty_folders(tmp_path):
    store, (record, pki) = Project(tmp_path).store, make_contents()
    save(store, record, pki := replace(pki, client=None))
    (store.path / "generations/1/clients").rmdir()
    assert load(store).pki == pki
    assert save(store, record, make_contents()[1])
    assert (store.path / "clients/client.pem").is_file()


def test_events_that_only_the_copy_has_are_kept(original, tmp_path):
    """Earlier versions wrote them to the directory `current`."""
    copy = copy_project(original, tmp_path)
    record = load(copy.store).record.add_event(STATUS)
    (copy.store.path / "current/cluster.json").write_text(record.to_json())
    copy.succeed("store backup b.tgz")
    copy.succeed("store restore b.tgz --pki restored/pki")
    copy.succeed("build cluster.yaml")
    assert (copy.store.path / "current").is_symlink()
    assert (
        load(copy.store).record == load(Project(copy.directory / "restored").store).record == record
    )


def test_generations_of_failed_attempts_do_not_become_current(original, tmp_path):
    """Earlier versions added one at each attempt, and left a link behind."""
    copy = copy_project(original, tmp_path)
    shutil.copytree(copy.store.path / "generations/1", copy.store.path / "generations/3")
    (copy.store.path / ".unfinished").symlink_to("generations/3")
    assert "the newest generation is 3" in copy.succeed("build cluster.yaml").err
    assert list_links(copy) == list_links(original)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "names", [["client-ca.pem"], ["current/peer-ca.pem", "members/c-1/notes.txt"]]
)
def test_copies_that_differ_are_named_at_once_and_kept(names, original, tmp_path):
    copy = copy_project(original, tmp_path)
    for name in names:
        with (copy.store.path / name).open("a") as file:
            file.write("only here\n")
    error = copy.refuse("certs renew cluster.yaml")
    assert all(name.split("/")[0] in error for name in names)
    copy.follow_hint(error, "mkdir")
    copy.succeed("certs renew cluster.yaml")
    assert load(copy.store).pki.ca == load(original.store).pki.ca
    for name in names:
        assert "only here" in (copy.directory / "pki/.c.copies-1" / name).read_text()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("how", ["cp -rL", "git without links"])
def test_an_interrupted_repair_is_completed(how, original, tmp_path, monkeypatch):
    """The repair is stopped before each of its renames and links in turn."""
    template, expected = copy_project(original, tmp_path, how), load(original.store)
    calls_left = 0

    def interrupt(function):
        def call(*arguments, **options):
            nonlocal calls_left
            if (calls_left := calls_left - 1) == 0:
                raise KeyboardInterrupt
            return function(*arguments, **options)

        return call

    for name in ("rename", "symlink"):
        monkeypatch.setattr(os, name, interrupt(getattr(os, name)))
    for limit in range(1, 9):
        shutil.copytree(template.directory / "pki", tmp_path / f"{limit}/pki")
        copy, calls_left = Project(tmp_path / str(limit)), limit
        with pytest.raises(KeyboardInterrupt):
            save(copy.store, expected.record, expected.pki)
        assert not save(copy.store, expected.record, expected.pki)
        assert list_links(copy) == list_links(original)


def test_a_renamed_cluster_is_recognised_in_a_copy(original, tmp_path):
    copy = copy_project(original, tmp_path, "git without links")
    (copy.directory / "cluster.yaml").write_text(spec_of("d"))
    assert "cannot be renamed" in copy.refuse("build cluster.yaml --now 2099-01-01T00:00:00Z")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("code", [errno.ENOSYS, errno.EPERM])
def test_a_file_system_without_links(code, original, tmp_path, monkeypatch):
    """exFAT answers with ENOSYS through FUSE, and with EPERM in the kernel."""
    copy = copy_project(original, tmp_path)
    copy.succeed("store backup first.tgz")

    def refuse(*_: object, **__: object) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "symlink", refuse)
    copy.succeed("build cluster.yaml")
    copy.succeed("store backup second.tgz")
    for command in (
        "certs renew cluster.yaml",
        "build cluster.yaml --pki new --output new-out",
        "store restore first.tgz --pki restored",
    ):
        error = copy.refuse(command)
        assert "needs symbolic links" in error
        assert "imagegen store backup" in error
    store = copy.store
    with store.lock(), pytest.raises(ImagegenError, match="symbolic links"):
        store.check_writable()
