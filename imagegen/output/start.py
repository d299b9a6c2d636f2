"""Read the snapshot that a new cluster starts from, and decide what its clients need."""

from __future__ import annotations

from pathlib import Path

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_warning,
    explain_os_errors,
)
from imagegen.base.values import frozen
from imagegen.inputs.options import Start
from imagegen.inputs.rescues import warn_of_newer_rescue
from imagegen.inputs.snapshot import read_snapshot
from imagegen.on_member.common.database import Contents
from imagegen.output.client_files import CLIENT_NAMES
from imagegen.output.session import Session
from imagegen.specification.software import Software
from imagegen.store.former_members import find_highest_revision

#: More revisions than a cluster writes between a snapshot and its restore.
DEFAULT_BUMP = 1_000_000_000


@frozen
class ChosenStart(ResultWithProblems):
    """The start from a snapshot, and what the operator has to know before it."""

    start: Start
    #: What the snapshot contains; None if it is damaged, which ``problems`` then says.
    contents: Contents | None


def choose_start(
    session: Session, path: Path, bump_revision: int | None, *, running_revision: int = 0
) -> ChosenStart:
    """Return the start from a snapshot. For Kubernetes, the revision is raised by default.

    Otherwise the API server would omit new objects from lists and watches until etcd reaches the
    revision that the server last saw.
    """
    can_bump = session.spec.etcd_version.minor >= 5
    if bump_revision and not can_bump:
        raise ImagegenError(
            "--bump-revision: etcd 3.4 cannot bump a snapshot's revision",
            hint="if members run a newer etcd, set `distribution` or `etcd.version` in the spec",
        )
    snapshot, contents, problems = read_snapshot(path), None, [*warn_of_newer_rescue(path)]
    try:
        with explain_os_errors(path), path.open("rb") as file:
            contents = Contents(file)
    except ValueError as error:
        hint = (
            "Use another snapshot or a backup, or rescue another member's data with `imagegen"
            " snapshot rescue`"
        )
        problems.append(create_warning(str(path), f"has a damaged database: {error}", hint))
    highest = max(running_revision, find_highest_revision(session.store))
    revision = contents.key_revision if contents else 0
    if _serves(session, contents, Software.KUBEADM):
        if bump_revision is None:
            bump_revision = DEFAULT_BUMP + max(highest - revision, 0) if can_bump else 0
        if revision + bump_revision < highest:
            problems.append(_warn_of_lower_revision(session, revision + bump_revision, highest))
    if _serves(session, contents, Software.PATRONI):
        problems.append(_warn_of_patroni(session))
    start = Start(snapshot=snapshot, bump_revision=bump_revision or 0)
    return ChosenStart(start=start, contents=contents, problems=tuple(problems))


def _serves(session: Session, contents: Contents | None, software: Software) -> bool:
    """Tell whether a build, the spec or the snapshot show that a program uses the cluster."""
    has_client = any(CLIENT_NAMES[software] in (c.for_, c.name) for c in session.spec.clients)
    has_keys = contents is not None and (
        contents.serves_kubernetes if software is Software.KUBEADM else contents.serves_patroni
    )
    return has_client or has_keys or software in session.served


def _warn_of_lower_revision(session: Session, revision: int, highest: int) -> Problem:
    return create_warning(
        session.spec.cluster,
        f"the restore will roll back the revision from {highest} to {revision}, so Kubernetes will"
        " miss changes",
        "Restart all API servers, controllers and kubelets after the restore",
    )


def _warn_of_patroni(session: Session) -> Problem:
    return create_warning(
        session.spec.cluster,
        "is used by Patroni. The snapshot contains an outdated leader key, so a replica could "
        "promote itself and PostgreSQL could lose committed rows",
        "Stop Patroni first, and follow `imagegen docs other-restores patroni`",
        kind="patroni-restore",
    )
