"""Compare what the members have with their spec and their store."""

import stat
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any

from imagegen.base.problems import Problem, ResultWithProblems, soften_errors
from imagegen.base.values import frozen
from imagegen.builder.prepare import read_saved
from imagegen.cluster.adopted import note_skipped_members
from imagegen.documents import guest
from imagegen.documents.backup_files import list_missing_secrets
from imagegen.documents.contents import (
    Sources,
    render_settings,
)
from imagegen.documents.env_file import parse_env
from imagegen.documents.file_outcomes import find_file_outcome
from imagegen.documents.member_files import (
    TIMER_SECTIONS,
    FileKind,
    RenderedFile,
    Requires,
    list_member_files,
    render_member_files,
)
from imagegen.etcd.ids import format_id
from imagegen.health.findings.disks import check_free_inodes, check_free_space
from imagegen.health.old_store import judge_store
from imagegen.on_member.common.hazards import ALLOWED_NAME
from imagegen.operations.drift.credentials import compare_credentials
from imagegen.operations.drift.difference import (
    APPLY,
    CATCH_UP,
    Difference,
    DifferenceKind,
    MemberPair,
)
from imagegen.operations.drift.etcd_process import (
    compare_services,
    compare_settings,
    warn_of_older_spec,
)
from imagegen.operations.drift.peers import find_rejections
from imagegen.operations.drift.reports import IDLE_PACKAGE, MemberReports, MemberState
from imagegen.operations.drift.storage import find_forgotten_mounts
from imagegen.operations.drift.units import UNITS, compare_unit, warn_of_outdated_units
from imagegen.operations.logins.comparison import compare_ssh_keys
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session
from imagegen.specification.first_boot import FirstBoot
from imagegen.specification.outcomes import Outcome
from imagegen.store.received import Received, compute_digest
from imagegen.store.store import Store

_FIRST_REMEDIES = (CATCH_UP, "imagegen certs renew")
_GIVE_NEW_SEED = (
    "raise its `generation`, build, and boot it with the new seed: see"
    " `imagegen docs seeds give-a-member-a-new-seed`"
)
_BECOME_GUARDED = (
    "set `first_boot: plain` in the spec, unless it has `backup` or `renewal`. To convert the"
    f" member instead, {_GIVE_NEW_SEED}"
)
_INSTALL_AGAIN = (
    "remove it from the cluster, and add it again: see `imagegen docs existing uninstall`"
)


@frozen
class MemberComparison(ResultWithProblems):
    """The differences of a cluster's members."""

    differences: tuple[Difference, ...]
    reports: MemberReports
    #: Why etcd's users are unknown.
    unread_users: Problem | None = None

    def to_json(self) -> dict[str, Any]:
        """Return the comparison as ``diff --ssh --json`` prints it."""
        members = {name: state.report for name, state in self.reports.states.items()}
        return {
            "differences": [difference.to_json() for difference in self.differences],
            "members": [
                {
                    "name": name,
                    "version": report["etcd"]["version"] if report["etcd"] else None,
                    "free_space": report["free_space"],
                }
                for name, report in members.items()
            ],
            "unchecked": [problem.to_json() for problem in self.reports.failures.values()],
            "warnings": [problem.to_json() for problem in self.warnings],
        }


def compare_members(session: Session, reports: MemberReports) -> MemberComparison:
    """Compare each member that has reported. Nothing is written."""
    prepared = read_saved(session)
    cluster, history, now = prepared.cluster, session.known_stamps, session.options.now
    expected = replace(session.expected, cluster=cluster)
    differences: list[Difference] = []
    rejections: list[Difference] = []
    hazards: list[Problem] = []
    outdated_units: list[Problem] = []
    ssh_keys = compare_ssh_keys(session, reports)
    for member in prepared.cluster.members:
        if (state := reports.states.get(member.name)) is None:
            continue
        sources = session.get_sources(member, prepared.pki)
        pair = create_pair(sources, state, session.get_received(member), session.store)
        pair = replace(pair, all_states=reports.states.values())
        found = list(compare_member(pair, _list_fetched_paths(pair, expected, now)))
        found += (item for item in ssh_keys.differences if item.member == member.name)
        if signs := judge_store(expected, history, {member.name: state.read_traces(cluster)}):
            found = _blame_store(pair, signs[0], found)
        rejections += find_rejections(pair, reports.states)
        repaired = (item.subject for item in found if item.remedy == APPLY)
        changes = {name: pair.settings.get(name, "") for name in repaired}
        hazards += state.find_hazards(member.name, changes)
        outdated_units += warn_of_outdated_units(pair, session.stored.record, found)
        differences += (*_compare_cluster_id(pair), *found)
    problems = (
        *soften_errors((*prepared.problems, *hazards)),
        *note_skipped_members(prepared.cluster),
        *session.loaded.note_missing_secrets(),
        *_check_disks(reports.states),
        *outdated_units,
        *ssh_keys.notes,
        *warn_of_older_spec(cluster.spec, reports.states.values()),
    )
    differences = _put_renewals_first(differences, reports)
    ordered = tuple(_put_rejections_first(rejections, differences))
    return MemberComparison(differences=ordered, reports=reports, problems=problems)


def _put_renewals_first(differences: list[Difference], reports: MemberReports) -> list[Difference]:
    """Return the differences in an order in which no member restarts with a wrong certificate.

    A member that accepts only one name must lose that setting before its peers get other names.
    """
    names = (item.member for item in differences if item.subject == ALLOWED_NAME)
    if any(reports.states[name].settings.get(ALLOWED_NAME) for name in names):
        return differences
    return sorted(differences, key=lambda item: not item.remedy.startswith(_FIRST_REMEDIES))


def _put_rejections_first(
    rejections: Sequence[Difference], others: Sequence[Difference]
) -> Iterator[Difference]:
    """Yield all differences. A rejected member must not restart to accept another name."""
    yield from rejections
    for item in others:
        if rejections and item.subject == ALLOWED_NAME:
            item = replace(item, remedy=rejections[0].remedy)
        yield item


def _list_fetched_paths(pair: MemberPair, expected: ExpectedCluster, now: datetime) -> list[str]:
    """Return the renewed certificates that the member's timer still has time to fetch."""
    paths = pair.sources.cluster.credential_paths
    published = (paths.server, paths.peer, guest.BACKUP_CERTIFICATE)
    return [
        item.path
        for item in render_member_files(pair.sources, lambda file: file.path in published)
        if expected.find_fetch_deadline(
            pair.state.read_certificates(item.path), parse_certificates(item.encoded), now
        )
    ]


def _blame_store(pair: MemberPair, sign: Problem, found: list[Difference]) -> list[Difference]:
    """Return the differences from an old store. Repairing them would revert a change."""
    what = f"and the member's other files show that this store {sign.what}"
    first = pair.differ(DifferenceKind.OLD_STORE, guest.STAMP, what, CATCH_UP)
    return [first, *(replace(item, remedy=CATCH_UP) for item in found)]


def _compare_cluster_id(pair: MemberPair) -> Iterator[Difference]:
    cluster, ids = pair.sources.cluster, pair.state.report["ids"]
    if ids and ids[1] != cluster.cluster_id:
        what = (
            f"has the data of cluster {format_id(ids[1])}, not of {format_id(cluster.cluster_id)}"
        )
        remedy = "follow the hints of `imagegen status SPEC`"
        yield pair.differ(DifferenceKind.CLUSTER, cluster.data_directory, what, remedy)


def _check_disks(states: Mapping[str, MemberState]) -> Iterator[Problem]:
    for name, state in states.items():
        if (free := state.report["free_space"]) is not None:
            yield from check_free_space(name, free, state.report["database_size"])
        if (inodes := state.report["free_inodes"]) is not None:
            yield from check_free_inodes(name, inodes)


def create_pair(
    sources: Sources, state: MemberState, received: Received, store: Store
) -> MemberPair:
    """Pair a member's expected state with its actual state."""
    sources = replace(sources, is_running=True)
    settings = parse_env(render_settings(sources))
    return MemberPair(
        sources=sources, settings=settings, state=state, received=received, store=store
    )


def compare_member(pair: MemberPair, fetched: Container[str] = ()) -> Iterator[Difference]:
    """Yield every difference in what can change after first boot.

    The content of the ``fetched`` paths is left to the member's timer.
    """
    unknown = list_missing_secrets(pair.sources.cluster)
    files = render_member_files(
        pair.sources,
        lambda file: file.requires is not Requires.NEW_MACHINE and file.path not in unknown,
    )
    files = [_choose_form(pair, item) for item in files]
    yield from find_forgotten_mounts(pair)
    yield from compare_settings(pair)
    yield from compare_services(pair)
    yield from compare_credentials(pair, [item for item in files if item.path not in fetched])
    for item in files:
        if item.path in UNITS:
            yield from compare_unit(pair, item)
        elif item.file.kind in (FileKind.OTHER, FileKind.TOKEN_KEY) and item.path not in fetched:
            yield from _compare_file(pair, item)
        yield from _check_permissions(pair, item)
    yield from _check_backup_client(pair)
    yield from _find_unwanted_files(pair, files)
    yield from _check_purge_guard(pair)
    yield from _check_seed_script(pair)
    yield from _check_first_boot_config(pair)


def _choose_form(pair: MemberPair, item: RenderedFile) -> RenderedFile:
    """Return a file as `apply` installs it on this kind of member."""
    if item.path not in guest.TIMER_SERVICES:
        return item
    sources = pair.sources.with_first_boot(pair.state.first_boot)
    [form] = render_member_files(sources, lambda file: file.path == item.path)
    return form


def _check_backup_client(pair: MemberPair) -> Iterator[Difference]:
    """Report a revoked certificate of the backups, for which the store has no successor yet."""
    pki, backup = pair.sources.pki, pair.sources.cluster.spec.backup
    if not (backup and backup.client):
        return
    certificate = parse_certificates(pki.client_credentials[backup.client].certificate_pem)[0]
    if certificate.serial_number in pki.get_revoked_for(Role.CLIENT):
        what = "is revoked, so the members cannot make backups"
        remedy = f"imagegen build SPEC --refresh, and then: {APPLY}"
        yield pair.differ(DifferenceKind.CERTIFICATE, guest.BACKUP_CERTIFICATE, what, remedy)


def _check_first_boot_config(pair: MemberPair) -> Iterator[Difference]:
    """Report a lost member.json. It describes the member's seed, so `apply` cannot write it."""
    present = pair.state.report["files"]
    if pair.state.first_boot is FirstBoot.GUARDED and guest.CONFIG not in present:
        what = "is missing, so etcd cannot start again"
        otherwise = _INSTALL_AGAIN if guest.EXISTING in present else _GIVE_NEW_SEED
        remedy = f"restore the file from a backup. If the member has no such backup, {otherwise}"
        yield pair.differ(DifferenceKind.FILE, guest.CONFIG, what, remedy)


def _check_seed_script(pair: MemberPair) -> Iterator[Difference]:
    present = pair.state.report["files"]
    missing = [path for path in (guest.SEED_SCRIPT, guest.SEED_DROPIN) if path not in present]
    if guest.EXISTING in present:
        return
    has_check = b"may_start" in pair.state.read(guest.SEED_DROPIN)
    if missing:
        what = "is missing, so a seed could replace the member's files"
        yield pair.differ(DifferenceKind.FILE, missing[0], what, APPLY)
    elif pair.state.first_boot is FirstBoot.PLAIN and not has_check:
        what = "lacks the check that keeps etcd from starting without its data"
        yield pair.differ(DifferenceKind.FILE, guest.SEED_DROPIN, what, APPLY)


def _check_purge_guard(pair: MemberPair) -> Iterator[Difference]:
    present = pair.state.report["files"].keys()
    if present >= {*IDLE_PACKAGE} and guest.PURGE_GUARD not in present:
        what = "is missing, so a purge of the idle package etcd-server would delete etcd's data"
        yield pair.differ(DifferenceKind.FILE, guest.PURGE_GUARD, what, APPLY)
    package, release = IDLE_PACKAGE
    etcd, pinned = pair.state.report["etcd"], pair.sources.cluster.spec.install.release_version
    if etcd and etcd["version"] == pinned and package in present and release not in present:
        what = "still runs from the package, whose purge would delete its data"
        yield pair.differ(DifferenceKind.VERSION, "etcd", what, Outcome.UPGRADE.remedy)


def _compare_file(pair: MemberPair, item: RenderedFile) -> Iterator[Difference]:
    file = pair.state.report["files"].get(item.path)
    if item.path == guest.ETCD_DEFAULTS:
        return  # its settings are compared one by one
    if file is None:
        yield from _report_missing_file(pair, item.path)
        return
    is_same_program = file["program"] and item.data.startswith(f"{file['program']},".encode())
    if not is_same_program and file["digest"] != compute_digest(item.data):
        what = f"differs from {item.file.description}, as imagegen would write it"
        remedy = find_file_outcome(item.file).remedy
        difference = pair.differ(DifferenceKind.FILE, item.path, what, remedy)
        yield replace(difference, has_other_content=True)


def _report_missing_file(pair: MemberPair, path: str) -> Iterator[Difference]:
    if path == guest.CRL_DROPIN and pair.state.first_boot is FirstBoot.PLAIN:
        return
    if path != guest.PROGRAM or pair.state.first_boot is FirstBoot.GUARDED:
        yield pair.differ(DifferenceKind.FILE, path, "is missing", APPLY)
    elif not pair.sources.cluster.spec.is_plain:
        what = "is missing, because this member has booted with `first_boot: plain`"
        yield pair.differ(DifferenceKind.FILE, path, what, _BECOME_GUARDED)


def _check_permissions(pair: MemberPair, item: RenderedFile) -> Iterator[Difference]:
    """Report a file that its owner cannot use or others can change, or a secret they can read."""
    if (file := pair.state.report["files"].get(item.path)) is None:
        return
    wanted = item.file
    forbidden = 0o077 if wanted.is_secret else 0o022
    needed = int(wanted.mode, 8) & (stat.S_IRUSR | stat.S_IXUSR)
    if file["mode"] & forbidden or needed & ~file["mode"] or file["owner"] != wanted.user:
        what = (
            f"belongs to {file['owner']} with mode {file['mode']:04o}, instead of {wanted.user}"
            f" with mode {wanted.mode}"
        )
        yield pair.differ(DifferenceKind.PERMISSIONS, item.path, what, APPLY)


def _find_unwanted_files(pair: MemberPair, files: Sequence[RenderedFile]) -> Iterator[Difference]:
    wanted, present = {item.path for item in files}, pair.state.report["files"]
    wanted.update(list_missing_secrets(pair.sources.cluster))
    for file in list_member_files(pair.sources.cluster):
        if file.section in TIMER_SECTIONS and file.path in present.keys() - wanted:
            what = f"is on the member, but `{file.section}` in the spec does not ask for it"
            yield pair.differ(DifferenceKind.UNWANTED_FILE, file.path, what, APPLY)
