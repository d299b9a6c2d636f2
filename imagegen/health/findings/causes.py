"""Findings that name the cause on a member's machine, which only SSH shows."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from imagegen.base.problems import ImagegenError
from imagegen.cluster.cluster import Member
from imagegen.cluster.identity import compute_instance_id, read_generation
from imagegen.documents import guest
from imagegen.etcd.destructive_advice import RESCUE, REUSE_MACHINE, Advice, Evidence, give_advice
from imagegen.health.diagnosis import Diagnosis, has_ended_with
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.findings.next_start import find_edited_directories
from imagegen.health.findings.restore import NO_QUORUM
from imagegen.health.findings.source_repair import suggest_source_repair
from imagegen.health.findings.unit_state import START_ETCD, explain_unit
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts
from imagegen.health.old_store import suggest_leaving_old_cluster
from imagegen.health.probe import MemberProbe
from imagegen.pki.pem import get_sans
from imagegen.store.former_members import read_generations
from imagegen.store.runs import read_runs

#: The findings whose hints only guess, once a member's cause is known.
_SYMPTOMS = (
    *(Kind.LINK, Kind.UNREACHABLE, Kind.FIRST_BOOT, Kind.REFUSED_START, Kind.NOT_STARTED),
    *(Kind.WRONG_MACHINE, Kind.WRONG_TOKEN, Kind.REFUSED),
)
_MOUNT = f"On the member, check the disk and /etc/fstab. Then run `sudo mount -a; {START_ETCD}`."
_AWAIT_OTHERS = "Stop etcd on this member, keep its disk, and start the other members."
_IGNORES_SEED = f"ignores its new seed, because {guest.CLOUD_INIT_OFF} exists, as after `scrub`"
#: What etcd and the start check log for the data of a member that was removed.
_REMOVED = re.compile("permanently removed|before this member was replaced")
_INCONSISTENT = re.compile("found data inconsistency with peers")
#: How etcd ends if it is older than its cluster: with data, and as a new member. The second error
#: has other causes too, which an earlier line tells apart.
_INCOMPATIBLE = re.compile("invalid downgrade|incompatible with current running cluster")
_TOO_OLD = re.compile("lower than determined cluster version|not compatible; too high")


def explain_by_machines(
    context: FindingContext, machines: MachineFacts, findings: Sequence[Finding]
) -> Iterator[Finding]:
    """Yield the findings with each member's cause, or else with the end of its etcd's log."""
    causes = {}
    for probe in context.state.probes:
        if probe.member and (diagnosis := machines.diagnoses.get(probe.name)):
            case = _Case(context, machines, probe, probe.member, diagnosis)
            if cause := case.find_cause():
                causes[probe.name] = cause
    yield from causes.values()
    running = {probe.name for probe in context.state.probes if context.state.has_not_joined(probe)}
    queued = {name for name, item in machines.diagnoses.items() if item.list_awaited_units()}
    for finding in findings:
        diagnosis = machines.diagnoses.get(finding.where)
        if finding.where in causes and finding.kind in _SYMPTOMS:
            yield replace(finding, hint=f"Fix `{causes[finding.where].kind}` first.")
        elif finding.kind in NO_QUORUM and len({*causes, *queued}) >= context.state.quorum_size:
            yield replace(finding, hint="Fix the other errors first.")
        elif finding.kind == Kind.UNREACHABLE and machines.missing_mounts.get(finding.where):
            points = ", ".join(machines.missing_mounts[finding.where])
            yield replace(finding, what=f"etcd needs a mount at {points}", hint=_MOUNT)
        elif diagnosis:
            hint = explain_unit(finding, diagnosis, is_running=finding.where in running)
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
            or self._find_old_cluster()
            or self._find_replaced_data()
            or self._find_old_disk()
            or self._find_failed_comparison()
            or self._find_old_etcd()
            or self._find_ignored_seed()
            or self._find_edited_directory()
            or self._find_missing_disk()
            or self._find_missing_modules()
            or self._find_wrong_source()
        )

    def _find_wrong_source(self) -> Finding | None:
        state, chain = self.context.state, self.probe.peer.certificates
        # NAT or DNS can make any source valid, so there must also be a fault.
        is_connected = self.probe.member_id in state.serving and not state.broken_links
        if is_connected or not chain:
            return None
        # The spec may list an address that the member's certificate does not have yet.
        accepted = {self.member.peer_address, *get_sans(chain[0])}
        sources = self.diagnosis.sources
        wrong = {peer: source for peer, source in sources.items() if source not in accepted}
        if not wrong:
            return None
        message = (
            f"connects to its peers from {', '.join(sorted(set(map(str, wrong.values()))))} instead"
            f" of {self.member.peer_address}, and etcd rejects a source that is not in the"
            " certificate"
        )
        spec, files = self.context.expected.cluster.spec, self.diagnosis.dhcp_files
        hint = suggest_source_repair(spec, self.member, wrong, files)
        return error(Kind.SOURCE_ADDRESS, self.member.name, message, hint)

    def _find_missing_modules(self) -> Finding | None:
        name, modules = self.member.name, " and ".join(self.diagnosis.missing_modules)
        has_started = name in self.machines.first_boots or self.diagnosis.data_owner
        if not modules or has_started or self.probe.peer.certificates:
            return None
        if modules == "write_files":
            message = "lacks its seed's files: the image's cloud-init does not run write_files"
            hint = "Restore the lists of modules in the image's /etc/cloud/cloud.cfg"
            return error(
                Kind.NEVER_STARTED, name, message, f"{hint}, and create the machine again."
            )
        message = (
            "has its seed's files, but first boot was never started: the image's cloud-init does"
            f" not run {modules}"
        )
        hint = (
            "On the member, run `sudo cloud-init single --name runcmd && sudo cloud-init single"
            " --name scripts_user --frequency always`. Then restore the lists of modules in"
            " /etc/cloud/cloud.cfg, also in the image."
        )
        return error(Kind.NEVER_STARTED, name, message, hint)

    def _find_ignored_seed(self) -> Finding | None:
        # A restore changes the instance-id, but the members do not need their new seeds.
        generations = {read_generation(seed) for seed in self.diagnosis.last_seeds}
        is_raised = generations and self.member.plan.generation not in generations
        if not self.diagnosis.is_disabled or not (is_raised or self._lacks_joining_seed()):
            return None
        hint = f"Attach that seed. On the member, run `sudo rm {guest.CLOUD_INIT_OFF}`, and reboot."
        create = warning if self.probe.status else error
        return create(Kind.IGNORED_SEED, self.member.name, _IGNORES_SEED, hint)

    def _lacks_joining_seed(self) -> bool:
        """Tell whether this member is to join, on a machine that has taken only other seeds."""
        expected, member, seeds = self.context.expected, self.member, self.diagnosis.last_seeds
        joined = expected.record.joined_members.get(member.name)
        if not joined or joined.promoted or self.probe.status or not seeds:
            return False
        names = (expected.record.store_id, expected.cluster.name, member.name)
        return (
            compute_instance_id(*names, member.plan.generation, joined.replaced_count) not in seeds
        )

    def _find_old_cluster(self) -> Finding | None:
        """Report a machine that has not taken its seed after a restore, or after starting over."""
        expected, name = self.context.expected, self.member.name
        token = self.machines.settings.get(name, {}).get("ETCD_INITIAL_CLUSTER_TOKEN")
        has_run = self.diagnosis.data_owner or self.diagnosis.is_disabled
        if token == expected.record.token or not has_run or self._awaits_restore_script():
            return None
        generations = read_generations(expected.history)
        number = next((number for number, old in generations if old.token == token), None)
        if number is None:
            return None
        if self.context.state.find_listed_member(self.probe):
            # It has run in the new cluster, so its seed refuses to start without that data.
            message = "has the old cluster's settings again, as after a rollback to a VM snapshot"
            hint = self.context.advise(Advice.REPLACE_OLD_DISK, self.probe, Evidence.OTHER_CLUSTER)
            return error(Kind.ABANDONED_CLUSTER, name, message, hint or _AWAIT_OTHERS)
        hint = suggest_leaving_old_cluster(expected.record, number, name)
        if self.diagnosis.is_disabled:
            return error(Kind.IGNORED_SEED, name, _IGNORES_SEED, hint)
        message = "has not taken its new seed, and still has the settings of the old cluster"
        return error(Kind.ABANDONED_CLUSTER, name, message, hint)

    def _awaits_restore_script(self) -> bool:
        expected = self.context.expected
        with suppress(ImagegenError):  # findings.runs reports a damaged file
            restore = read_runs(expected.store_path, expected.record).restore
            return restore is not None and self.member.name in restore.remaining
        return False

    def _find_edited_directory(self) -> Finding | None:
        first_boot = self.machines.first_boots.get(self.member.name)
        if first_boot and first_boot.state != "healthy":  # a new seed has its own message
            return None
        for message, hint in find_edited_directories(
            self.context.expected, self.machines, self.probe
        ):
            return error(Kind.UNSAFE_SETTING, self.member.name, message, hint)
        return None

    def _find_missing_disk(self) -> Finding | None:
        if not (point := self.diagnosis.find_missing_mount()):
            return None
        hint = (
            "Check that the disk is attached. If it is, `imagegen diff SPEC --ssh` shows whether"
            " etcd's unit has lost the mount, and prints the repair."
        )
        message = f"etcd cannot start, because its data disk is not mounted at {point}"
        return error(Kind.UNREACHABLE, self.member.name, message, hint)

    def _find_replaced_data(self) -> Finding | None:
        name = self.member.name
        joined = self.context.expected.record.joined_members.get(name)
        if not joined or joined.promoted or not self.diagnosis.has_idle_data:
            return None
        was_removed = any(_REMOVED.search(line) for line in self.diagnosis.log)
        has_never_started = any(
            entry.member_id == joined.member_id and not entry.client_urls
            for entry in self.context.state.members
        )
        if not (self._lacks_joining_seed() or (was_removed and has_never_started)):
            return None
        message = "is a new member, but its machine still has the data of the old one"
        hint = f"Power it off, and boot a new machine with the new seed. Or {REUSE_MACHINE}."
        return error(Kind.OLD_DISK, name, message, hint)

    def _find_foreign_data(self) -> Finding | None:
        name, owner, state = self.member.name, self.diagnosis.data_owner, self.context.state
        owner_id = self.context.expected.member_ids.get(owner)
        if owner in ("", name) or owner_id is None or name not in self.context.expected.member_ids:
            return None
        hint = give_advice(
            Advice.MOVE_COPY,
            {Evidence.OWNER_SERVES} if owner_id in state.serving else (),
            otherwise=f"Keep this disk, and boot its machine with the seed of {owner}.",
            name=name,
        )
        return error(Kind.FOREIGN_DATA, name, f"its machine has the data of {owner}", hint)

    def _find_old_disk(self) -> Finding | None:
        if not self.diagnosis.has_old_disk:
            return None
        message = (
            "etcd crashes because its disk lacks writes that it had acknowledged, as after a"
            " rollback to a VM snapshot"
        )
        hint = self.context.advise(Advice.REPLACE_OLD_DISK, self.probe, Evidence.OLD_DISK)
        return error(Kind.OLD_DISK, self.member.name, message, hint or _AWAIT_OTHERS)

    def _find_old_etcd(self) -> Finding | None:
        log = self.diagnosis.log
        if not (has_ended_with(log, _INCOMPATIBLE) and any(map(_TOO_OLD.search, log))):
            return None
        message = "its etcd exits, because it is an older minor version than the cluster's"
        if versions := self.context.versions.values():
            message += f": the other members run {min(versions)}"
        hint = (
            "Keep its data, and give this machine the cluster's version of etcd. For an image, see"
            " `imagegen docs packer another-version-of-etcd`."
        )
        return error(Kind.VERSIONS, self.member.name, message, hint)

    def _find_failed_comparison(self) -> Finding | None:
        if not has_ended_with(self.diagnosis.log, _INCONSISTENT):
            return None
        name = self.member.name
        message = (
            "etcd refuses to start, because a running member has other data. This member may be the"
            " one with the good data"
        )
        state, diagnoses = self.context.state, self.machines.diagnoses
        refusing = {
            other for other in diagnoses if has_ended_with(diagnoses[other].log, _INCONSISTENT)
        }
        others = [probe.name for probe in state.probes if probe.name not in refusing]
        if others and len(refusing) >= state.quorum_size:
            hint = (
                "A majority refuses to start, and can form a quorum if its data agrees. Run `sudo"
                f" systemctl stop etcd` on {', '.join(others)}, and keep the data there. Then run"
                " `imagegen status SPEC --compare-data --wait 2m`."
            )
        else:
            hint = (
                "This member may copy the leader's data once it starts, so stop all clients, run"
                " `sudo systemctl stop etcd` on it, and save its data:"
                f" `{RESCUE.format(name=name)} --ssh`. Remove the gate InitialCorruptCheck or"
                " ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK from `etcd.settings`, and start the"
                f" member with `imagegen apply SPEC --ssh --member {name}`. Then compare the"
                " members: `imagegen status SPEC --compare-data`."
            )
        return error(Kind.DATA_DIFFERS, name, message, hint)
