"""Decide which SSH keys one member gains and loses, and which of these only a person may change."""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import replace
from enum import StrEnum
from functools import cached_property
from itertools import chain, product

from imagegen.base.values import frozen
from imagegen.documents.ssh_keys import KeysByAccount, list_fingerprints
from imagegen.on_member.common.authorized_keys import (
    DEFAULT_USER,
    REDIRECTION,
    AuthorizedKey,
    parse_keys,
)
from imagegen.on_member.common.contract import KeyFileReport
from imagegen.operations.drift.difference import APPLY, Difference, DifferenceKind
from imagegen.operations.logins.history import (
    Grant,
    KeyHistory,
    KeyRecord,
    group_grants,
    list_grants,
)
from imagegen.specification.key_lines import find_key_fault, has_all_limits

ROOT = "root"
_FORCED_COMMAND = re.compile(r"(?i)(?:^|,)command=")
#: This many characters at the end of a key are enough to find it in a file.
_KEY_END = 40
_ON_EACH = "run on each named member:"
USE_NEWEST_SPEC = "use the newest spec, or delete the removed key from this one"

#: The name of an account on a member, and a fingerprint.
type AccountKey = tuple[str, str]


class KeyAction(StrEnum):
    """What happens to a key. In a plan, the members follow each value."""

    ADD = "add to"
    REMOVE = "remove from"
    CHANGE = "change the options on"


@frozen
class KeyChange:
    """A key that is missing, should go, or has other options than in the spec."""

    member: str
    action: KeyAction
    account: str
    key: AuthorizedKey
    path: str
    #: The lines that the file gains.
    new_lines: tuple[str, ...] = ()
    #: Why `apply` does not make this change, and what does. The reason is empty if it does.
    refusal: str = ""
    remedy: str = APPLY
    #: Whether the spec asks for a key that was removed before.
    is_return: bool = False

    @property
    def subject(self) -> str:
        """Return the key and its account."""
        return f"SSH key {self.key.describe()} of {self.account}"

    def describe(self) -> str:
        """Return the subject for a plan, with the key's new options."""
        options = [key.options or "none" for key in parse_keys(self.new_lines)]
        if self.action is KeyAction.CHANGE and options:
            return f"{self.subject}, to {' or '.join(options)}"
        return self.subject

    def refuse(self, reason: str, remedy: str) -> KeyChange:
        """Return this change as one that `apply` does not make."""
        return replace(self, refusal=reason, remedy=remedy)

    def to_difference(self) -> Difference:
        """Return the change as `diff --ssh` reports it."""
        what = {
            KeyAction.ADD: "is missing",
            KeyAction.REMOVE: f"should go, but is in {self.path}",
            KeyAction.CHANGE: f"has other options in {self.path} than in the spec",
        }[self.action]
        return Difference(
            member=self.member,
            kind=DifferenceKind.SSH_KEY,
            subject=self.subject,
            what=f"{what}: {self.refusal}" if self.refusal else what,
            remedy=self.remedy,
        )


@frozen
class MemberKeys:
    """The keys that one member has, and those that it should have."""

    name: str
    files: Mapping[str, list[KeyFileReport]]
    #: With the keys that other members remember as removed.
    history: KeyHistory
    spec_keys: KeysByAccount
    #: What `extra_user_data` lists now.
    site: Set[Grant]
    #: The fingerprints of the keys that the platform has passed to cloud-init.
    platform: Set[str]
    #: The keys of its seeds that were never known to be the site's.
    unlisted: Set[Grant]
    #: The fingerprints that a member was given, and that the spec has for no account now.
    gone: Set[str]
    logs_in_as_root: bool

    @cached_property
    def wanted(self) -> frozenset[Grant]:
        """Return the spec's keys."""
        return list_grants(list_fingerprints(self.spec_keys), self.history.default_user)

    @property
    def _may_root_gain(self) -> bool:
        is_open = self.logs_in_as_root and not self.history.is_root_disabled
        return is_open or self.history.default_user == ROOT

    def get_account(self, name: str) -> str:
        """Return the member's name for an account of the spec; empty if that is unknown."""
        return self.history.default_user if name == DEFAULT_USER else name

    def _get_role(self, account: str) -> str:
        return DEFAULT_USER if account == self.history.default_user else account

    def _is_in(self, grants: Set[Grant], account: str, key: AuthorizedKey) -> bool:
        """Tell whether grants have an account's key. Root also has those of the default user."""
        roles = (ROOT, DEFAULT_USER) if account == ROOT else (self._get_role(account),)
        return any(Grant(role, key.fingerprint) in grants for role in roles)

    @cached_property
    def _lines(self) -> dict[str, list[tuple[KeyFileReport, AuthorizedKey]]]:
        """Return the keys that sshd finds for each account."""
        return {
            account: [(file, key) for file in files for key in parse_keys(file["lines"])]
            for account, files in self.files.items()
        }

    @cached_property
    def _agent_lines(self) -> dict[str, list[tuple[KeyFileReport, AuthorizedKey]]]:
        """Return the further keys that a cloud's agent manages. They do not count as present."""
        return {
            account: [(file, key) for file in files for key in parse_keys(file["agent_lines"])]
            for account, files in self.files.items()
        }

    @cached_property
    def _spec_options(self) -> dict[str, set[str]]:
        """Return the options with which the spec gives each key to any account."""
        options: dict[str, set[str]] = {}
        for key in chain.from_iterable(self.spec_keys.values()):
            options.setdefault(key.fingerprint, set()).add(key.options)
        return options

    @cached_property
    def _present_options(self) -> dict[AccountKey, set[str]]:
        """Return the options with which each account has each key."""
        options: dict[AccountKey, set[str]] = {}
        for account, lines in self._lines.items():
            for _, key in lines:
                options.setdefault((account, key.fingerprint), set()).add(key.options)
        return options

    @cached_property
    def _wanted_lines(self) -> dict[AccountKey, dict[str, AuthorizedKey]]:
        """Return the spec's lines for each account and key, by their options."""
        lines: dict[AccountKey, dict[str, AuthorizedKey]] = {}
        for name, keys in self.spec_keys.items():
            accounts = [self.get_account(name)]
            if name == DEFAULT_USER and self._may_root_gain:
                accounts.append(ROOT)
            for account, key in product(accounts, keys):
                lines.setdefault((account, key.fingerprint), {})[key.options] = key
        return lines

    def list_changes(self) -> Iterator[KeyChange]:
        """Yield all changes, the additions first."""
        for (account, fingerprint), wanted in self._wanted_lines.items():
            present = self._present_options.get((account, fingerprint), set())
            # A line with options that the spec lacks is changed instead.
            if account in self.files and present <= wanted.keys():
                missing = (key for key in wanted.values() if key.options not in present)
                yield from (self._add(account, key, is_new=not present) for key in missing)
        for account, lines in self._lines.items():
            yield from filter(None, (self._judge(account, file, key) for file, key in lines))
        for account, lines in self._agent_lines.items():
            for file, key in lines:
                if change := self._judge(account, file, key, is_from_agent=True):
                    yield change

    def _add(self, account: str, key: AuthorizedKey, *, is_new: bool) -> KeyChange:
        file = next((file for file in self.files[account] if not file["is_shared"]), None)
        change = KeyChange(
            member=self.name,
            action=KeyAction.ADD,
            account=account,
            key=key,
            path=file["path"] if file else "",
            new_lines=(key.line,),
        )
        if fault := find_key_fault(key):
            return change.refuse(f"it could not log in, because {fault.what}", fault.hint)
        if not file:
            return change.refuse("sshd reads no file of this account alone", "add the key by hand")
        append = shlex.join(("sudo", "-u", file["actor"], "tee", "-a", file["path"]))
        by_hand = f"{_ON_EACH} printf '\\n%s\\n' {shlex.quote(key.line)} | {append}"
        if is_new and self._is_in(self.history.removed, account, key):
            remedy = f"{USE_NEWEST_SPEC}. To give the key back on purpose, {by_hand}"
            reason = "it was removed before, so the spec may be old"
            return replace(change.refuse(reason, remedy), is_return=True)
        if account == ROOT and not self._may_root_gain:
            return change.refuse("imagegen gives root no key", by_hand)
        if file["obstacle"]:
            return change.refuse(f"{file['path']} {file['obstacle']}", by_hand)
        return change

    def _judge(
        self, account: str, file: KeyFileReport, key: AuthorizedKey, *, is_from_agent: bool = False
    ) -> KeyChange | None:
        """Return what must happen to a line that the member has."""
        change = KeyChange(
            member=self.name, action=KeyAction.REMOVE, account=account, key=key, path=file["path"]
        )
        is_wanted = self._is_in(self.wanted, account, key)
        if self._is_in(self.site, account, key):
            remedy = f"delete the key from `extra_user_data`, and then run: {APPLY}"
            return self._report_copy(change, "`extra_user_data` has given it", remedy)
        is_from_platform = is_from_agent or (key.fingerprint in self.platform and not key.options)
        if is_wanted and is_from_platform:
            remedy = f"delete the key at your platform. Then {_compose_removal(change)}"
            return self._report_copy(change, "the platform has given it", remedy)
        if (account, key.fingerprint) in self._wanted_lines:
            return self._compare_options(change, file)
        if is_wanted:
            return self._judge_copy_of_root(change, file)
        if self._is_in(self.history.given, account, key):
            return self._check_removal(change, file)
        if self._lacks_limits(change):
            return self._report_copy(change, "imagegen did not give it", _compose_removal(change))
        if REDIRECTION.search(key.options) or self._is_in(self.history.site, account, key):
            return None
        if key.fingerprint in self.gone:
            reason = "it has left the spec, but imagegen did not give it to this account"
            return change.refuse(reason, _compose_removal(change))
        if self._is_in(self.unlisted, account, key):
            reason = "an older seed had it, perhaps from `extra_user_data`"
            remedy = f"to keep it, add it to the spec. Otherwise {_compose_removal(change)}"
            return change.refuse(reason, remedy)
        return None

    def _lacks_limits(self, change: KeyChange) -> bool:
        """Tell whether a line allows more than the spec allows its key."""
        key = change.key
        owners = (change.account, self.history.default_user if change.account == ROOT else "")
        own = (self._wanted_lines.get((owner, key.fingerprint)) for owner in owners)
        wanted = next(filter(None, own), self._spec_options.get(key.fingerprint, ()))
        if not wanted or REDIRECTION.search(key.options):
            return False
        return not any(has_all_limits(key.options, options) for options in wanted)

    def _report_copy(self, change: KeyChange, origin: str, remedy: str) -> KeyChange | None:
        """Report a copy that is not imagegen's, if it is a way around the spec's options."""
        if not self._lacks_limits(change):
            return None
        return change.refuse(f"it has fewer limits than in the spec, and {origin}", remedy)

    def _compare_options(self, change: KeyChange, file: KeyFileReport) -> KeyChange | None:
        account, options = change.account, change.key.options
        wanted = self._wanted_lines[account, change.key.fingerprint]
        if options in wanted or REDIRECTION.search(options):
            return None
        present = self._present_options[account, change.key.fingerprint]
        new_lines = tuple(key.line for key in wanted.values() if key.options not in present)
        change = replace(change, action=KeyAction.CHANGE, new_lines=new_lines)
        by_hand = "change that line by hand"
        for fault in filter(None, map(find_key_fault, wanted.values())):
            return change.refuse(f"the spec's line could not log in: {fault.what}", fault.hint)
        if account == ROOT and (_FORCED_COMMAND.search(options) or not self._may_root_gain):
            return change.refuse("the change could open root to this key", by_hand)
        if file["obstacle"]:
            return change.refuse(f"that file {file['obstacle']}", by_hand)
        return change

    def _judge_copy_of_root(self, change: KeyChange, file: KeyFileReport) -> KeyChange | None:
        """Remove root's copy of the default user's key, if it is a way around the options."""
        if not self._lacks_limits(change):
            return None
        options, original = change.key.options, (self.history.default_user, change.key.fingerprint)
        # cloud-init's copy has no options, or those of the original, or a command that refuses.
        if _FORCED_COMMAND.search(options) and options not in self._present_options.get(
            original, ()
        ):
            if self.history.is_root_disabled:
                return None
            return self._report_copy(change, "imagegen did not give it", _compose_removal(change))
        return self._check_removal(change, file)

    def _check_removal(self, change: KeyChange, file: KeyFileReport) -> KeyChange | None:
        """Return the removal of a key that imagegen has given, or why it is refused."""
        if change.account not in (ROOT, *map(self.get_account, self.spec_keys)):
            remedy = f"delete the account, or {_compose_removal(change)}"
            return change.refuse("the account has left the spec", remedy)
        if file["obstacle"] and REDIRECTION.search(change.key.options):
            return None  # this line gives no login
        if file["obstacle"]:
            return change.refuse(f"that file {file['obstacle']}", _compose_removal(change))
        if not self.wanted:
            remedy = f"put the keys that should stay into the spec, and then run: {APPLY}"
            return change.refuse("a spec without any key removes none", remedy)
        return change

    def find_returned(self, returning: KeyChange) -> Iterator[KeyChange]:
        """Yield the lines with a key that another member has lost. A new seed brings them."""
        for file, key in self._lines.get(returning.account, ()):
            if key.fingerprint == returning.key.fingerprint:
                yield replace(
                    returning.refuse("it was removed from other members", USE_NEWEST_SPEC),
                    member=self.name,
                    action=KeyAction.REMOVE,
                    path=file["path"],
                )

    def list_kept_for_site(self, account: str) -> list[AuthorizedKey]:
        """Return the keys that have left the spec, but that `extra_user_data` still lists."""
        kept, role = (self.history.given & self.site) - self.wanted, self._get_role(account)
        return [key for _, key in self._lines[account] if Grant(role, key.fingerprint) in kept]

    def list_foreign(self, account: str) -> list[AuthorizedKey]:
        """Return the keys of an account that the spec does not name, and that may stay."""
        listed = self.wanted | self.site
        return [
            key
            for file, key in (*self._lines[account], *self._agent_lines[account])
            if not self._is_in(listed, account, key)
            if not (REDIRECTION.search(key.options) or self._judge(account, file, key))
        ]

    def compose_record(self, changes: Iterable[KeyChange]) -> KeyRecord:
        """Return what the member must remember, once its files have these changes."""
        history = self.history
        new = {grant for grant in self.wanted if self.get_account(grant.role) in self.files}
        given, site = history.given | new, history.site | self.site
        former = (history.given | self.unlisted) - self.site
        return KeyRecord(
            default_user=history.default_user,
            given=group_grants(given),
            removed=group_grants((history.removed | former) - self.wanted),
            site=group_grants(site),
            seeded=group_grants(history.seeded - given - site),
            lines=self._compose_lines((given | history.removed) - self.site, changes),
        )

    def _compose_lines(
        self, grants: Set[Grant], changes: Iterable[KeyChange]
    ) -> dict[str, dict[str, tuple[str, ...]]]:
        """Return what an old root disk must have of these keys, by role and fingerprint."""
        present: dict[AccountKey, list[str]] = {}
        for account, keys in self._lines.items():
            for _, key in keys:
                present.setdefault((account, key.fingerprint), []).append(key.line)
        for change in changes:
            before = present.get(subject := (change.account, change.key.fingerprint), ())
            kept = (line for line in before if line != change.key.line)
            present[subject] = [*kept, *change.new_lines]
        lines: dict[str, dict[str, tuple[str, ...]]] = {}
        for role, fingerprint in sorted(grants):
            owner = self.get_account(role)
            for account in (owner, ROOT) if role == DEFAULT_USER else (owner,):
                own = tuple(dict.fromkeys(present.get((account, fingerprint), ())))
                if self._is_recorded(account, owner, fingerprint, own):
                    lines.setdefault(self._get_role(account), {})[fingerprint] = own
        return lines

    def _is_recorded(
        self, account: str, owner: str, fingerprint: str, lines: tuple[str, ...]
    ) -> bool:
        """Tell whether an account's lines are imagegen's, or their absence is a removal."""
        if account not in self.files:
            return False
        if (account, fingerprint) in self._wanted_lines:
            return bool(lines)
        if account == owner:
            return True
        # Root keeps its copy of a key without options, but does not gain one.
        return not lines and "" not in self._wanted_lines.get((owner, fingerprint), ())


def _compose_removal(change: KeyChange) -> str:
    expression = f"\\#{change.key.data[-_KEY_END:]}#d"
    command = ("sudo", "sed", "-i", "--follow-symlinks", expression, change.path)
    return f"check that your own login does not need this key, and {_ON_EACH} {shlex.join(command)}"
