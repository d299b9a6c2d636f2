"""List and restore the backups that the members make, with the restic on this machine.

`imagegen.on_member.timers.backup` writes them, and their tags.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from threading import Timer
from typing import IO

from imagegen.base.problems import ImagegenError, raise_errors
from imagegen.base.values import frozen
from imagegen.documents.backup_files import GET_FILE_BACK, compose_sftp_command
from imagegen.documents.env_file import parse_env
from imagegen.etcd.ids import format_id
from imagegen.inputs.load import LoadedSpec, load_spec
from imagegen.inputs.snapshot import Snapshot, write_snapshot
from imagegen.live.findings.backups import BackupAges
from imagegen.live.report import StatusReport

#: Variables that would replace the spec's repository or password, or conflict with them.
_OTHER_SETTINGS = ("RESTIC_REPOSITORY_FILE", "RESTIC_PASSWORD_FILE", "RESTIC_PASSWORD_COMMAND")
#: The variables of `environment_file` that restic gets on the operator's machine. Others could run
#: a program, such as RESTIC_PASSWORD_COMMAND, LD_PRELOAD, or AWS_CONFIG_FILE.
_CREDENTIALS = re.compile(
    r"RESTIC_(REPOSITORY|PASSWORD|KEY_HINT|CACERT|TLS_CLIENT_CERT|REST_\w+|AWS_ASSUME_ROLE_\w+)"
    r"|AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|(DEFAULT_)?REGION)"
    r"|AZURE_(ACCOUNT_\w+|CLIENT_\w+|TENANT_ID|ENDPOINT_SUFFIX)"
    r"|GOOGLE_(PROJECT_ID|ACCESS_TOKEN|APPLICATION_CREDENTIALS)"
    r"|(B2|OS|ST)_\w+|(?i:(https?|no)_proxy)"
)
_RCLONE_WITH_OPTIONS = re.compile("rclone:(:|[^:]*,)")
#: How restic reports that it has reached the storage, and has not found a repository.
_MISSING = re.compile(r"unable to open config file.*(does not exist|\b404 Not Found\b)")
CLOCK_TOLERANCE = timedelta(minutes=5)  # the same value as on the members
#: Seconds that `imagegen status` waits for the repository.
STATUS_TIMEOUT = 15


@frozen
class Backup:
    """A backup in the repository. ``keys`` is None until a member has restored it as a test.

    ``number`` gives the order of one cluster's backups, even if a member's clock was wrong.
    """

    id: str
    path: str
    created: datetime
    cluster_id: str
    member: str
    revisions: str
    size: int
    keys: int | None
    number: int = 0


def list_backups(
    loaded: LoadedSpec, environment: Mapping[str, str], *, timeout: float | None = None
) -> list[Backup]:
    """Return the backups of all clusters with this name, the newest one last."""
    arguments = ("snapshots", "--json", f"--host={loaded.spec.cluster}")
    with _run_restic(loaded, environment, *arguments, timeout=timeout) as output:
        snapshots = json.load(output) or []
    for snapshot in snapshots:
        snapshot["tags"] = dict(tag.partition("=")[::2] for tag in snapshot.get("tags") or ())
    proofs = {
        snapshot["tags"]["proof-of"]: int(snapshot["tags"]["keys"])
        for snapshot in snapshots
        if "proof-of" in snapshot["tags"]
    }
    backups = [
        Backup(
            id=snapshot["id"][:8],
            path=snapshot["paths"][0],
            created=datetime.fromisoformat(snapshot["time"]),
            cluster_id=tags["cluster-id"],
            member=tags["member"],
            revisions=tags["revisions"],
            size=int(tags["size"]),
            keys=proofs.get(snapshot["id"][:8]),
            number=int(tags.get("number", 0)),
        )
        for snapshot in snapshots
        if "revisions" in (tags := snapshot["tags"])
    ]
    return sorted(backups, key=lambda backup: backup.created)


def add_backup_ages(
    report: StatusReport, spec: Path, environment: Mapping[str, str]
) -> StatusReport:
    """Return a status report with the ages of the newest backups, or why they are unknown."""
    section = report.known.cluster.spec.backup
    if not section:
        return report
    try:
        loaded = load_spec(spec, now=report.at, for_seeds=False, pki=report.known.store_path.parent)
        backups = list_backups(loaded, environment, timeout=STATUS_TIMEOUT)
    except ImagegenError as error:
        reason = " ".join(error.problems[0].what.split())
        # This machine need not have the directory that the members use.
        is_missing = not section.directory and _MISSING.search(reason)
        return replace(report, backups=BackupAges(unknown="" if is_missing else reason))
    cluster_id = format_id(report.known.record.cluster_id)
    own = _sort_past([backup for backup in backups if backup.cluster_id == cluster_id], report.at)
    proven = [backup for backup in own if backup.keys is not None]
    ages = BackupAges(
        newest=own[-1].created if own else None, proven=proven[-1].created if proven else None
    )
    return replace(report, backups=ages)


def choose_backup(
    backups: list[Backup],
    *,
    now: datetime,
    cluster_id: str | None = None,
    backup_id: str | None = None,
) -> Backup:
    """Return the backup with this ID, or the newest one of the cluster.

    ``cluster_id`` may be None if the store is lost.
    """
    if backup_id:
        chosen = [backup for backup in backups if backup.id == backup_id]
    else:
        chosen = _sort_past([b for b in backups if cluster_id in (None, b.cluster_id)], now)
    hint = "Choose a backup from `imagegen backup list SPEC`, and pass it with --id ID"
    if not chosen:
        cluster = f"cluster ID {cluster_id}" if cluster_id else "this cluster"
        wanted = backup_id or f"of {cluster}"
        raise ImagegenError(f"the repository has no backup {wanted}", hint=hint)
    if len({backup.cluster_id for backup in chosen}) > 1:
        message = "the repository has backups from several different clusters with this name"
        raise ImagegenError(message, hint=hint)
    return chosen[-1]


def _sort_past(backups: list[Backup], now: datetime) -> list[Backup]:
    """Sort backups in the order in which they were made, without those from the future.

    A backup from the future is from a wrong clock, and is older than it seems.
    """
    past = [backup for backup in backups if backup.created <= now + CLOCK_TOLERANCE]
    return sorted(past, key=lambda backup: (backup.number, backup.created))


def restore_backup(
    loaded: LoadedSpec, environment: Mapping[str, str], backup: Backup, file: Path
) -> Snapshot:
    """Write a backup to ``file``, which appears only once it is complete."""
    with _run_restic(loaded, environment, "dump", backup.id, backup.path) as output:
        pieces = iter(partial(output.read, 1 << 20), b"")
        return write_snapshot(pieces, file, source=f"backup {backup.id}")


def _select_credentials(environment_file: str) -> dict[str, str]:
    variables = parse_env(environment_file)
    return {name: value for name, value in variables.items() if _CREDENTIALS.fullmatch(name)}


@contextmanager
def _run_restic(
    loaded: LoadedSpec,
    environment: Mapping[str, str],
    *arguments: str,
    timeout: float | None = None,
) -> Iterator[IO[bytes]]:
    """Run restic with the spec's repository, and yield its output."""
    section = loaded.spec.backup
    if section is None:
        raise ImagegenError("the spec has no `backup` section", where=str(loaded.path))
    program = shutil.which("restic", path=environment.get("PATH"))
    raise_errors(replace(problem, hint=GET_FILE_BACK) for problem in loaded.missing_secrets)
    if program is None:
        raise ImagegenError("restic is not installed", hint="install the package restic")
    command = [program, "--no-lock", *arguments]
    if section.ssh_key_file:
        sftp = compose_sftp_command(section, str(loaded.path.parent / section.ssh_key_file))
        command += ["-o", f"sftp.command={sftp}"]
    if section.ca_file:
        command += ["--cacert", str(loaded.path.parent / section.ca_file)]
    # The password is not on the command line, which other users can see.
    settings = {
        **environment,
        "RESTIC_REPOSITORY": section.repository,
        "RESTIC_PASSWORD": loaded.backup_secrets["password_file"].strip(),
        **dict.fromkeys(_OTHER_SETTINGS, ""),
        **_select_credentials(loaded.backup_secrets.get("environment_file", "")),
    }
    if _RCLONE_WITH_OPTIONS.match(settings["RESTIC_REPOSITORY"]):
        message = (
            "contains rclone options, which are not allowed because they can run programs on this"
            " machine"
        )
        hint = (
            "define the remote with `rclone config`, and set the repository to rclone:REMOTE:PATH"
        )
        raise ImagegenError(message, where="backup.repository", hint=hint)
    with (
        subprocess.Popen(  # noqa: S603 - with values from the spec
            command,
            env=settings,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=bool(timeout),
        ) as process,
        _limit_time(process, timeout),
    ):
        assert process.stdout  # tells mypy that this is a pipe
        assert process.stderr
        failure = None
        try:
            yield process.stdout
        except (ImagegenError, ValueError) as error:  # caused by incomplete output
            failure = error
        process.stdout.close()
        message = process.stderr.read().decode(errors="replace").strip()
        lines = message.splitlines()
        if lines and lines[-1].startswith("{"):  # restic 0.18 prints errors as JSON
            message = "\n".join((*lines[:-1], json.loads(lines[-1])["message"]))
        if process.wait() > 0:
            raise ImagegenError(f"restic failed: {message}", where=section.repository) from None
        if timeout and process.returncode == -signal.SIGKILL:
            message = f"restic did not respond within {timeout:.0f} s"
            raise ImagegenError(message, where=section.repository) from None
        if failure:
            raise failure


@contextmanager
def _limit_time(process: subprocess.Popen[bytes], seconds: float | None) -> Iterator[None]:
    """Kill a process and its ssh after this time. The process must have its own session."""

    def kill() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    timer = Timer(seconds or 0, kill)
    if seconds:
        timer.start()
    try:
        yield
    finally:
        timer.cancel()
