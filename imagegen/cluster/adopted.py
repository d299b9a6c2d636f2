"""Tell the user about adopted members, which builds and scripts leave out."""

from collections.abc import Collection, Iterator

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.cluster.cluster import Cluster

REPLACE_THEM = "Move them to new machines. `imagegen status SPEC` shows the next command"


def note_skipped_members(cluster: Cluster) -> Iterator[Problem]:
    """Yield a note if the cluster has members that a command does not change."""
    if adopted := cluster.identity.adopted:
        message = "skipped: imagegen does not modify old (adopted) members"
        yield create_note(", ".join(adopted), message, REPLACE_THEM)


def note_unbuilt_members(cluster: Cluster) -> Iterator[Problem]:
    """Yield a note if the cluster has members that do not get a seed."""
    if adopted := cluster.identity.adopted:
        yield create_note(
            ", ".join(adopted), "not built: old (adopted) members do not have seeds", REPLACE_THEM
        )


def warn_of_missing_crl(cluster: Cluster) -> Iterator[Problem]:
    """Yield a warning if the cluster has members that do not get its CRLs."""
    if adopted := cluster.identity.adopted:
        message = (
            "skipped: old (adopted) members do not receive the CRL, so they still accept revoked"
            " certificates"
        )
        yield create_warning(", ".join(adopted), message, REPLACE_THEM)


def find_adopted_among(cluster: Cluster, names: Collection[str]) -> Iterator[Problem]:
    """Yield an error for each of the names that means an adopted member."""
    successors = {m.name for m in cluster.specified_members if cluster.find_predecessor(m)}
    for name in names:
        if name in successors or name in cluster.identity.adopted:
            yield Problem(
                where=name,
                what="is an old (adopted) member, which imagegen does not build or modify",
                hint="Move the member to a new machine. For the next step, run `imagegen status"
                " SPEC`",
            )


def find_rotation_obstacles(cluster: Cluster) -> Iterator[Problem]:
    """Yield an error if the cluster has members that would not learn of a new CA."""
    if adopted := cluster.identity.adopted:
        message = "imagegen does not update old (adopted) members, so they would not trust a new CA"
        yield Problem(where=", ".join(adopted), what=message, hint=REPLACE_THEM)
