"""Upgrade etcd on a running cluster: plan the next release and write a script for each member.

The script installs the release beside the running one, points a link to it and restarts the
member once. It can go back in the same way for as long as etcd allows that: within a minor, or
until the last member has left the old minor. Then the version of the cluster rises, and an older
etcd refuses to start.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.builder.spec_notes import check_etcd_release
from imagegen.client.client import PATIENCE, Caller, CallerFactory, create_caller
from imagegen.cluster.adopted import note_skipped_members
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import firstboot_config, guest
from imagegen.documents.contents import (
    MachineSources,
    render_etcd_dropin,
    render_etcd_unit,
    render_purge_guard,
    render_release_dropin,
)
from imagegen.documents.launcher import compose_change_config, render_launcher
from imagegen.documents.output_names import SCRIPT, UPGRADE
from imagegen.documents.templates import Templates
from imagegen.etcd.ids import format_id
from imagegen.etcd.upgrade_path import UpgradeStep, find_missing_steps, plan_upgrade_path
from imagegen.etcd.variables import SETTINGS
from imagegen.etcd.versions import Version
from imagegen.health.absence import find_lasting_obstacles
from imagegen.health.report import StatusReport
from imagegen.on_member.common.contract import UpgradeConfig
from imagegen.operations.data.before_upgrade import save_before_upgrade
from imagegen.rollout.events import Effect
from imagegen.rollout.health import examine_health, list_errors
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import Rollout
from imagegen.session.artifacts import Artifact
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.pinned_files import check_bundle, pin_file
from imagegen.session.session import OutputFiles, Session, open_session
from imagegen.session.wanted_state import add_stamps
from imagegen.specification.first_boot import FirstBoot
from imagegen.specification.model import BundledFile
from imagegen.store.received import Delivery
from imagegen.store.runs import Task, repeat_option

_USAGE = (
    "This script changes the etcd version only if all other members are healthy; IMAGEGEN_FORCE=1"
    " skips this check.",
    "`apply.sh back` rolls back to the previous release, if etcd still allows it.",
)

TASK = Task(command="upgrade")
#: The first minor that etcd can downgrade, to the minor before it.
FIRST_DOWNGRADABLE_MINOR = 6
#: The first minor that reads from its database which members vote. Older ones use another file.
FIRST_MINOR_WITH_DATABASE_MEMBERS = 6
#: Seconds until members that have left a minor version agree on the next one. It takes about five.
AGREEMENT_TIMEOUT = 60


@frozen
class UpgradePlan(ResultWithProblems):
    """The versions of the members, the path to the spec's release, and where the scripts are."""

    cluster: Cluster
    version: str
    running: Mapping[str, Version]
    #: The minor on which the members have agreed, which every member supports.
    cluster_version: Version
    #: The order in which to upgrade the members. The leader is last.
    order: tuple[str, ...]
    leader: str | None
    way: tuple[UpgradeStep, ...]
    #: Problems to solve before a script may be run.
    first: tuple[Problem, ...]
    directory: Path

    def to_json(self) -> dict[str, Any]:
        """Return the entry printed by ``upgrade --json``."""
        return {
            "cluster": self.cluster.name,
            "wanted": self.version,
            "cluster_version": self.cluster_version.branch,
            "running": {name: str(version) for name, version in self.running.items()},
            "order": list(self.order),
            "leader": self.leader,
            "way": [hop.to_json() for hop in self.way],
            "first": [problem.to_json() for problem in self.first],
            "warnings": [problem.to_json() for problem in self.problems],
            "directory": str(self.directory),
        }


def split_upgrade(loaded: LoadedSpec, archives: Iterable[Path]) -> list[LoadedSpec]:
    """Return a copy of the spec for each archive's release, oldest first, then the spec itself."""
    target = loaded.spec.etcd_release
    files: dict[Version, list[BundledFile]] = {}
    for path in archives:
        archive = pin_file(path)
        release = Version.parse(archive.version) if archive.version else None
        if release is None or (target and release >= target):
            raise ImagegenError(
                "must be an etcd release archive for a version older than"
                f" {target or 'the one in the spec'}",
                where=str(path),
                hint="Use --via only for intermediate releases, between the running version and"
                " the spec's version",
            )
        file = BundledFile(file=str(path.absolute()), sha256=archive.sha256)
        files.setdefault(release, []).append(file)
    specs = [
        replace(
            loaded.spec,
            install=replace(loaded.spec.install, mode="bundle", bundle=tuple(files[release])),
            etcd=replace(loaded.spec.etcd, version=None),
        )
        for release in sorted(files)
    ]
    return [*(replace(loaded, spec=spec) for spec in specs), loaded]


def plan_upgrade(
    loaded: LoadedSpec,
    options: Options,
    *,
    via: Sequence[Version] = (),
    directory: Path | None = None,
    who: CallerFactory = create_caller,
) -> UpgradePlan:
    """Query the members, and plan the path from their versions to the spec's release.

    All members will run each release in ``via`` before that one.
    """
    spec = loaded.spec
    if not spec.install.release_version and spec.install.mode != "package":
        raise ImagegenError(
            "members cannot install a different etcd version while install.mode is"
            f" {spec.install.mode}",
            hint="Set install.mode to package, or pin a release with `imagegen pin FILE`. For a"
            " golden image, see `imagegen docs packer another-version-of-etcd`",
        )
    if loaded.site_errors:  # other commands for a running cluster only warn of a faulty bundle
        raise_errors(check_bundle(spec, loaded.path.parent))
    session = Session(loaded, options)
    expected = session.expected
    report = examine_health(expected, options.now, who)
    statuses = {probe.name: probe.status for probe in report.state.own_probes if probe.status}
    running = {name: Version.parse(status.version) for name, status in statuses.items()}
    if not running:
        raise_errors(report.findings)
    # With packages, each member installs the newest version of its distribution.
    target = spec.etcd_release or max(running.values())
    problems = (
        *list_errors(report),
        *find_lasting_obstacles(report.state),
        *_check_downgrade(target, report),
    )
    caller = who(expected.store_path)
    if problems:
        version = _fetch_version(expected.cluster, caller, running)
    else:
        version = _wait_for_version(expected.cluster, caller, running, target)
    path = plan_upgrade_path(target, running.values())
    missing = find_missing_steps((*via, target), running.values())
    cluster = session.cluster
    leader_id = report.state.leader
    leader = next((n for n, status in statuses.items() if status.member_id == leader_id), None)
    return UpgradePlan(
        cluster=cluster,
        version=str(target),
        running=running,
        cluster_version=version,
        order=tuple(report.state.put_leader_last(member.name for member in cluster.members)),
        leader=leader,
        way=path,
        first=(*problems, *_check_next_release(path, version, missing, report)),
        problems=(
            *session.problems,
            *check_etcd_release(loaded, options.now),
            *note_skipped_members(cluster),
        ),
        directory=directory or session.directory / UPGRADE,
    )


def _check_downgrade(target: Version, report: StatusReport) -> Iterator[Problem]:
    """Report a release that is newer than the target of a downgrade in progress."""
    downgrade = report.state.downgrade_target
    if downgrade and target.minor > downgrade.minor:
        yield Problem(
            where=f"etcd {target}",
            what=f"cannot be installed while the cluster is being downgraded to {downgrade.branch}",
            hint=f"Use a {downgrade.branch} release in the spec. To cancel the downgrade "
            f"instead, run `{report.format_etcdctl('downgrade cancel')}`",
        )


def _wait_for_version(
    cluster: Cluster, caller: Caller, running: Mapping[str, Version], target: Version
) -> Version:
    """Wait until the cluster's version allows the next upgrade step, and return that version."""
    deadline = caller.clock.now() + AGREEMENT_TIMEOUT
    oldest = min(running.values())
    # The members must agree on a minor before they can run the next one.
    needed_minor = min(oldest.minor, target.minor - 1)
    while (version := _fetch_version(cluster, caller, running)).minor < needed_minor:
        if caller.clock.now() > deadline:
            raise ImagegenError(
                f"the cluster version is still {version.branch}, although all members run "
                f"{oldest} or newer",
                hint="Check the members' logs, then run this command again",
            )
        caller.clock.sleep(1)
    return version


def upgrade(
    loaded: LoadedSpec,
    options: Options,
    *,
    directory: Path | None = None,
    announce: Callable[[UpgradePlan], object] = do_nothing,
    who: CallerFactory = create_caller,
) -> UpgradePlan:
    """Write a script for each member that upgrades it to the release of the plan.

    Before an upgrade from 3.5 to 3.6, update the list of voting members in etcd's database. If
    authentication is enabled, this needs a user with the root role.
    """
    plan = plan_upgrade(loaded, options, directory=directory, who=who)
    announce(plan)
    raise_errors(plan.first)
    if plan.order and not options.dry_run:
        with open_session(loaded, options) as session:
            change = _plan_change(session, TASK, plan, plan.order)
            _refresh_member_records(plan, who(session.store.path))
            change.commit(session)
    return plan


def _plan_change(
    session: Session, task: Task, plan: UpgradePlan, names: Sequence[str]
) -> ChangePlan:
    """Return the scripts that bring the plan's release to these members."""
    stamps = session.plan_stamps(plan.cluster, session.stored.pki)
    cluster, folder = add_stamps(plan.cluster, stamps), session.loaded.path.parent
    scripts = [render_upgrade_script(cluster, m, session.templates, task) for m in cluster.members]
    return ChangePlan(
        task=task,
        basis=session.stored,
        stamps=stamps,
        scripts=OutputFiles(directory=plan.directory, artifacts=scripts),
        deliveries=dict.fromkeys(names, Delivery()),
        restarts={name: {} for name in names},
        effects={name: _predict_effect(session, plan.running.get(name)) for name in names},
        attachments=tuple(folder / file.file for file in session.spec.install.bundled_files),
    )


def _predict_effect(session: Session, running: Version | None) -> Effect:
    """Tell whether a member restarts. Only its script finds out whether there is a new package."""
    release = session.spec.etcd_release
    return Effect.RESTART if release and running != release else Effect.MAY_RESTART


def upgrade_over_ssh(
    rollout: Rollout,
    archives: Sequence[Path],
    plan: UpgradePlan,
    announce: Callable[[UpgradePlan], object] = do_nothing,
) -> None:
    """Upgrade all members to the release of each archive, and then to that of the plan."""
    task = replace(TASK, arguments=repeat_option("--via", archives))
    specs = split_upgrade(rollout.loaded, archives)
    target = announced = specs[-1]
    for loaded in specs:
        release = loaded.spec.etcd_version
        if loaded is not target and min(plan.running.values()) >= release:
            continue
        plan = plan_upgrade(loaded, rollout.options, directory=plan.directory, who=rollout.who)
        if loaded is not announced:
            announce(plan)
        announced = loaded
        names = [
            name
            for name in plan.order
            if loaded is target or plan.running.get(name, release) <= release
        ]
        raise_errors(plan.first)
        with open_session(loaded, rollout.options) as session:
            change = _plan_change(session, task, plan, names)
            is_continued = session.runs.find(task) is not None
        rollout.execute(change, partial(_prepare_cluster, rollout, plan, is_continued=is_continued))


def _prepare_cluster(rollout: Rollout, plan: UpgradePlan, *, is_continued: bool) -> None:
    """Take the steps between the question and the first member."""
    if {*plan.running.values()} != {plan.cluster.spec.etcd_release}:
        save_before_upgrade(rollout, plan.directory, is_continued=is_continued)
    _refresh_member_records(plan, rollout.who(rollout.session.store.path))


def _refresh_member_records(plan: UpgradePlan, caller: Caller) -> None:
    """Make etcd 3.5 save in its database which members vote, because 3.6 reads that.

    Members that 3.5.1 to 3.5.19 promoted are still learners there. Newer 3.5 releases fix this at
    startup, but only on members that already run them. Without this step, the last upgraded member
    would not start with 3.6, and the others would treat voting members as learners (etcd#19557,
    #20793).
    """
    oldest, target = min(plan.running.values()), Version.parse(plan.version)
    if not oldest.minor < FIRST_MINOR_WITH_DATABASE_MEMBERS <= target.minor:
        return
    first_member = next(m for m in plan.cluster.members if m.name in plan.running)
    with replace(caller, timeout=PATIENCE).connect(first_member.client_url) as etcd:
        for member in etcd.list_members().members:
            etcd.update_peer_urls(member)


def _fetch_version(cluster: Cluster, caller: Caller, running: Mapping[str, Version]) -> Version:
    """Return the minor version on which the members have agreed: the newest one that they report.

    If none reports it, return the oldest minor that a member runs: it cannot be a newer one.
    """
    versions = []
    for member in cluster.members:
        url = cluster.http_url(member)
        if url and member.name in running:
            # While a cluster forms, it has no version for some seconds.
            with suppress(ImagegenError, KeyError, TypeError, ValueError):
                answer = caller.fetch(url, "/version").parsed_json
                versions.append(Version.parse(answer["etcdcluster"]))
    return max(versions, default=Version.parse(min(running.values()).branch))


def _check_next_release(
    path: Sequence[UpgradeStep],
    cluster_version: Version,
    missing: Sequence[UpgradeStep],
    report: StatusReport,
) -> Iterator[Problem]:
    """Yield a problem if the cluster cannot run the spec's release next."""
    target, install = path[-1].release, report.expected.cluster.spec.install
    if target.minor < cluster_version.minor:
        branch = cluster_version.branch
        message = f"the cluster version is already {branch}, so etcd {target} would not start"
        hint = _suggest_downgrade(target, cluster_version, report)
        yield Problem(where=f"etcd {target}", what=message, hint=hint, kind="cluster-version")
    elif missing:
        architectures = install.release.sha256 if install.release else ("amd64",)
        archives = [
            f"etcd-v{step.release}-linux-{architecture}.tar.gz"
            for step in path[:-1]
            for architecture in architectures
        ]
        options = " ".join(f"--via {archive}" for archive in archives)
        yield Problem(
            where=f"etcd {target}",
            what=f"you must first upgrade to {missing[0]}: {missing[0].why} ({missing[0].source})",
            hint=f"Download {' and '.join(archives)}, then run `imagegen upgrade SPEC --ssh "
            f"{options}`. Without SSH, pin {missing[0].release} in the spec with `imagegen pin "
            "FILE` and upgrade to it first",
        )


def _suggest_downgrade(target: Version, cluster_version: Version, report: StatusReport) -> str:
    """Return how to downgrade with etcdctl, which etcd supports from 3.6 on."""
    branch = cluster_version.branch
    if cluster_version.minor < FIRST_DOWNGRADABLE_MINOR:
        return f"etcd {branch} cannot be downgraded: use a {branch} release in the spec"
    if target.minor < cluster_version.minor - 1:
        return (
            "Downgrade one minor version at a time: "
            f"set the etcd version in the spec to 3.{cluster_version.minor - 1} first"
        )
    validate = report.format_etcdctl(f"downgrade validate {target.branch}")
    enable = report.format_etcdctl(f"downgrade enable {target.branch}")
    cancel = report.format_etcdctl("downgrade cancel")
    return (
        f"Run `{validate}`, then `{enable}`, then run this command again. If no member has been"
        f" downgraded yet, you can cancel with `{cancel}`"
    )


def render_upgrade_script(
    cluster: Cluster, member: Member, templates: Templates, task: Task = TASK
) -> Artifact:
    """Render a member's script. It includes every program that it needs."""
    sources = MachineSources(cluster=cluster, member=member, templates=templates)
    config = build_upgrade_config(cluster, member, templates, task)
    purpose = f"etcd {cluster.spec.install.release_version or 'from the package repositories'}"
    text = render_launcher(sources, "upgrade", config, purpose=purpose, usage=_USAGE)
    return Artifact(path=PurePosixPath(member.name, SCRIPT), data=text.encode(), mode=0o700)


def build_upgrade_config(
    cluster: Cluster, member: Member, templates: Templates, task: Task = TASK
) -> UpgradeConfig:
    """Return the settings of the upgrade script."""
    folder = f"{guest.STATE_DIRECTORY}/{UPGRADE}"
    # Members with etcd from a package also get the unit for a release: they may change to one.
    sources = MachineSources(cluster=cluster, member=member, templates=templates)
    units = {
        guest.OWN_UNIT: "",
        guest.ETCD_DROPIN: render_etcd_dropin(sources, of_release=True),
        guest.ETCD_UNIT: render_etcd_unit(sources),
    }
    if cluster.spec.family.has_apt:  # first, because the unit shows that the change is complete
        units = {guest.PURGE_GUARD: render_purge_guard(sources), **units}
    release = cluster.spec.etcd_version
    return {
        **compose_change_config(cluster, member, task.summary),
        **firstboot_config.compose_identity_config(cluster, member),
        # The current members; cluster.others() returns those at the member's first start.
        "others": [
            {"name": o.name, "member_id": format_id(o.member_id), "peer_url": o.peer_url}
            for o in cluster.list_peers(member)
        ],
        "client_url": member.client_url,
        "http_url": cluster.own_http_url(member),
        "peer_url": member.own_peer_url,
        "tls": firstboot_config.compose_tls_config(cluster),
        "data_dir": cluster.data_directory,
        "wal_dir": cluster.spec.etcd.wal_directory,
        "install": firstboot_config.compose_install_config(cluster.spec.install),
        "owner": guest.ETCD_USER,
        "service": "etcd.service",
        "unit": guest.ETCD_UNIT,
        "dropin": guest.ETCD_DROPIN,
        "units": units,
        "units_by_kind": {
            kind: {guest.ETCD_DROPIN: render_release_dropin(sources, kind)} for kind in FirstBoot
        },
        "unknown": [name for name in SETTINGS if not SETTINGS[name].releases.includes(release)],
        "releases": guest.RELEASES,
        "until_restart": [guest.PENDING, guest.KEPT_DEFAULTS, guest.KEPT_UNITS],
        "kept_units": guest.KEPT_UNITS,
        "state_dir": folder,
        "finished": f"{folder}/finished",
        "gate": f"{folder}/gate",
        "console": "/dev/null",
    }
