"""Follow a hint, and those that come after it, and check that this has done no harm."""

from tests.health.hints.operator import DIFF, Finding, Operator, read_findings
from tests.health.hints.steps import RefusedError, list_ways, read_steps, take_steps

#: Commands that only look or save data do not count.
MAX_COMMANDS = 7


def follow(operator: Operator, finding: Finding) -> None:
    """Continue until the finding is gone, the cluster is healthy, and its seeds can be built."""
    writes, clients = operator.list_writes(), operator.list_valid_clients()
    revision = max(disk.revision for disk in operator.disks)
    _repair(operator, finding)
    lost_writes = writes - operator.list_writes()
    assert not lost_writes, f"{len(lost_writes)} of {len(writes)} writes are lost: {operator}"
    assert operator.etcd.state.revision >= revision, f"continues with older data: {operator}"
    for server in operator.etcd.voting:
        assert all(server.accepts(client, "") for client in clients), f"locked out: {operator}"
        operator.cluster[server.name].restart()  # this fails if etcd would not find its data


def _repair(operator: Operator, goal: Finding) -> None:
    remaining, tried = [goal], set[str]()
    while remaining:
        finding = next((item for item in remaining if item.hint not in tried), None)
        assert finding, f"in a circle: {operator}\n{remaining}"
        tried.add(finding.hint)
        changes, remaining = _count_changes(operator), []
        try:
            take_steps(operator, finding)
        except RefusedError as refusal:
            if "apply.sh" not in str(refusal):  # after a script, `status` knows more
                remaining = read_findings(*refusal.args)
        else:
            if _count_changes(operator) > changes:
                tried.clear()  # what was refused before may work now
        assert _count_changes(operator) <= MAX_COMMANDS, f"too many commands: {operator}"
        remaining = remaining or _list_remaining(operator, goal)


def _count_changes(operator: Operator) -> int:
    commands = (line for line in operator.log if line.startswith("$ "))
    return sum(not line.startswith("$ imagegen snapshot") for line in commands)


def _list_remaining(operator: Operator, goal: Finding) -> list[Finding]:
    findings = operator.ask_status()
    if goal.kind.startswith(DIFF) or "imagegen diff" in goal.hint:
        findings += operator.ask_diff()
    findings = [item for item in findings if item.severity != "note" or item == goal]
    if any(item.kind == goal.kind or item.severity == "error" for item in findings):
        return findings
    done = operator.cluster.try_imagegen("build", "cluster.yaml", "--force")
    refusal = read_findings("build", done.stderr) if done.returncode else []
    assert refusal or not done.returncode, done.stderr
    return refusal


def select_different(findings: list[Finding]) -> list[Finding]:
    """Return one finding for each repair, because several members and commands print the same."""
    repairs: dict[tuple[str, ...], Finding] = {}
    for finding in findings:
        for way in list_ways(finding):
            repairs.setdefault(tuple(step[0] for step in read_steps(way.hint)), way)
    return list(repairs.values())
