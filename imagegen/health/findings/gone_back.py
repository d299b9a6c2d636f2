"""Findings about a member that has lost a change, as on a new root disk with an old seed.

The evidence is ``received.json``, which has every value that a member may have. A change that has
not arrived yet leaves the earlier value there, so it is not taken for a loss.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from imagegen.base.problems import Problem
from imagegen.cluster.cluster import Member
from imagegen.documents.contents import compose_etcd_settings
from imagegen.etcd.quota import QUOTA, is_lower, read_quota
from imagegen.health.findings.context import Finding, FindingContext, error
from imagegen.health.findings.performance import format_size
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts
from imagegen.health.probe import MemberProbe
from imagegen.health.revocation_check import OUTDATED
from imagegen.on_member.common.hazards import DIRECTORIES
from imagegen.pki.model import Role
from imagegen.pki.pem import convert_crl_to_der
from imagegen.store.received import Item, Received, compute_digest

#: The beginnings of the settings that `apply` does not change.
_FIXED = ("ETCD_NAME", "ETCD_INITIAL_", *DIRECTORIES)
_FIX_FIRST = "Fix `gone-back` first."
_AFTER_REPAIR = (
    f"{_FIX_FIRST} Then run `imagegen reclaim SPEC`, which disarms the alarm. If the repair refuses"
    " to restart etcd during the alarm, stop the clients, and also run `reclaim` before the repair."
)


def explain_by_lost_changes(
    context: FindingContext,
    machines: MachineFacts,
    crl_problems: Sequence[Problem],
    findings: Iterable[Finding],
) -> Iterator[Finding]:
    """Yield the members that have gone back, then the findings with hints that lead to them."""
    full_members = set()
    for case in _list_cases(context, machines):
        name, losses = case.member.name, list(case.describe_losses(crl_problems))
        if not losses and (stamp := machines.stamps.get(name)) and stamp.is_behind:
            losses = ["could not take back all SSH keys, certificates and settings that it had"]
        if losses:
            hint = (
                "Its root disk may be from an old seed or a backup. Before you change another"
                f" member, run `imagegen apply SPEC --ssh --member {name}`."
            )
            yield error(Kind.GONE_BACK, name, ". It also ".join(losses), hint)
        if case.is_full_with_old_quota:
            full_members.add(name)
    for finding in findings:
        if finding.kind == Kind.DATABASE and finding.where in full_members:
            yield replace(finding, hint=_FIX_FIRST)
        elif finding.kind == Kind.ALARM_NOSPACE and full_members:
            yield replace(finding, hint=_AFTER_REPAIR)
        else:
            yield finding


def _list_cases(context: FindingContext, machines: MachineFacts) -> Iterator[_Case]:
    """Yield the running members that have confirmed a change, unless the store is old."""
    expected = context.expected
    for probe in context.state.own_probes:
        received = expected.received.find(probe.member_id)
        stamp = machines.stamps.get(probe.name)
        is_store_old = stamp and expected.stamps.lacks(probe.name, stamp.id)
        if probe.member and received and received.is_confirmed and not is_store_old:
            yield _Case(context, machines, probe, probe.member, received)


@dataclass(frozen=True)
class _Case:
    """What one member has, and what it had received."""

    context: FindingContext
    machines: MachineFacts
    probe: MemberProbe
    member: Member
    received: Received

    def describe_losses(self, crl_problems: Sequence[Problem]) -> Iterator[str]:
        """Yield each kind of change that the member has lost."""
        own_kinds = {item.kind for item in crl_problems if item.where == self.member.name}
        if any(OUTDATED[port] in own_kinds for port in self._list_ports_with_newest_crl()):
            yield "accepts revoked certificates again, although it had received the newest CRL"
        if settings := self._list_lost_settings():
            yield f"has lost settings that it had received: {', '.join(settings)}"
        if self.is_full_with_old_quota:
            quota = format_size(self.probe.metrics.quota)
            yield f"has a lower quota than it had received, and all writes stop at these {quota}"

    @cached_property
    def _wanted(self) -> Mapping[str, str]:
        expected = self.context.expected
        return compose_etcd_settings(expected.cluster, self.member, expected.stored.pki)

    def _list_ports_with_newest_crl(self) -> Iterator[Role]:
        cluster, pki = self.context.expected.cluster, self.context.expected.stored.pki
        for port, setting, path, pem in (
            (Role.SERVER, "ETCD_CLIENT_CRL_FILE", cluster.crl_path, pki.crl_pem),
            (Role.PEER, "ETCD_PEER_CRL_FILE", cluster.peer_crl_path, pki.peer_crl_pem),
        ):
            file = self.received.files.get(path, Item())
            # The spec may have given the member a CRL of the site since.
            is_used = self.received.settings.get(setting, Item()).possible_values == {path}
            if not (pem and file.confirmed and is_used):
                continue
            if file.possible_values == {compute_digest(convert_crl_to_der(pem))}:
                yield port

    def _list_lost_settings(self) -> list[str]:
        saved = self.machines.settings.get(self.member.name)
        if not saved or not self._has_old_seed():
            return []
        return sorted(
            name
            for name, item in self._recorded_settings.items()
            if item.confirmed and saved.get(name, "") != item.value
        )

    @property
    def _recorded_settings(self) -> dict[str, Item]:
        settings = self.received.settings
        return {name: item for name, item in settings.items() if not name.startswith(_FIXED)}

    def _has_old_seed(self) -> bool:
        """Tell whether the stamp is an earlier seed's, although no change is waiting.

        Otherwise another value may be an edit by hand, which only `diff` reports.
        """
        name = self.member.name
        stamp, newest = self.machines.stamps[name], self.context.expected.stamps.list_ids(name)[-1:]
        items = (*self.received.settings.values(), *self.received.files.values())
        wanted = {key: value for key, value in self._wanted.items() if not key.startswith(_FIXED)}
        recorded = {key: item.value for key, item in self._recorded_settings.items()}
        is_waiting = wanted != recorded or any(item.others for item in items)
        return not (stamp.command or stamp.id in newest or is_waiting)

    @cached_property
    def is_full_with_old_quota(self) -> bool:
        """Tell whether writes stop at a lower quota than any that the member may have.

        A lower quota alone proves nothing: a newer copy of the store may have set it.
        """
        state, status, quota = self.context.state, self.probe.status, self.probe.metrics.quota
        has_alarm = "NOSPACE" in state.alarms.get(self.probe.member_id, ())
        if not (status and self.received.knows_settings and (has_alarm or quota <= status.db_size)):
            return False
        values = self.received.settings.get(QUOTA, Item()).possible_values
        try:
            recorded = [read_quota({QUOTA: value or "0"}) for value in values]
        except ValueError:  # `store catch-up` takes over any text
            return False
        is_lowest = all(is_lower(quota, limit) for limit in (read_quota(self._wanted), *recorded))
        return is_lowest and any(is_lower(quota, other.metrics.quota) for other in state.own_probes)
