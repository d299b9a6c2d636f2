"""Findings that name the cause on a member's machine, which only SSH shows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from shlex import quote

from imagegen.cluster.cluster import Member
from imagegen.cluster.identity import compute_instance_id, read_generation
from imagegen.documents import guest
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.live.diagnosis import Diagnosis
from imagegen.live.findings.context import Finding, FindingContext, error, warning
from imagegen.live.machine_check import MachineFacts
from imagegen.live.probe import MemberProbe

#: The findings whose hints only guess, once a member's cause is known.
_SYMPTOMS = ("link", "unreachable", "first-boot", "refused-start", "not-started", "wrong-machine")
_START = "If it was stopped by mistake, run `sudo systemctl start etcd`."
_MOUNT = "On the member, check the disk and /etc/fstab. Then run `mount -a; systemctl start etcd`."


def explain_by_machines(
    context: FindingContext, machines: MachineFacts, findings: Sequence[Finding]
) -> Iterator[Finding]:
    """Yield the findings with each member's cause, or else with the end of its etcd's log."""
    causes = {}
    for probe in context.view.probes:
        if probe.member and (diagnosis := machines.diagnoses.get(probe.name)):
            case = _Case(context, machines, probe, probe.member, diagnosis)
            if cause := case.find_cause():
                causes[probe.name] = cause
    yield from causes.values()
    for finding in findings:
        diagnosis = machines.diagnoses.get(finding.where)
        if finding.where in causes and finding.kind in _SYMPTOMS:
            yield replace(finding, hint=f"Fix `{causes[finding.where].kind}` first.")
        elif finding.kind == "unreachable" and machines.missing_mounts.get(finding.where):
            points = ", ".join(machines.missing_mounts[finding.where])
            yield replace(finding, what=f"etcd needs a mount at {points}", hint=_MOUNT)
        elif finding.kind == "unreachable" and diagnosis and diagnosis.log:
            log = "".join(f"\n  {line}" for line in diagnosis.summarize_log())
            hint = f"etcd is not running. Its log ends with:{log}\n{_START} {finding.hint}"
            yield replace(finding, hint=hint)
        else:
            yield finding


@dataclass(frozen=True)
class _Case:
    """All that is known about one member."""

    context: FindingContext
    machines: MachineFacts
    probe: MemberProbe
    member: Member
    diagnosis: Diagnosis

    def find_cause(self) -> Finding | None:
        """Return the cause that must be fixed first."""
        if self.probe.status:
            return self._find_wrong_source() or self._find_ignored_seed()
        return (
            self._find_foreign_data()
            or self._find_replaced_data()
            or self._find_old_disk()
            or self._find_ignored_seed()
            or self._find_missing_modules()
            or self._find_wrong_source()
        )

    def _find_wrong_source(self) -> Finding | None:
        member, view = self.member, self.context.view
        wrong = {*self.diagnosis.sources.values()} - {*member.peer_addresses}
        # NAT or an imported certificate can make any source valid, so there must also be a fault.
        is_connected = self.probe.member_id in view.serving and not view.broken_links
        if not wrong or is_connected or not self.probe.peer.certificates:
            return None
        message = (
            f"connects to its peers from {', '.join(sorted(map(str, wrong)))} instead of"
            f" {member.peer_address}, and etcd rejects a source that is not in the certificate"
        )
        hint = "Remove that address from the machine, or correct its routes."
        if files := ", ".join(self.diagnosis.dhcp_files):
            hint = (
                f"That address may be a lease: remove the DHCP setting for this NIC from {files},"
                " and reboot the member. To correct the image, see `imagegen docs packer`."
            )
        return error("source-address", member.name, message, hint)

    def _find_missing_modules(self) -> Finding | None:
        name, modules = self.member.name, " and ".join(self.diagnosis.missing_modules)
        has_started = name in self.machines.first_boots or self.diagnosis.data_owner
        if not modules or has_started or self.probe.peer.certificates:
            return None
        if modules == "write_files":
            message = "lacks its seed's files: the image's cloud-init does not run write_files"
            hint = "Restore the lists of modules in the image's /etc/cloud/cloud.cfg"
            return error("never-started", name, message, f"{hint}, and create the machine again.")
        message = (
            "has its seed's files, but first boot was never started: the image's cloud-init does"
            f" not run {modules}"
        )
        hint = (
            "On the member, run `sudo cloud-init single --name runcmd && sudo cloud-init single"
            " --name scripts_user --frequency always`. Then restore the lists of modules in"
            " /etc/cloud/cloud.cfg, also in the image."
        )
        return error("never-started", name, message, hint)

    def _find_ignored_seed(self) -> Finding | None:
        # A restore changes the instance-id, but the members do not need their new seeds.
        generations = {read_generation(seed) for seed in self.diagnosis.last_seeds}
        is_raised = generations and self.member.plan.generation not in generations
        if not self.diagnosis.is_disabled or not (is_raised or self._lacks_joining_seed()):
            return None
        message = "ignores its new seed, because cloud-init is disabled, as by `after_boot: scrub`"
        hint = f"Attach that seed. On the member, run `sudo rm {guest.CLOUD_INIT_OFF}`, and reboot."
        create = warning if self.probe.status else error
        return create("ignored-seed", self.member.name, message, hint)

    def _lacks_joining_seed(self) -> bool:
        """Tell whether this member is to join, on a machine that has taken only other seeds."""
        known, member, seeds = self.context.known, self.member, self.diagnosis.last_seeds
        joined = known.record.joined_members.get(member.name)
        if not joined or joined.promoted or self.probe.status or not seeds:
            return False
        names = (known.record.store_id, known.cluster.name, member.name)
        return (
            compute_instance_id(*names, member.plan.generation, joined.replaced_count) not in seeds
        )

    def _format_release(self, ending: str) -> str:
        """Return the commands after which this machine takes another seed. They keep its data."""
        settings = self.machines.settings.get(self.member.name, {})
        data = f"{settings.get('ETCD_DATA_DIR', self.context.known.cluster.data_directory)}/member"
        paths = map(quote, filter(None, (data, settings.get("ETCD_WAL_DIR"))))
        commands = [f"sudo mv -T {path} {path}.{ending}" for path in paths]
        if self.diagnosis.is_disabled:
            commands.append(f"sudo rm {guest.CLOUD_INIT_OFF}")
        return " && ".join(commands)

    def _find_replaced_data(self) -> Finding | None:
        if not (self.diagnosis.has_idle_data and self._lacks_joining_seed()):
            return None
        message = "is a new member, but its machine still has an earlier seed and its data"
        hint = (
            "Power it off, and boot a new machine with the new seed. Or run"
            f" `{self._format_release('replaced')}` on this one, and reboot it with that seed."
        )
        return error("old-disk", self.member.name, message, hint)

    def _find_foreign_data(self) -> Finding | None:
        name, owner, view = self.member.name, self.diagnosis.data_owner, self.context.view
        owner_id = self.context.known.member_ids.get(owner)
        if owner in ("", name) or owner_id is None or name not in self.context.known.member_ids:
            return None
        hint = give_advice(
            Advice.MOVE_COPY,
            {Evidence.OWNER_SERVES} if owner_id in view.serving else (),
            otherwise=f"Keep this disk, and boot its machine with the seed of {owner}.",
            name=name,
            move=self._format_release("copy"),
        )
        return error("foreign-data", name, f"its machine has the data of {owner}", hint)

    def _find_old_disk(self) -> Finding | None:
        if not self.diagnosis.has_old_disk:
            return None
        message = (
            "etcd crashes because its disk lacks writes that it had acknowledged, as after a"
            " rollback to a VM snapshot"
        )
        hint = self.context.advise(Advice.REPLACE_OLD_DISK, self.probe, Evidence.OLD_DISK)
        hint = hint or "Stop etcd on this member, keep its disk, and start the other members."
        return error("old-disk", self.member.name, message, hint)
