"""List and restore the backups that the members make, with the restic on this machine.

`imagegen.on_member.timers.backup` writes them, and their tags.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.base.values import frozen
from imagegen.etcd.ids import format_id
from imagegen.health.findings.backups import BackupAges
from imagegen.health.report import StatusReport
from imagegen.on_member.common.restic_messages import MISSING_REPOSITORY
from imagegen.operations.data.restic import run_restic
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.session.snapshot import Snapshot, write_snapshot

CLOCK_TOLERANCE = timedelta(minutes=5)  # the same value as on the members
#: Seconds that `imagegen status` waits for the repository.
STATUS_TIMEOUT = 15
_REPAIR = (
    "If the repository is damaged, see `imagegen docs backup-storage"
    " a-damaged-or-lost-repository`. To try another backup, choose it from `imagegen backup list"
    " SPEC`, and pass it with --id ID"
)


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
    loaded: LoadedSpec,
    environment: Mapping[str, str],
    *,
    timeout: float | None = None,
    complain: Callable[[str], object] | None = None,
) -> list[Backup]:
    """Return the backups of all clusters with this name, the newest one last."""
    arguments = ("snapshots", "--json", f"--host={loaded.spec.cluster}")
    with run_restic(loaded, environment, *arguments, timeout=timeout, complain=complain) as output:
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
    section = report.expected.cluster.spec.backup
    if not section:
        return report
    try:
        loaded = load_spec(
            spec, now=report.at, for_seeds=False, pki=report.expected.store_path.parent
        )
        backups = list_backups(loaded, environment, timeout=STATUS_TIMEOUT)
    except ImagegenError as error:
        reason = " ".join(error.problems[0].what.split())
        # This machine need not have the directory that the members use.
        is_missing = not section.directory and MISSING_REPOSITORY.search(reason)
        return replace(report, backups=BackupAges(unknown="" if is_missing else reason))
    cluster_id = format_id(report.expected.record.cluster_id)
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


def warn_of_later_cluster(
    chosen: Backup, backups: list[Backup], known_ids: Sequence[str], now: datetime
) -> Iterator[Problem]:
    """Warn if a cluster that may have replaced that of the chosen backup has a newer backup.

    ``known_ids`` are the clusters that the store has described, the oldest first.
    """
    later_ids = {backup.cluster_id for backup in backups} - {chosen.cluster_id}
    if chosen.cluster_id in known_ids:  # a replaced cluster may still be making backups
        later_ids -= {*known_ids[: known_ids.index(chosen.cluster_id)]}
    last_by_cluster = {
        b.cluster_id: b for b in _sort_past(backups, now) if b.cluster_id in later_ids
    }
    newest = max((chosen, *last_by_cluster.values()), key=lambda backup: backup.created)
    if newest is chosen:
        return
    message = (
        f"is from cluster {chosen.cluster_id}, but cluster {newest.cluster_id} has the same name"
        f" and a newer backup, of {newest.created.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
    )
    hint = f"To get that backup, run: imagegen backup restore SPEC NEW_FILE --id {newest.id}"
    if newest.cluster_id not in known_ids:
        hint = f"This copy of the store may be from before a restore. {hint}"
    yield create_warning(f"backup {chosen.id}", message, hint, kind="newer-backup")


def _sort_past(backups: list[Backup], now: datetime) -> list[Backup]:
    """Sort backups in the order in which they were made, without those from the future.

    A backup from the future is from a wrong clock, and is older than it seems.
    """
    past = [backup for backup in backups if backup.created <= now + CLOCK_TOLERANCE]
    return sorted(past, key=lambda backup: (backup.number, backup.created))


def restore_backup(
    loaded: LoadedSpec,
    environment: Mapping[str, str],
    backup: Backup,
    file: Path,
    *,
    complain: Callable[[str], object] | None = None,
) -> Snapshot:
    """Write a backup to ``file``, which appears only once it is complete."""
    arguments = ("dump", backup.id, backup.path)
    with run_restic(loaded, environment, *arguments, complain=complain, hint=_REPAIR) as output:
        pieces = iter(partial(output.read, 1 << 20), b"")
        return write_snapshot(pieces, file, source=f"backup {backup.id}")
