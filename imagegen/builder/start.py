"""Read the snapshot that a new cluster starts from, and decide what its clients need."""

from pathlib import Path

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_warning,
    explain_os_errors,
)
from imagegen.base.values import frozen
from imagegen.etcd.patroni import PatroniKeys
from imagegen.etcd.versions import Version
from imagegen.on_member.common.database import Contents
from imagegen.session.options import Start
from imagegen.session.rescues import warn_of_newer_rescue
from imagegen.session.session import Session
from imagegen.session.snapshot import read_snapshot
from imagegen.specification.model import Spec
from imagegen.specification.software import Software
from imagegen.store.former_members import find_highest_revision
from imagegen.store.program_clients import CLIENT_NAMES

#: More revisions than a cluster writes between a snapshot and its restore.
DEFAULT_BUMP = 1_000_000_000
#: The first release whose etcdutl and etcdctl have --bump-revision.
FIRST_WITH_BUMP = Version(3, 5, 10)
PATRONI_RESTORE = "patroni-restore"


@frozen
class ChosenStart(ResultWithProblems):
    """The start from a snapshot, and what the operator has to know before it."""

    start: Start
    #: What the snapshot contains; None if it is damaged, which ``problems`` then says.
    contents: Contents | None
    patroni: PatroniKeys


def choose_start(
    session: Session,
    path: Path,
    bump_revision: int | None,
    *,
    running_revision: int = 0,
    can_bump: bool | None = None,
) -> ChosenStart:
    """Return the start from a snapshot. By default, it raises the revision above all earlier ones.

    Otherwise a client's watch would omit all changes until etcd reaches the revision that it last
    saw. ``can_bump`` tells whether all members can do that. Without it, the spec decides.
    """
    snapshot, contents, problems = read_snapshot(path), None, [*warn_of_newer_rescue(path)]
    patroni = PatroniKeys()
    try:
        with explain_os_errors(path), path.open("rb") as file:
            contents = Contents(file, patroni.see)
    except ValueError as error:
        hint = (
            "Use another snapshot or a backup, or rescue another member's data with `imagegen"
            " snapshot rescue`"
        )
        problems.append(create_warning(str(path), f"has a damaged database: {error}", hint))
    highest = max(running_revision, find_highest_revision(session.store))
    revision = contents.key_revision if contents else 0
    has_api_objects = contents is not None and contents.serves_kubernetes
    has_kubernetes = has_api_objects or _expects(session, Software.KUBEADM)
    if can_bump is None:
        can_bump = _can_bump(session.spec, is_needed=has_kubernetes or bool(bump_revision))
    if bump_revision and not can_bump:
        raise ImagegenError(
            f"--bump-revision: etcd before {FIRST_WITH_BUMP} cannot bump a snapshot's revision",
            hint="Leave out this option. If the members run a newer etcd, set `distribution` or"
            " `etcd.version` in the spec",
        )
    if bump_revision is None:
        bump_revision = DEFAULT_BUMP + max(highest - revision, 0) if can_bump else 0
    if has_kubernetes and revision + bump_revision < highest:
        problems.append(_warn_of_lower_revision(session, revision + bump_revision, highest))
    if patroni.scopes or _expects(session, Software.PATRONI):
        problems.append(_warn_of_patroni(session))
    start = Start(snapshot=snapshot, bump_revision=bump_revision)
    return ChosenStart(start=start, contents=contents, patroni=patroni, problems=tuple(problems))


def _can_bump(spec: Spec, *, is_needed: bool) -> bool:
    """Tell whether the spec's etcd can raise a revision. "3.5" counts only if that is needed."""
    version = spec.etcd_version
    is_vague = version.minor == FIRST_WITH_BUMP.minor and not spec.etcd_release
    return version >= FIRST_WITH_BUMP or (is_vague and is_needed)


def _expects(session: Session, software: Software) -> bool:
    """Tell whether a build or the spec show that a program uses the cluster."""
    has_client = any(CLIENT_NAMES[software] in (c.for_, c.name) for c in session.spec.clients)
    return has_client or software in session.served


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
        kind=PATRONI_RESTORE,
    )
