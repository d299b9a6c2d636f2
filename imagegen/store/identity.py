"""Determine the identity of a cluster: read it from the record, or create a new identity."""

import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from imagegen._version import __version__
from imagegen.base.problems import ImagegenError, Problem, ProblemsError
from imagegen.base.timestamps import format_timestamp
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.etcd.destructive_advice import suggest_move, suggest_start_over
from imagegen.specification.model import Spec
from imagegen.store.record import ClusterRecord

CHANGE_TOKEN = "Change `token` in the spec, or remove it to generate a random token"  # noqa: S105  # a hint


def determine_identity(
    spec: Spec,
    record: ClusterRecord | None,
    *,
    now: datetime,
    new_cluster: bool = False,
    random_hex: Callable[[int], str] = secrets.token_hex,
) -> Identity:
    """Return the recorded identity. Create a new identity for a first build or ``new_cluster``.

    Members that are only in the spec are planned: ``imagegen member add`` adds them one by one.
    The spec need not have adopted members.
    """
    if record is None or new_cluster:
        if spec.bootstrap_until and spec.bootstrap_until < now:
            raise ImagegenError(
                f"{format_timestamp(spec.bootstrap_until)} is in the past, so no member would "
                "bootstrap the new cluster",
                where="bootstrap_until",
                hint="Set a later time, or remove the setting to use the default of 30 days",
            )
        identity = Identity(
            store_id=random_hex(16),
            token=spec.token or f"{spec.cluster}-{random_hex(8)}",
            created=now.astimezone(UTC).replace(microsecond=0),
        )
        if record:
            _check_token(Cluster(spec=spec, identity=identity), record)
        return identity
    identity = Identity(
        store_id=record.store_id,
        token=record.token,
        created=record.created,
        bootstrap=record.members,
        joined=record.joined_members,
        restored=record.restored_snapshot,
        adopted_id=record.cluster_id if record.is_adopted else None,
        adopted=record.adopted_members,
        has_run=record.has_run,
    )
    cluster = Cluster(spec=spec, identity=identity)
    if problems := _find_differences(cluster, record):
        raise ProblemsError(problems)
    planned = {member.name for member in cluster.members} - record.current_members.keys()
    return replace(identity, planned=frozenset(planned))


def _check_token(new: Cluster, old: ClusterRecord) -> None:
    """Refuse a token with which machines could take the old cluster's data for the new one's."""
    has_same_id = new.cluster_id == old.cluster_id
    if new.token == old.token and (has_same_id or old.has_run):
        message = (
            f"--new-cluster needs a new token, but the spec still has the old one ({new.token})"
        )
        raise ImagegenError(message, where="token", hint=CHANGE_TOKEN)
    if has_same_id:  # the record of an adopted cluster lacks the token that its ID comes from
        message = "would give the new cluster the same ID as the old one"
        raise ImagegenError(message, where="token", hint=CHANGE_TOKEN)


def create_unbuilt_cluster(spec: Spec) -> Cluster:
    """Return a spec's cluster without its store. Names and URLs are right, but IDs are not."""
    identity = Identity(store_id="", token="", created=datetime.fromtimestamp(0, UTC))
    return Cluster(spec=spec, identity=identity)


def _find_differences(cluster: Cluster, record: ClusterRecord) -> list[Problem]:
    """Return a problem for each kind of difference between the spec and the store's record."""
    in_spec = {member.name: member.peer_url for member in cluster.members}
    recorded = {member.name: member.peer_url for member in record.built_members.values()}
    new_names = {url: name for name, url in in_spec.items() if name not in recorded}
    missing = sorted(recorded.keys() - in_spec.keys())
    renamed = {name: new_names[recorded[name]] for name in missing if recorded[name] in new_names}
    removed = [name for name in missing if name not in renamed]
    moved = sorted(name for name in in_spec.keys() & recorded if in_spec[name] != recorded[name])
    problems = []
    if moved:
        moves = (f"{name} has moved from {recorded[name]} to {in_spec[name]}" for name in moved)
        hint = suggest_move(moved, recorded)
        problems.append(Problem(where="members", what="; ".join(moves), hint=hint))
    if removed:
        members = ", ".join(f"{name} ({recorded[name]})" for name in removed)
        message = f"the spec is missing members that the store lists: {members}"
        problems.append(Problem(where="members", what=message, hint=explain_removed(removed)))
    if renamed:
        names = (f"{old} is called {new} in the spec" for old, new in renamed.items())
        hint = explain_renamed(renamed)
        problems.append(Problem(where="members", what="; ".join(names), hint=hint))
    token = cluster.spec.token
    if token not in (None, record.token):
        message = f"{token} differs from the token in the store ({record.token})"
        hint = "Change `token` back to the stored value, or remove the setting"
        problems.append(Problem(where="token", what=message, hint=hint))
    if not problems or not record.is_draft:
        return problems
    keeps_ids = token == record.token and {*in_spec.values()} == {*recorded.values()}
    restart = suggest_start_over(needs_token=keeps_ids)
    # The hint for moved members is a whole procedure, to which the manual leads.
    hints = "".join(f"{problem.hint}. " for problem in problems[bool(moved) :])
    manual = "See `imagegen docs getting-started start-over`"
    hint = f"{restart}\nOtherwise: {hints}{manual}"
    message = "; ".join(problem.what for problem in problems)
    return [Problem(where=problems[0].where, what=message, hint=hint)]


def explain_removed(names: Iterable[str]) -> str:
    """Return what to do about members of the cluster that were removed from the spec."""
    return (
        f"Add {', '.join(names)} back to the spec. If you meant to remove a member from the"
        " cluster, see `imagegen docs maintenance members`"
    )


def explain_renamed(renamed: Mapping[str, str]) -> str:
    """Return what to do about members with a new name in the spec; ``renamed`` has old and new."""
    new_name = next(iter(renamed.values()))
    return (
        f"Members cannot be renamed, so change the spec back to {', '.join(renamed)}. If "
        f"{new_name} is a new member at the same address, run: imagegen member add SPEC {new_name}"
    )


def build_record(cluster: Cluster, previous: ClusterRecord | None = None) -> ClusterRecord:
    """Return the record to save: the previous record, unless this is a new cluster."""
    if previous is not None and previous.store_id == cluster.identity.store_id:
        return previous
    record = ClusterRecord(
        cluster=cluster.name,
        store_id=cluster.identity.store_id,
        token=cluster.token,
        created=cluster.identity.created,
        cluster_id=cluster.cluster_id,
        members=cluster.bootstrap,
        imagegen_version=__version__,
    )
    snapshot = cluster.identity.restored
    return record.add_event(snapshot) if snapshot else record
