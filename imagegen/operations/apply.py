"""Write scripts that apply the spec's etcd settings and timers to running members.

etcd reads its settings at startup, so each script restarts its member, after it has checked that
the other members are healthy. A member's name, its peer URL and the settings of its first start
do not change: etcd would treat it as a different member, or ignore the change.

A setting is removed from a member if a seed or a script may have set it and the spec no longer
does, or if etcd has renamed it. Settings that were added by hand are kept.

Over SSH, the members first report what they have, and the scripts also repair what differs.
SSH keys change only then, because a script cannot prove that a login still works.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import field, replace
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    raise_errors,
    soften_errors,
)
from imagegen.base.values import frozen
from imagegen.builder.changes import FIRST_START, IDENTITY, Change, ChangeEffect
from imagegen.builder.first_boot_changes import note_edited_ssh_keys
from imagegen.builder.member_packager import find_oversized_seeds
from imagegen.builder.prepare import read_for_members
from imagegen.builder.unapplied import (
    list_unapplied,
    note_unchangeable,
    note_unknown_settings,
    warn_of_moved_endpoints,
)
from imagegen.cluster.adopted import note_skipped_members
from imagegen.cluster.cluster import Cluster
from imagegen.documents.backup_files import note_frequent_backups, note_missing_creator
from imagegen.documents.contents import has_empty_crl, render_settings
from imagegen.documents.env_file import parse_env
from imagegen.documents.member_files import FileKind, list_member_files
from imagegen.documents.output_names import APPLY
from imagegen.etcd.variable_combinations import find_renamed_variables
from imagegen.etcd.variables import SETTINGS
from imagegen.health.old_store import judge_store
from imagegen.operations.backup_secrets import warn_of_new_secrets
from imagegen.operations.certs.revoke import CRL_SETTINGS
from imagegen.operations.drift.comparison import compare_members
from imagegen.operations.drift.difference import Difference
from imagegen.operations.drift.repair import add_repairs, is_repaired, list_restarting_members
from imagegen.operations.drift.reports import MemberReports, collect_reports
from imagegen.operations.drift.units import OUTDATED_UNIT
from imagegen.operations.logins.comparison import compare_ssh_keys
from imagegen.operations.logins.update import KeyUpdate
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.events import Effect
from imagegen.rollout.member_update import MemberUpdate
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import Rollout
from imagegen.rollout.scripts import plan_scripts
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.store.runs import Task, repeat_option


@frozen
class SettingsDelivery(ResultWithProblems):
    """The directory with the members' scripts, and the members that have one."""

    directory: Path
    members: tuple[str, ...]
    change: ChangePlan = field(repr=False)
    #: The settings that differ from those that a member has received, and that restart a member.
    changes: tuple[Change, ...] = ()
    #: Over SSH: the members that have reported, and the differences that the scripts remove.
    reported: tuple[str, ...] = ()
    repairs: tuple[Difference, ...] = ()
    #: The differences that need another command.
    remaining: tuple[Difference, ...] = ()
    #: Why the other members have not reported.
    unreported: tuple[Problem, ...] = ()
    #: The part of the run that changes SSH keys. Its problems must fail the command.
    ssh_keys: KeyUpdate | None = field(default=None, repr=False)


def apply_settings(
    loaded: LoadedSpec, options: Options, *, directory: Path | None = None
) -> SettingsDelivery:
    """Write a script with the spec's settings for each member, or for those in ``options``.

    The scripts also update imagegen's programs on the members. The store records at once that they
    were written for the operator, because it cannot learn when they are run.
    """
    return deploy_settings(Deployer(loaded, options), directory)


def deploy_settings(
    deployer: Deployer,
    directory: Path | None,
    announce: Callable[[SettingsDelivery], object] = do_nothing,
    *,
    restart: bool = False,
    remove_unknown: bool = False,
) -> SettingsDelivery:
    """Apply the spec with scripts or over SSH. Over SSH, ask the members first."""
    reports = ssh_keys = None
    if isinstance(deployer, Rollout):
        reports = _collect_reports(deployer)
        ssh_keys = KeyUpdate(deployer, reports)

    def make_plan(session: Session) -> tuple[SettingsDelivery, ChangePlan]:
        delivery = _plan_settings(
            session, directory, reports, restart=restart, remove_unknown=remove_unknown
        )
        change = replace(delivery.change, watch=ssh_keys)
        return replace(delivery, change=change, ssh_keys=ssh_keys), change

    try:
        return deployer.deploy(make_plan, announce)
    except ImagegenError as error:
        error.problems = (*error.problems, *(ssh_keys.describe_result() if ssh_keys else ()))
        raise


def _plan_settings(
    session: Session,
    directory: Path | None,
    reports: MemberReports | None,
    *,
    restart: bool,
    remove_unknown: bool,
) -> SettingsDelivery:
    options = session.options
    raise_errors(session.find_missing_secrets())
    prepared = read_for_members(session)
    cluster, updates, received = prepared.cluster, [], []
    differences: list[Change] = []
    found: tuple[Difference, ...] = ()
    left_out: list[Problem] = []
    if reports:
        comparison = compare_members(session, reports)
        found = comparison.differences
        left_out += (problem for problem in comparison.problems if problem.kind == OUTDATED_UNIT)
    else:
        left_out += note_edited_ssh_keys(session)
    repairs = [item for item in found if is_repaired(item, remove_unknown=remove_unknown)]
    for member in cluster.members:
        if options.members and member.name not in options.members:
            continue
        sources = session.get_sources(member, prepared.pki)
        settings = parse_env(render_settings(sources))  # a template can add some
        received.append(own := session.get_received(member))
        unapplied = list_unapplied(own, settings, session.last_build.get_seed(member.name))
        differences += unapplied
        update = MemberUpdate(
            purpose="etcd settings",
            sources=sources,
            kinds=(FileKind.TOKEN_KEY,),
            settings=_select_settings(settings, own.settings),
            known_settings=(*settings, *IDENTITY),
            has_timers=True,
            repaired_paths=_list_renamed_files(cluster, unapplied),
            has_empty_crl=has_empty_crl(cluster, prepared.pki),
        )
        if reports and member.name in reports.states:
            update = add_repairs(update, [item for item in repairs if item.member == member.name])
            raise_errors(reports.states[member.name].find_hazards(member.name, update.settings))
        updates.append(update)
    oversized = soften_errors(find_oversized_seeds(session, prepared))
    target = directory or session.directory / APPLY
    task = describe_apply(options, restart=restart, remove_unknown=remove_unknown)
    change = replace(plan_scripts(session, task, updates, target), restarts_all=restart)
    if reports:  # the members' reports say more than the store's record
        restarting = list_restarting_members(cluster, repairs)
        restarting += (name for name, state in reports.states.items() if not state.report["etcd"])
        effects = {n: Effect.RESTART if n in restarting else Effect.NONE for n in reports.states}
        change = replace(change, effects={**change.effects, **effects})
    return SettingsDelivery(
        directory=target,
        members=tuple(update.sources.member.name for update in updates),
        change=change,
        changes=tuple(item for item in differences if item.effect is ChangeEffect.RESTART),
        reported=tuple(reports.states) if reports else (),
        repairs=tuple(repairs),
        remaining=tuple(item for item in found if item not in repairs),
        unreported=tuple(reports.failures.values()) if reports else (),
        problems=(
            *prepared.problems,
            *oversized,
            *warn_of_new_secrets(session, received, repairs),
            *warn_of_moved_endpoints(differences),
            *note_unchangeable(differences),
            *note_unknown_settings(() if reports else received),
            *note_skipped_members(cluster),
            *note_missing_creator(cluster),
            *note_frequent_backups(cluster),
            *left_out,
        ),
    )


def describe_apply(
    options: Options, *, restart: bool = False, remove_unknown: bool = False
) -> Task:
    """Return the task of `imagegen apply`."""
    arguments = repeat_option("--member", options.members)
    if restart:
        arguments += ("--restart",)
    if remove_unknown:
        arguments += ("--remove-unknown",)
    return Task(command="apply", arguments=arguments)


def _collect_reports(rollout: Rollout) -> MemberReports:
    """Refuse an old copy of the store, then ask the members that the options name."""
    session = rollout.session
    read_for_members(session)
    rollout.check_store(session.known_stamps)
    cluster, chosen = rollout.expected.cluster, rollout.options.members
    members = [member for member in cluster.members if not chosen or member.name in chosen]
    reports = collect_reports(cluster, members, rollout.hosts, rollout.clock, rollout.report)
    traces = {name: state.read_traces(cluster) for name, state in reports.states.items()}
    raise_errors(judge_store(rollout.expected, session.known_stamps, traces))
    others = [member for member in cluster.members if member not in members]
    if others and compare_ssh_keys(session, reports).changes:
        witnesses = collect_reports(cluster, others, rollout.hosts, rollout.clock, rollout.report)
        reports = replace(reports, witnesses=witnesses.states)
    return reports


def _list_renamed_files(cluster: Cluster, unapplied: Iterable[Change]) -> list[str]:
    """Return the CAs, certificates, keys and CRLs that a member has only under other names."""
    new_paths = {change.after for change in unapplied if change.before}
    return [
        path
        for file in list_member_files(cluster)
        if file.kind is not FileKind.OTHER and new_paths & {file.path, file.key}
        for path in filter(None, (file.path, file.key))
    ]


def _select_settings(settings: Mapping[str, str], earlier: Iterable[str]) -> dict[str, str]:
    """Return the settings for a running member. An empty value removes the setting."""
    old_names = {*earlier, *(name for name, _ in find_renamed_variables(SETTINGS, settings))}
    # Keep the CRL settings: without them, etcd would accept revoked certificates again.
    removed = dict.fromkeys(sorted(old_names - {*CRL_SETTINGS.values()}), "")
    return {
        name: value
        for name, value in (removed | dict(settings)).items()
        if name not in (*FIRST_START, *IDENTITY)
    }
