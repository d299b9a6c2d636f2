"""Findings about settings that would do harm at the next start of etcd, which only SSH shows."""

from collections.abc import Iterator

from imagegen.etcd.quota import QUOTA
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.context import Finding, warning
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts
from imagegen.health.probe import MemberProbe
from imagegen.on_member.common.hazards import DIRECTORIES, find_hazards, suggest_undoing
from imagegen.session.expected import ExpectedCluster
from imagegen.store.received import Item

#: For the cases in which it is unknown which directory has the newest data.
CHANGED_DIRECTORY = "see `imagegen docs stopped-changes a-changed-data-directory`"
_DATA = "ETCD_DATA_DIR"


def find_unsafe_settings(
    expected: ExpectedCluster, state: ClusterState, machines: MachineFacts
) -> Iterator[Finding]:
    """Warn about each member whose /etc/default/etcd makes a restart unsafe."""
    for probe in state.probes:
        if not (saved := machines.settings.get(probe.name)):
            continue
        present, size = dict(saved), 0
        if probe.status and probe.metrics.quota:
            present[QUOTA], size = str(probe.metrics.quota), probe.status.db_size
        hazards = list(find_hazards(saved, present, size))
        if probe.status:  # for a stopped member, findings.causes reports this
            hazards += find_edited_directories(expected, machines, probe)
        for finding, hint in hazards:
            yield warning(Kind.UNSAFE_SETTING, probe.name, finding, hint)


def find_edited_directories(
    expected: ExpectedCluster, machines: MachineFacts, probe: MemberProbe
) -> Iterator[tuple[str, str]]:
    """Yield a finding and a hint for each directory that somebody has changed on a member.

    The evidence is the member's last start, and its seeds. The spec may have changed since.
    """
    saved, diagnosis = machines.settings.get(probe.name), machines.diagnoses.get(probe.name)
    if not saved or _DATA not in saved:
        return
    received = expected.received.find(expected.member_ids.get(probe.name, 0))
    from_seeds = received.settings if received else {}
    is_seed_known = bool(from_seeds.get(_DATA, Item()).value)
    start = "" if probe.status else ". Then run `sudo systemctl restart --no-block etcd`"
    for name in DIRECTORIES:
        value, given = saved.get(name, "").rstrip("/"), from_seeds.get(name, Item())
        last = diagnosis.last_directory.rstrip("/") if diagnosis and name == _DATA else ""
        if last and value != last:
            message = f"etcd has last started in {last}, but {name} is now {value}"
            hint = f"{suggest_undoing(name, last)}{start}. If you have moved the data,"
            if value == given.value:  # this edit may undo a mistake
                hint = "To choose the directory with the right data,"
        elif is_seed_known and value not in given.possible_values:
            message = f"{name} was changed on the member, from {given.value or 'the default'}"
            hint = "The earlier data may still be there:"
            if probe.status and not last:
                hint = "Before etcd restarts, run `imagegen diff SPEC --ssh`. For more,"
        else:
            continue
        yield message, f"{hint} {CHANGED_DIRECTORY}."
