"""Find reasons why a change to the members of a running cluster is not safe now."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.client.messages import ListedMember
from imagegen.cluster.cluster import Cluster
from imagegen.etcd import versions
from imagegen.etcd.destructive_advice import RESCUE, Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.etcd.quota import NO_QUOTA, QUOTA, format_quota, read_quota
from imagegen.health.cluster_state import ClusterState, find_name, is_joining, is_running
from imagegen.health.etcdctl import format_etcdctl
from imagegen.health.findings.performance import format_size
from imagegen.specification.model import Release, Spec


def find_other_changes(
    cluster_state: ClusterState,
    subjects: Sequence[ListedMember],
    commands: Mapping[str, str],
    first_ids: Collection[int],
) -> Iterator[Problem]:
    """Yield a problem for each member, except ``subjects``, that has not finished joining.

    ``commands`` has the command that lets each member of the spec join, by peer URL.
    """
    for member in cluster_state.members:
        if member not in subjects and is_joining(member, first_ids):
            state = "is a learner" if member.is_learner else "was added but has never started"
            name = member.name or ", ".join(member.peer_urls)
            label = member.name or format_id(member.member_id)
            known_urls = (url for url in member.peer_urls if url in commands)
            command = next((commands[url] for url in known_urls), "start its machine")
            undo_command = give_advice(
                Advice.TAKE_BACK, cluster_state.collect_evidence(member), name=label
            )
            member_id = format_id(member.member_id)
            message = f"another change is in progress: member {member_id} {state}"
            hint = f"Finish that change first: {command}. To undo it instead: {undo_command}"
            yield Problem(where=name, what=message, hint=hint, kind="change-in-progress")


def find_unique_data(
    state: ClusterState, removed: Sequence[ListedMember], *, is_adopted: bool = False
) -> Iterator[Problem]:
    """Yield a warning for each member whose disk may have writes that the others lack."""
    for member in removed:
        if reason := state.explain_unique_data(member):
            message = f"its disk may have writes that the others lack: {reason}"
            # The etcd of a removed member stops, so it cannot send a snapshot.
            command = RESCUE.format(name=member.name)
            hint = f"If the disk is readable, keep it until you have saved its data: `{command}`"
            if is_adopted:
                hint = "If the disk is readable, keep a copy of etcd's data directory"
            yield create_warning(member.name, message, hint)


def find_down_members(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each member that is down, if etcd therefore rejects new members."""
    down = [member for member in state.voters if not is_running(state, member)]
    oldest = min(versions.Version.parse(status.version) for status in state.statuses.values())
    needed = versions.count_voters_needed_to_add(oldest, len(state.voters))
    if len(state.voters) - len(down) >= needed:
        return
    for member in down:
        name = find_name(state, member)
        command = give_advice(Advice.REPLACE, state.collect_evidence(member), name=name)
        yield Problem(
            where=name,
            what=f"is down: {state.explain_down(member)}",
            hint="etcd cannot add a member while this many are down. "
            "Start this member"
            + (f", or replace it: {command}" if command else "")
            + ". Then run this command again",
        )


def find_foreign_member(state: ClusterState, name: str) -> Iterator[Problem]:
    """Yield a problem if a member of another cluster uses the address of the new member."""
    for probe in state.probes:
        if probe.name == name and state.is_foreign(probe):
            message = (
                f"a member of cluster {format_id(probe.cluster_id)} is already using this member's"
                " address"
            )
            hint = (
                f"Stop or move the etcd that is listening at {probe.client_url}, then run this"
                " command again"
            )
            yield Problem(where=name, what=message, hint=hint)


def explain_conflict(
    name: str, member: ListedMember, evidence: Collection[Evidence] = ()
) -> Problem:
    """Describe a listed member that already has the name or peer URL of the member to add."""
    return Problem(
        where=name,
        what=f"member {format_id(member.member_id)} ({member.name or 'no name'}, at"
        f" {', '.join(member.peer_urls)}) already has this name or peer URL",
        hint=give_advice(
            Advice.REMOVE_STRANGER,
            evidence,
            id=format_id(member.member_id),
            otherwise=f"If you renamed the existing member to {name}, restore its old name in the"
            " spec: members cannot be renamed. Otherwise give the new member a unique name and"
            " address",
        ),
    )


def explain_not_lost(state: ClusterState, name: str, member: ListedMember) -> Problem:
    """Explain why replacing this member requires its ID."""
    member_id = format_id(member.member_id)
    finding = f"member {member_id} is still responding, so it does not count as lost"
    if member.member_id not in state.statuses:
        reason = state.explain_down(member)
        finding = f"member {member_id} is not responding ({reason}), but may still be running"
        finding += {
            True: "; the other members are connected to it",
            False: "",
            None: "; imagegen cannot tell whether the other members are connected to it, because"
            " their metrics are unavailable",
        }[state.is_connected(member.member_id)]
    evidence = {*state.collect_evidence(member), Evidence.CHOSEN}
    fallback = "Start the other members first. Without this member there would be no quorum"
    corrupt = evidence & {Evidence.CORRUPT, Evidence.SOME_CORRUPT}
    step = Advice.REPLACE_CORRUPT if corrupt else Advice.REPLACE_RUNNING
    hint = give_advice(step, evidence, id=member_id, name=name, otherwise=fallback)
    return Problem(where=name, what=finding, hint=hint, kind="not-lost")


def explain_silent_learner(state: ClusterState, learner: ListedMember) -> ImagegenError:
    """Return the error for a learner that has started before, and does not answer now."""
    evidence, member_id = state.collect_evidence(learner), format_id(learner.member_id)
    hint = "Start etcd on this member, then run this command again"
    if command := give_advice(Advice.REPLACE_LEARNER, evidence, name=learner.name, id=member_id):
        hint += f". If its machine was recreated or its disk is lost, replace it: {command}"
    return ImagegenError(
        f"{learner.name} does not answer: {state.explain_down(learner)}", hint=hint
    )


def find_version_problems(spec: Spec, state: ClusterState, store: Path) -> Iterator[Problem]:
    """Yield why a new machine with the spec's etcd version cannot join the running members.

    Without a version in the spec, only a downgrade in progress is a problem.
    """
    if target := state.downgrade_target:
        message = f"etcd is being downgraded to {target.branch}, so no new machine can join"
        command = format_etcdctl(store, state, "downgrade cancel")
        hint = f"Cancel the downgrade: `{command}`. Then run this command again"
        yield Problem(where=spec.cluster, what=message, hint=hint)
        return
    release = spec.etcd_version
    if not (spec.etcd.version or spec.etcd_release):
        return
    if versions.is_corrupting(release):
        # The spec has only a branch such as "3.5", because it cannot name a corrupting release.
        release = release._replace(patch=versions.CORRUPTING[1].patch + 1)
    running = {
        state.get_name(member_id): versions.Version.parse(status.version)
        for member_id, status in state.statuses.items()
        if not status.is_learner
    }
    # During an upgrade, the oldest members determine the version of the cluster.
    minor = min(version.minor for version in running.values())
    oldest = {name: version for name, version in running.items() if version.minor == minor}
    problems = list(versions.check_upgrade_step(oldest, release))
    if not problems and release.minor > minor and versions.may_reject_old_log(release):
        name, version = next(iter(oldest.items()))
        message = (
            f"{name} runs etcd {version}; a new member running {release} may fail to read the"
            " older version's Raft log"
        )
        step = f"Set etcd.version to {version}"
        if spec.install.release_version:
            step = f"Pin etcd {version} in the spec with `imagegen pin FILE`"
        hint = f"{step} until the member has joined, then upgrade"
        problems.append((message, hint))
    for message, hint in problems:
        if spec.install.mode == "preinstalled":
            hint = _suggest_image_version(is_newer=release.minor > minor)
        yield Problem(where="etcd.version", what=message, hint=hint)


def _suggest_image_version(*, is_newer: bool) -> str:
    """Return the hint for an image whose etcd cannot join. The setting does not change it."""
    step = "upgrade the running members" if is_newer else "downgrade the running members"
    return (
        f"The spec must name the image's version. Use an image with the cluster's version, or first"
        f" {step}: imagegen docs packer another-version-of-etcd"
    )


def find_wrong_package(spec: Spec) -> Iterator[Problem]:
    """Yield a problem if a new machine would install another minor version than `etcd.version`.

    `imagegen adopt` knows the version of a cluster, but not where new machines can get it.
    """
    install, version = spec.install, spec.etcd.version
    if not version or install.mode != "package" or install.has_own_sources:
        return
    packaged = install.etcd_version(spec.distribution)
    if packaged.branch != version.branch:
        yield Problem(
            where="install",
            what=f"a new machine would install etcd {packaged}, but the cluster runs {version}",
            hint=suggest_pinning(version),
        )


def suggest_pinning(version: versions.Version, spec: str = "SPEC") -> str:
    """Return how to make new machines install this release."""
    url = Release(version=str(version), sha256={}).get_url("amd64")
    archive = url.rpartition("/")[2]
    return (
        "Delete `etcd.version` from the spec, and pin that release instead: "
        f"curl -LO {url} && imagegen pin {archive} >> {spec}"
    )


def find_quota_problems(cluster: Cluster, name: str, state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if a new member's quota is too small for the running cluster.

    A member that reaches its quota raises an alarm, and then all members reject writes.
    """
    [member] = (member for member in cluster.specified_members if member.name == name)
    quota = read_quota(cluster.settings(member))
    if quota == NO_QUOTA:
        return
    others = [probe for probe in state.own_probes if probe.name != name]
    quotas = [probe.metrics.quota for probe in others if probe.metrics.quota]
    limit = min((other for other in quotas if other != NO_QUOTA), default=NO_QUOTA)
    # A database that has reached its own quota has stopped the writes already.
    sizes = [
        probe.status.db_size
        for probe in others
        if probe.status and not 0 < probe.metrics.quota <= probe.status.db_size
    ]
    size = max(sizes, default=0)
    if quota <= size:
        reason = (
            f"the database is already {format_size(size)}, so this member would trigger an alarm"
            " that blocks writes on all members"
        )
    elif quotas and not 0 < limit <= quota:
        theirs = format_size(limit) if limit > 0 else "unlimited"
        reason = (
            f"the other members' quota is {theirs}, and all writes stop once any member reaches"
            " its quota"
        )
    else:
        return
    if quotas and limit == NO_QUOTA:
        setting = f"etcd.settings: {{{QUOTA}: {NO_QUOTA}}}"
    else:
        setting = f"etcd.quota: {format_quota(limit if limit > size else 2 * size)}"
    yield Problem(
        where="etcd.quota",
        what=f"{name} would have a quota of {format_size(quota)}, but {reason}",
        hint=f"Set `{setting}` in the spec, then run this command again. You can lower the quota "
        "for all members afterwards with: imagegen apply SPEC",
        kind="quota-too-small",
    )
