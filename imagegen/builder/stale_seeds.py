"""Find what keeps the seeds of a cluster that was never seen running from matching its spec."""

from collections.abc import Iterator

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.timestamps import format_timestamp
from imagegen.cluster.cluster import Cluster
from imagegen.etcd.destructive_advice import suggest_start_over
from imagegen.session.session import Session

DEADLINE_PASSED, NOT_BUILT = "deadline-passed", "not-built"


def check_draft(session: Session, cluster: Cluster, *, for_seeds: bool) -> Iterator[Problem]:
    """Report a deadline that has passed, renamed NICs, and members that the seeds lack.

    Only a command that is ``for_seeds`` warns, and suggests to start over.
    """
    is_late = not cluster.spec.is_plain and session.options.now > cluster.bootstrap_until
    if for_seeds and is_late and not session.has_run:
        yield _warn_of_deadline(session, cluster)
    if for_seeds and session.is_draft and cluster.identity.with_renamed_nics:
        yield _note_renamed_nics(cluster)
    planned = [m.name for m in cluster.spec.members if m.name in cluster.identity.planned]
    if removed := [name for name in planned if name in _list_removed_members(session)]:
        hint = f"delete it from the spec, or add it again: imagegen member add SPEC {removed[0]}"
        yield create_note(", ".join(removed), "was removed from the cluster, so not built", hint)
    if not (planned := [name for name in planned if name not in removed]):
        return
    where, message = ", ".join(planned), "not yet added to the cluster, so not built"
    add = f"add members one at a time: imagegen member add SPEC {planned[0]}"
    if for_seeds and session.is_draft:
        hint = f"{suggest_start_over()}\nOtherwise, {add}"
        yield create_warning(where, message, hint, kind=NOT_BUILT)
    else:
        yield create_note(where, message, add)


def _list_removed_members(session: Session) -> set[str]:
    return session.existing.record.removed_names if session.existing else set()


def _warn_of_deadline(session: Session, cluster: Cluster) -> Problem:
    hint = (
        "That does not affect a running cluster. To record that it is running, run this command,"
        " and save the store:\n  imagegen status SPEC"
    )
    if cluster.spec.bootstrap_until or not session.is_draft:
        hint += "\nIf the cluster has never run, set bootstrap_until to a later time."
    elif not session.options.frozen_store:
        hint += f"\n{suggest_start_over(needs_token=cluster.spec.token is not None)}"
    message = (
        f"the bootstrap deadline ({format_timestamp(cluster.bootstrap_until)}) has passed, so these"
        " seeds cannot form a new cluster"
    )
    return create_warning(cluster.name, message, hint, kind=DEADLINE_PASSED)


def _note_renamed_nics(cluster: Cluster) -> Problem:
    return create_note(
        ", ".join(sorted(cluster.identity.with_renamed_nics)),
        f"network-config renames a NIC, as in the last build. On {cluster.spec.distribution}, that"
        " fails if your platform uses this file, and the network has a DHCP server",
        suggest_start_over(needs_token=cluster.spec.token is not None),
    )
