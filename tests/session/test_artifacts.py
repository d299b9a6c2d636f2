"""imagegen.session.artifacts: writes all files or none, and keeps the user's files."""

import os
import stat
from pathlib import Path, PurePosixPath

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.session.artifacts import Artifact, write_artifacts


def make_artifact(path: str, data: str = "x") -> Artifact:
    return Artifact(path=PurePosixPath(path), data=data.encode())


FIRST = (
    make_artifact("members/a/user-data", "a"),
    make_artifact("members/b/user-data", "b"),
    make_artifact("manifest.json", "1"),
)


def read_tree(root: Path) -> dict[str, str]:
    return {
        str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()
    }


def test_modes_do_not_depend_on_the_umask(tmp_path):
    """Files get mode 0600 and directories 0700, even with umask 0."""
    old = os.umask(0)
    try:
        write_artifacts(FIRST, tmp_path / "new/out", "c")
    finally:
        os.umask(old)
    for path in tmp_path.rglob("*"):
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600), path


def test_identical_content_writes_nothing(tmp_path):
    """No inode or modification time changes."""
    write_artifacts(FIRST, tmp_path, "c")
    before = {p: (p.stat().st_ino, p.stat().st_mtime_ns) for p in (tmp_path / "c").rglob("*")}
    assert not write_artifacts(FIRST, tmp_path, "c")
    assert before == {
        p: (p.stat().st_ino, p.stat().st_mtime_ns) for p in (tmp_path / "c").rglob("*")
    }


def test_other_content_needs_force_and_names_the_files(tmp_path):
    """Without force nothing is written. With force the result lists the changed files."""
    write_artifacts(FIRST, tmp_path, "c")
    changed = (make_artifact("members/a/user-data", "A"), *FIRST[1:])
    with pytest.raises(ImagegenError) as caught:
        write_artifacts(changed, tmp_path, "c")
    assert "replace 1 file, such as members/a/user-data" in caught.value.problems[0].what
    assert "--force" in caught.value.problems[-1].hint
    assert read_tree(tmp_path / "c")["members/a/user-data"] == "a"

    changes = write_artifacts(changed, tmp_path, "c", force=True)
    assert changes.changed == ("members/a/user-data",)
    assert read_tree(tmp_path / "c")["members/a/user-data"] == "A"


def test_obsolete_files_are_removed_only_with_force(tmp_path):
    """Obsolete files may contain keys. Files that the user added stay."""
    write_artifacts(FIRST, tmp_path, "c")
    (tmp_path / "c/members/notes").mkdir()
    (tmp_path / "c/notes.txt").write_text("mine")
    remaining = (FIRST[0], FIRST[2])
    obsolete = ["members/b/user-data"]
    with pytest.raises(ImagegenError) as caught:
        write_artifacts(remaining, tmp_path, "c", obsolete=obsolete)
    assert "remove 1 file, such as members/b/user-data" in caught.value.problems[0].what
    changes = write_artifacts(remaining, tmp_path, "c", obsolete=obsolete, force=True)
    assert changes.removed == ("members/b/user-data",)
    assert not (tmp_path / "c/members/b").exists()
    assert (tmp_path / "c/members/notes").is_dir()
    assert (tmp_path / "c/notes.txt").read_text() == "mine"


def test_a_build_of_one_member_keeps_the_others(tmp_path):
    """A build of one member does not remove the others' files."""
    write_artifacts(FIRST, tmp_path, "c")
    write_artifacts((FIRST[0], FIRST[2]), tmp_path, "c")
    assert (tmp_path / "c/members/b/user-data").exists()


def test_a_changed_mode_is_reported_and_corrected(tmp_path):
    """Nothing is lost by this, so it does not need force."""
    write_artifacts(FIRST, tmp_path, "c")
    (tmp_path / "c/members/a/user-data").chmod(0o644)
    (tmp_path / "c/members").chmod(0o755)
    changes = write_artifacts(FIRST, tmp_path, "c")
    assert changes.changed == ("members/a/user-data",)
    assert changes.modes == ("members", "members/a/user-data")
    assert stat.S_IMODE((tmp_path / "c/members/a/user-data").stat().st_mode) == 0o600
    assert stat.S_IMODE((tmp_path / "c/members").stat().st_mode) == 0o700
    assert not write_artifacts(FIRST, tmp_path, "c")


def test_only_files_with_other_content_need_force(tmp_path):
    write_artifacts(FIRST, tmp_path, "c")
    (tmp_path / "c/members/a/user-data").chmod(0o644)
    (tmp_path / "c/members/b/user-data").write_text("edited")
    with pytest.raises(ImagegenError) as caught:
        write_artifacts(FIRST, tmp_path, "c")
    assert "replace 1 file, such as members/b/" in caught.value.problems[0].what


def test_a_directory_for_scripts_keeps_its_mode(tmp_path):
    """It can be any directory of the user."""
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine").chmod(0o755)
    write_artifacts([make_artifact("a/run.sh")], tmp_path, "mine")
    assert stat.S_IMODE((tmp_path / "mine").stat().st_mode) == 0o755


def test_modes_are_ignored_on_a_file_system_without_them(tmp_path, monkeypatch):
    """exFAT shows the same mode for every file."""
    fchmod = os.fchmod
    monkeypatch.setattr(os, "fchmod", lambda descriptor, _: fchmod(descriptor, 0o755))
    write_artifacts(FIRST, tmp_path, "c")
    assert not write_artifacts(FIRST, tmp_path, "c")


def test_files_of_an_interrupted_run_are_removed(tmp_path):
    """Files of an interrupted run are removed, not used."""
    partial = tmp_path / ".c.partial/members"
    partial.mkdir(parents=True)
    (partial / "key").write_text("secret")
    write_artifacts(FIRST, tmp_path, "c")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["c"]
    assert "secret" not in read_tree(tmp_path).values()


def test_an_output_root_that_is_a_file_is_reported(tmp_path):
    """If the output root is a file, the error has a hint."""
    (tmp_path / "out").write_text("")
    with pytest.raises(ImagegenError) as caught:
        write_artifacts(FIRST, tmp_path / "out", "c")
    assert caught.value.problems[0].hint


def test_repr_does_not_show_the_content():
    """An artifact may contain keys, which must not appear in logs."""
    assert "secret" not in repr(make_artifact("a", "secret"))


@pytest.mark.parametrize(("user", "handed_over"), [(0, ["c/members/d", "c/renew"]), (1, [])])
def test_root_gives_new_files_to_the_owner_of_the_build(tmp_path, monkeypatch, user, handed_over):
    write_artifacts(FIRST, tmp_path, "c")
    monkeypatch.setattr("os.geteuid", lambda: user)
    monkeypatch.setattr("imagegen.session.artifacts.copy_owner", lambda _, top: top.chmod(0o770))
    write_artifacts([make_artifact("members/d/user-data")], tmp_path, "c")
    write_artifacts([make_artifact("apply.sh")], tmp_path / "c", "renew")
    marked = sorted(path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o070)
    assert marked == [tmp_path / name for name in handed_over]


def test_a_copy_without_modes_becomes_private_again(tmp_path):
    write_artifacts([*FIRST, make_artifact("renew/apply.sh")], tmp_path, "c")
    for path in tmp_path.rglob("*"):
        path.chmod(0o755)
    write_artifacts(FIRST, tmp_path, "c")
    assert stat.S_IMODE((tmp_path / "c/renew/apply.sh").stat().st_mode) == 0o700
    assert not any(path.stat().st_mode & 0o077 for path in tmp_path.rglob("*"))
