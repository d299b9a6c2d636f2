"""Compare the SSH keys of all members with the spec. What one remembers counts for the others."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    create_note,
    create_warning,
    merge_repeated,
)
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Member
from imagegen.documents.site_config import normalize_extra_user_data
from imagegen.documents.ssh_keys import (
    list_fingerprints,
    list_site_keys,
    list_spec_keys,
)
from imagegen.on_member.common.authorized_keys import DEFAULT_USER, parse_keys
from imagegen.on_member.common.contract import LoginReport
from imagegen.operations.drift.difference import Difference, DifferenceKind
from imagegen.operations.drift.reports import MemberReports
from imagegen.operations.logins.changes import (
    ROOT,
    USE_NEWEST_SPEC,
    KeyAction,
    KeyChange,
    MemberKeys,
)
from imagegen.operations.logins.history import KeyHistory, list_grants, read_history
from imagegen.session.session import Session
from imagegen.specification.model import Spec

FOREIGN_KEYS = "foreign-ssh-keys"
_OLD_SPEC = "no key changes while the spec has one that was removed before"
_REPAIR_MEMBER = "correct that on the member"


@frozen
class KeyComparison:
    """The differences in the SSH keys of the members that were asked."""

    members: Mapping[str, MemberKeys]
    changes: tuple[KeyChange, ...]
    #: The members whose keys are unknown, but may differ.
    unknown: tuple[Difference, ...]
    notes: tuple[Problem, ...]

    @cached_property
    def differences(self) -> tuple[Difference, ...]:
        """Return everything that differs."""
        known = (change.to_difference() for change in self.changes)
        return (*dict.fromkeys(known), *self.unknown)

    @property
    def is_spec_old(self) -> bool:
        """Tell whether the spec has a key that was removed before."""
        return any(change.is_return for change in self.changes)

    def list_planned(self, *actions: KeyAction) -> list[KeyChange]:
        """Return the changes of these kinds that `apply` makes."""
        return [item for item in self.changes if item.action in actions and not item.refusal]


def compare_ssh_keys(session: Session, reports: MemberReports) -> KeyComparison:
    """Compare each member that has reported its keys. Nothing is written."""
    spec, states = session.cluster.spec, {**reports.witnesses, **reports.states}
    reported: list[tuple[Member, LoginReport, KeyHistory]] = []
    unknown: list[Difference] = []
    for member in session.cluster.members:
        if member.name in states and (report := states[member.name].report["logins"]):
            site = normalize_extra_user_data(spec, member.plan)
            try:
                history = read_history(report, site, session.last_build.get_seed(member.name))
                reported.append((member, report, history))
            except ImagegenError as error:
                unknown.append(_report_unknown(member.name, error.problems[0]))
    histories = [history for *_, history in reported]
    members: dict[str, MemberKeys] = {}
    notes: list[Problem] = []
    for member, report, history in reported:
        if member.name not in reports.states:
            continue
        keys = _describe_member(spec, member, report, history, histories)
        problem = Problem(where=member.name, what=report["error"], hint=_REPAIR_MEMBER)
        if not report["error"]:
            members[member.name] = keys
            notes += (*_note_missing_accounts(keys), *_note_staying_keys(keys))
        elif _may_differ(keys):
            unknown.append(_report_unknown(member.name, problem))
        else:
            message = f"its SSH keys were not compared: {problem.what}"
            notes.append(create_warning(member.name, message, kind="ssh-keys-not-compared"))
    changes = [change for keys in members.values() for change in keys.list_changes()]
    return KeyComparison(
        members=members,
        changes=tuple(_stop_for_old_spec(changes, members.values())),
        unknown=tuple(item for item in unknown if item.member in reports.states),
        notes=merge_repeated(notes),
    )


def _describe_member(
    spec: Spec,
    member: Member,
    report: LoginReport,
    history: KeyHistory,
    all_histories: Sequence[KeyHistory],
) -> MemberKeys:
    """Add what the others remember, because a new root disk has only the list of its seed."""
    given = frozenset(grant for other in all_histories for grant in other.given)
    removed = frozenset(grant for other in all_histories for grant in other.removed)
    history = replace(history, given=history.given | (history.seeded & given), removed=removed)
    site = list_grants(list_fingerprints(list_site_keys(spec, member)), history.default_user)
    unlisted = history.seeded - history.site
    if spec.has_unread_files:  # they may list any key that is not known to be the spec's
        site, unlisted = site | history.site, frozenset()
    spec_keys = list_spec_keys(spec)
    wanted = {key.fingerprint for keys in spec_keys.values() for key in keys}
    return MemberKeys(
        name=member.name,
        files=report["files"],
        history=history,
        spec_keys=spec_keys,
        site=site,
        platform={key.fingerprint for key in parse_keys(report["platform_keys"])},
        unlisted=unlisted,
        gone={grant.fingerprint for grant in given} - wanted,
        logs_in_as_root=spec.ssh.user == ROOT,
    )


def _stop_for_old_spec(
    changes: Sequence[KeyChange], members: Collection[MemberKeys]
) -> Iterator[KeyChange]:
    """Refuse all changes if one brings a key back: that spec would also remove newer keys."""
    if not (returns := [change for change in changes if change.is_return]):
        yield from changes
        return
    yield from returns
    for change in {item.subject: item for item in returns}.values():
        for keys in members:
            yield from keys.find_returned(change)
    for change in changes:
        if not change.is_return:
            yield change.refuse(_OLD_SPEC, USE_NEWEST_SPEC)


def _may_differ(keys: MemberKeys) -> bool:
    """Tell whether the spec's keys were edited, judging only by the member's records and seeds."""
    installed = (keys.history.given | keys.unlisted) - keys.history.removed
    return installed - keys.site != keys.wanted - keys.site


def _report_unknown(name: str, cause: Problem) -> Difference:
    return Difference(
        member=name,
        kind=DifferenceKind.SSH_KEY,
        subject="SSH keys",
        what=f"cannot be compared: {cause.what}",
        remedy=cause.hint,
    )


def _note_missing_accounts(keys: MemberKeys) -> Iterator[Problem]:
    for name, wanted in keys.spec_keys.items():
        if wanted and keys.get_account(name) not in keys.files:
            account = "default user" if name == DEFAULT_USER else f"account {name}"
            message = f"has no {account} for the spec's SSH keys, and imagegen creates none"
            hint = "Create it by hand, and then run: imagegen apply SPEC --ssh"
            yield create_note(keys.name, message, hint, kind="no-account")


def _note_staying_keys(keys: MemberKeys) -> Iterator[Problem]:
    """Name the keys that are not in the spec, but no difference either."""
    for account in keys.files:
        if foreign := keys.list_foreign(account):
            listed = ", ".join(dict.fromkeys(key.describe() for key in foreign))
            message = f"{account} also accepts SSH keys that are not from the spec: {listed}"
            yield create_note(keys.name, message, kind=FOREIGN_KEYS)
        for key in keys.list_kept_for_site(account):
            message = (
                f"{account} keeps SSH key {key.describe()}, because `extra_user_data` lists it"
            )
            hint = "To remove it, delete it there too, and run: imagegen apply SPEC --ssh"
            yield create_note(keys.name, message, hint, kind="site-ssh-keys")
