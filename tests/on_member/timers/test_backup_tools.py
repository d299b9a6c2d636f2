"""How the backup program reads the results of restic and etcd, with replacements for both."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from imagegen.on_member.timers import backup_proof
from imagegen.on_member.timers.backup import request_run
from imagegen.on_member.timers.backup_repository import Repository, Saved
from imagegen.on_member.timers.backup_tools import BackupError

CONFIG = {"cluster": "made", "cluster_id": "c1", "sftp_command": "", "ca_file": ""}


@pytest.fixture
def install(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], None]:
    """Return a function that puts a shell script on PATH."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)

    def write(name: str, script: str) -> None:
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    return write


def fail_with(message: str, command: str = "*") -> str:
    return f"""case $1 in {command}) echo '{message}' >&2; exit 1;; esac; echo '{{"id": "r"}}'"""


def test_an_unreachable_repository_is_not_a_missing_one(install):
    """A missing one would be created, or reported as lost."""
    install("restic", fail_with("config file does not exist"))
    assert Repository(CONFIG).read_id() == ""
    install("restic", fail_with("connection refused"))
    with pytest.raises(BackupError, match="repository: restic: connection refused"):
        Repository(CONFIG).read_id()


@pytest.mark.parametrize(
    ("command", "use", "harmless", "failure"),
    [
        ("check", Repository.check, "repository is already locked", "damaged"),
        ("forget", lambda repository: repository.remove(["id"]), "403 Forbidden", "retention"),
    ],
)
def test_only_an_expected_error_of_restic_is_ignored(install, command, use, harmless, failure):
    install("restic", fail_with(harmless, command))
    use(Repository(CONFIG))
    install("restic", fail_with("a pack is damaged", command))
    with pytest.raises(BackupError, match=f"^{failure}: "):
        use(Repository(CONFIG))


def test_the_digits_of_an_http_status_in_a_host_name_are_not_that_status(install):
    install("restic", fail_with("repository is already locked by PID 403 on db403", "forget"))
    with pytest.raises(BackupError, match="already locked"):
        Repository(CONFIG).remove(["id"])
    install("restic", fail_with("dial tcp: lookup db-404: connection refused"))
    with pytest.raises(BackupError, match="connection refused"):
        Repository(CONFIG).read_id()


@pytest.fixture
def prove(install, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[int], int]:
    """Return a function that tests a backup of the revisions 10 to 12, which has this revision."""
    install("etcdutl", "")
    install("etcd", "exec sleep 600")
    monkeypatch.setattr("time.sleep", lambda _: None)

    def count_keys(revision: int) -> int:
        metrics = {
            "etcd_server_has_leader": str(int(revision > 0)),
            "etcd_debugging_mvcc_current_revision": str(revision),
            "etcd_debugging_mvcc_keys_total": "7",
        }
        monkeypatch.setattr(backup_proof, "read_metrics", lambda: metrics)
        (tmp_path / "etcd.db").touch()
        return backup_proof.count_restored_keys(tmp_path / "etcd.db", "10-12")

    return count_keys


def test_a_proof_needs_the_revision_of_the_backup(prove):
    assert [prove(revision) for revision in (10, 12)] == [7, 7]
    for revision in (9, 13):
        with pytest.raises(BackupError, match=f"is at revision {revision}"):
            prove(revision)


@pytest.mark.parametrize("program", ["etcdutl", "etcd"])
def test_a_proof_needs_an_etcd_that_starts(prove, install, program):
    install(program, "exit 1")
    with pytest.raises(BackupError, match=f"^proof: {program}"):
        prove(0)


def test_restic_removes_nothing_by_itself_and_sees_only_this_cluster(install, tmp_path):
    """Other clusters may share the repository."""
    install("restic", 'echo " $* " >>calls; echo "[]"')
    repository = Repository(CONFIG)
    repository.read_listing()
    repository.list_expired(["--keep-daily=7"])
    listing, retention = (tmp_path / "calls").read_text().splitlines()
    assert " --tag=cluster-id=c1 " in listing
    assert {"--tag=cluster-id=c1", "--dry-run", "--keep-daily=7"} <= set(retention.split())


def test_an_empty_swift_container_has_no_repository(install):
    install("restic", fail_with("unable to open config file: conn.Object: Object Not Found"))
    assert Repository(CONFIG).read_id() == ""


def test_the_last_line_of_an_error_has_its_cause(install):
    install("restic", fail_with("Fatal: access denied\nIs there a repository?\nswift:c:/etcd"))
    with pytest.raises(BackupError) as caught:
        Repository(CONFIG).read_id()
    assert "denied" in str(caught.value).splitlines()[-1]


def time_out(monkeypatch, *complaints: str) -> list[float]:
    """Let restic time out once for each complaint, and then succeed. Return the limits."""
    limits = []

    def run(command, timeout, **_):
        limits.append(timeout)
        if len(limits) > len(complaints):
            return subprocess.CompletedProcess(command, 0, '{"id": "r"}')
        stderr = complaints[len(limits) - 1].encode() or None
        raise subprocess.TimeoutExpired(command, timeout, stderr=stderr)

    monkeypatch.setattr(subprocess, "run", run)
    return limits


RETRY = "Stat(<config/>) returned error, retrying after 1.2s: "


def test_a_time_out_has_the_last_complaint_without_secrets(monkeypatch):
    monkeypatch.setenv("AZURE_ACCOUNT_SAS", "sig=staple")
    limits = time_out(monkeypatch, f"{RETRY}earlier\n{RETRY}GET /?sig=staple: denied\n")
    with pytest.raises(BackupError, match=r"timed out: .*/\?\*\*\*: denied$"):
        Repository(CONFIG).read_id()
    assert sum(limits) < 60


def test_a_missing_bucket_is_recognized_while_restic_retries(monkeypatch):
    time_out(monkeypatch, f"{RETRY}Stat: The specified bucket does not exist\n")
    assert Repository(CONFIG).read_id() == ""


@pytest.mark.parametrize("message", ["", "subprocess ssh: Welcome\n"])
def test_a_slow_server_gets_the_whole_time_and_is_never_missing(monkeypatch, message):
    limits = time_out(monkeypatch, message)
    assert (Repository(CONFIG).read_id(), limits[-1]) == ("r", 120)
    time_out(monkeypatch, message, message)
    with pytest.raises(BackupError, match="timed out"):
        Repository(CONFIG).read_id()


def test_a_download_does_not_use_the_cache(install, tmp_path):
    install("restic", 'echo "$@"')
    backup = Saved({"id": "1", "tags": [], "time": "2027-01-01T00:00:00.123456789Z"})
    Repository(CONFIG).download(backup, tmp_path / "etcd.db")
    assert "--no-cache" in (tmp_path / "etcd.db").read_text().split()


def test_unused_files_are_deleted_even_without_room_to_rewrite_others(install, tmp_path):
    install("restic", 'echo "$@" >last;' + fail_with("507 Insufficient Storage", "forget"))
    with pytest.raises(BackupError, match="507"):
        Repository(CONFIG).remove(["id"])
    assert (tmp_path / "last").read_text().split() == ["prune", "--max-repack-size=0"]


def test_one_run_can_have_two_tests(prove, install):
    install("etcdutl", "mkdir data")  # the real one also refuses a directory that has data
    assert [prove(10), prove(10)] == [7, 7]


@pytest.mark.parametrize("status", [0, 1])
def test_a_request_waits_for_the_present_run(install, tmp_path, monkeypatch, capsys, status):
    (tmp_path / "states").write_text("activating\ndeactivating\ninactive\n")
    install(
        "systemctl",
        "case $1 in is-active) head -n 1 states; sed -i 1d states; exit 3;;"
        f" start) cat states request >log; exit {status};; esac",
    )
    install("journalctl", "echo '{}'; cat log")
    monkeypatch.setattr("imagegen.on_member.timers.backup.REQUEST", tmp_path / "request")
    monkeypatch.setattr("time.sleep", lambda _: None)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert request_run("now") == status
    assert capsys.readouterr().out == "now\n"
