"""Compare a member's settings, its running etcd and its timers with the spec."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from imagegen.base.problems import Problem, create_warning
from imagegen.builder.changes import FIRST_START, IDENTITY
from imagegen.documents import guest
from imagegen.etcd.variables import REFUSED, SETTINGS
from imagegen.etcd.versions import Version
from imagegen.health.findings.next_start import CHANGED_DIRECTORY
from imagegen.health.findings.versions import suggest_spec_version
from imagegen.on_member.common.contract import ProcessReport
from imagegen.on_member.common.hazards import DIRECTORIES, suggest_undoing
from imagegen.operations.certs.revoke import CRL_SETTINGS
from imagegen.operations.drift.difference import (
    APPLY,
    CATCH_UP,
    REMOVE_UNKNOWN,
    Difference,
    DifferenceKind,
    MemberPair,
)
from imagegen.operations.drift.reports import MemberState
from imagegen.specification.first_boot import FirstBoot
from imagegen.specification.model import Spec
from imagegen.store.received import Item

_RESTART = "imagegen apply SPEC --ssh --restart --member NAME"
_CORRECT_UNIT = (
    "remove it from etcd's unit, if `systemctl cat etcd` on the member shows it. Then run:"
    f" {_RESTART}"
)
_FIND_CAUSE = "find the cause: imagegen status SPEC --ssh"
_REVERT_SPEC = (
    "change the spec back. A new value needs a new machine: see `imagegen docs maintenance members`"
)
_SEED_AGAIN = (
    "the data is in the spec's directory, but a new seed has changed this setting. Raise the"
    " member's `generation` again, build with --force, and boot it with that seed: see `imagegen"
    " docs seeds give-a-member-a-new-seed`"
)
_KEEP_DIRECTORY = f"etcd already writes to this directory, so first {CHANGED_DIRECTORY}"


def compare_settings(pair: MemberPair) -> Iterator[Difference]:
    """Compare the settings with those in the file, and then with those of the running etcd."""
    saved, etcd = pair.state.settings, pair.state.report["etcd"]
    running = etcd["settings"] if etcd else saved
    for name in sorted({*pair.settings, *saved, *running} - {*FIRST_START}):
        wanted = pair.settings.get(name, "")
        kind, remedy = _judge_setting(pair, name)
        if (value := saved.get(name, "")) != wanted:
            what = f"is {_show(value)} in {guest.ETCD_DEFAULTS}, but {_show(wanted)} in the spec"
            if remedy in (APPLY, REMOVE_UNKNOWN) and _may_keep(pair, name, value):
                what += ". To keep the member's value, change the spec instead"
            yield pair.differ(kind, name, what, remedy)
        elif (value := running.get(name, "")) != wanted and "BOOTSTRAP_DEFRAG" not in name:
            # `imagegen reboot --defrag` sets that variable for one start.
            what = f"is {_show(value)} in the running etcd, but {_show(wanted)} in the spec"
            yield pair.differ(
                kind, name, what, _CORRECT_UNIT if remedy == REMOVE_UNKNOWN else remedy
            )


def _judge_setting(pair: MemberPair, name: str) -> tuple[DifferenceKind, str]:
    """Return the kind and the remedy for a setting that differs."""
    if name in IDENTITY:
        return DifferenceKind.SETTING, _advise_on_identity(pair, name)
    cluster = pair.sources.cluster
    has_stores_crl = pair.state.settings.get(name) in (cluster.crl_path, cluster.peer_crl_path)
    if name in CRL_SETTINGS.values() and name not in pair.settings and has_stores_crl:
        return DifferenceKind.OLD_STORE, CATCH_UP
    if name in pair.settings or name in pair.received.settings:
        return DifferenceKind.SETTING, APPLY
    return DifferenceKind.UNKNOWN_SETTING, REMOVE_UNKNOWN


def _advise_on_identity(pair: MemberPair, name: str) -> str:
    """Return the remedy for a name, a peer URL or a directory. It depends on what was edited."""
    saved, etcd = pair.state.settings.get(name, ""), pair.state.report["etcd"]
    delivered = pair.received.settings.get(name, Item())
    if not etcd:
        if saved not in delivered.possible_values:
            return _FIND_CAUSE
        is_misled = pair.state.report["ids"] and not pair.state.report["has_own_wal"]
        return _SEED_AGAIN if is_misled and name in DIRECTORIES else _REVERT_SPEC
    if (running := etcd["settings"].get(name, "")) != saved:
        return suggest_undoing(name, running)
    is_seed_known = bool(pair.received.settings.get("ETCD_NAME", Item()).value)
    if saved in delivered.possible_values or not is_seed_known:
        return _REVERT_SPEC
    if name in DIRECTORIES:
        return _KEEP_DIRECTORY
    return f"{suggest_undoing(name, delivered.value)}. Then run: {_RESTART}"


def _may_keep(pair: MemberPair, name: str, value: str) -> bool:
    """Tell whether a value was set by hand, for a variable that a spec may set."""
    delivered = pair.received.settings.get(name, Item()).possible_values
    return bool(value) and value not in delivered and name in SETTINGS.keys() - REFUSED.keys()


def _show(value: str) -> str:
    return value or "not set"


def compare_services(pair: MemberPair) -> Iterator[Difference]:
    """Check that etcd and the spec's timers run, and start with the machine."""
    report, spec = pair.state.report, pair.sources.cluster.spec
    if etcd := report["etcd"]:
        yield from _compare_process(pair, etcd)
    else:
        yield pair.differ(DifferenceKind.SERVICE, "etcd", "is not running", _FIND_CAUSE)
    if "etcd" not in report["enabled_units"]:
        remedy = "run this on the member: `sudo systemctl enable etcd`"
        yield pair.differ(DifferenceKind.SERVICE, "etcd", "does not start at boot", remedy)
    timers = {guest.BACKUP_TIMER: spec.backup, guest.RENEWAL_TIMER: spec.renewal}
    installed = (path for path, section in timers.items() if section and path in report["files"])
    is_plain = pair.state.first_boot is FirstBoot.PLAIN
    for timer in guest.list_timers(installed):
        if timer not in report["active_timers"] or timer not in report["enabled_units"]:
            yield pair.differ(DifferenceKind.SERVICE, timer, "is stopped or disabled", APPLY)
        # A guarded member gets the missing file from its first boot.
        if (path := report["skipped_timers"].get(timer)) and is_plain:
            what = f"cannot run, because its service waits for {path}, which this member lacks"
            yield pair.differ(DifferenceKind.SERVICE, timer, what, APPLY)
    if guest.PENDING in report["files"]:
        what = "has not restarted since an interrupted script changed its files"
        yield pair.differ(DifferenceKind.RESTART, "etcd", what, APPLY)


def _compare_process(pair: MemberPair, etcd: ProcessReport) -> Iterator[Difference]:
    spec = pair.sources.cluster.spec
    with suppress(ValueError):  # the version is not known
        if not spec.allows_etcd(Version.parse(etcd["version"])):
            what = f"is version {etcd['version']}, but the spec asks for {spec.etcd_version}"
            remedy = f"{suggest_spec_version(spec)} --ssh"
            yield pair.differ(DifferenceKind.VERSION, "etcd", what, remedy)
    if etcd["arguments"]:
        what = f"runs with the arguments {' '.join(etcd['arguments'])}"
        yield pair.differ(DifferenceKind.ARGUMENTS, "etcd", what, _CORRECT_UNIT)


def warn_of_older_spec(spec: Spec, states: Iterable[MemberState]) -> Iterator[Problem]:
    """Warn if new machines would get an older minor version, which cannot join the members.

    If the spec chooses a version, a member with another one is a difference instead.
    """
    processes = filter(None, (state.report["etcd"] for state in states))
    with suppress(ValueError):  # a version is not known, or no member runs
        running = min(Version.parse(etcd["version"]) for etcd in processes)
        release = spec.etcd_release
        if release and release.minor < running.minor and spec.allows_etcd(running):
            message = f"new machines would get etcd {release}, but the members run {running}"
            hint = (
                "A replacement would fail. Correct `install` or `distribution` in the spec. If"
                " the machines' image or mirror has the newer version, set `etcd.version`"
            )
            yield create_warning(spec.cluster, message, hint, kind="older-spec")
