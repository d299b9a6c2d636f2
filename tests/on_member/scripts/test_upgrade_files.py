"""What an upgrade makes of apt's answers. tests/packer/test_apt.py has the real apt."""

from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.scripts import upgrade_files

DONE, LOCKED = (0, ""), (100, "E: Could not get lock /var/lib/apt/lists/lock")


@pytest.fixture
def apt(monkeypatch):
    monkeypatch.setattr(upgrade_files, "run_program", program := Mock())
    monkeypatch.setattr(upgrade_files, "has_apt", lambda: True)
    monkeypatch.setattr("time.sleep", lambda _: None)
    return program


def test_only_a_lock_is_awaited(apt, capsys):
    apt.side_effect = [LOCKED, LOCKED, (0, "updated"), (100, "E: no mirror")]
    assert upgrade_files.run_apt("apt-get", "update") == "updated"
    with pytest.raises(FailedError, match="no mirror"):
        upgrade_files.run_apt("apt-get", "update")
    assert "".join(capsys.readouterr()).count("waiting") == 1


def test_the_new_version_is_the_one_that_apt_would_install(apt):
    plan = "Inst libc6 [2.36] (2.41 Debian)\nInst etcd-server [3.4.23-4] (3.5.16-4 Debian)\n"
    apt.side_effect = [DONE, DONE, (0, plan)]
    assert upgrade_files.find_packages(["etcd-server=3.5*"]) == ("3.5.16", ["etcd-server=3.5.16-4"])


@pytest.mark.parametrize(
    ("mode", "hold", "mark"),
    [("package", "etcd-server", "hold"), ("package", "", "unhold"), ("release", "", "hold")],
)
def test_only_a_package_in_use_may_be_without_a_hold(apt, mode, hold, mark):
    apt.side_effect = [(0, "etcd-server: /usr/bin/etcd"), DONE]
    upgrade_files.hold_package({"mode": mode, "hold": hold})
    assert apt.call_args.args == ("apt-mark", mark, "etcd-server")


def test_an_archive_beside_the_script_is_not_downloaded(tmp_path, monkeypatch):
    files = [{"name": name, "url": "https://example.org"} for name in ("here.tgz", "other.tgz")]
    config = {"install": {"version": "3.6.1", "files": files}, "state_dir": tmp_path / "state"}
    etcd = Mock(releases=tmp_path, config=config, unit=tmp_path / "unit")
    for name in ("fetch_pinned", "Progress"):
        monkeypatch.setattr(upgrade_files, name, Mock())
    (tmp_path / "here.tgz").touch()
    (record := tmp_path / ".imagegen-releases").write_text("3.5.9\n")
    upgrade_files.fetch(etcd, "3.6.1", tmp_path)
    assert [file["url"].partition(":")[0] for file in files] == ["file", "https"]
    assert record.read_text().split() == ["3.5.9", "3.6.1"]
    with pytest.raises(FailedError, match="is missing"):
        upgrade_files.fetch(etcd, "3.5.9", tmp_path)


def test_a_warning_of_dpkg_is_not_taken_for_the_package(apt):
    warning = "dpkg-query: warning: files list file for package 'x' missing\n"
    apt.side_effect = [(0, f"{warning}etcd-server: /usr/bin/etcd\n"), DONE]
    upgrade_files.hold_package({"mode": "release"})
    apt.assert_called_with("apt-mark", "hold", "etcd-server")
