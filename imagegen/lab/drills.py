"""Drills: simulate failures in a lab, and check that the cluster recovers.

Each drill writes a value first. At the end, every member must have the last acknowledged value.
"""

import json
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from imagegen.base.problems import ImagegenError
from imagegen.base.timestamps import parse_timestamp
from imagegen.base.values import frozen
from imagegen.lab.lab import Lab
from imagegen.lab.machine import VirtualMachine
from imagegen.lab.programs import require_programs

#: Time limit in seconds for machines to boot, install etcd and become healthy, without KVM.
TIMEOUT = 1800
#: Time limit in seconds for the election of a leader.
_ELECTION_TIMEOUT = 60
KEY = "/imagegen/lab/drill"


class Drill(NamedTuple):
    """A failure, and how to handle it in production."""

    #: Number of members that the drill needs.
    minimum_members: int
    #: Yields each action and observation. Raises ImagegenError if a check fails. Appends the
    #: values that it writes to the list.
    play: Callable[[Lab, list[int]], Iterator[str]]
    in_production: str


class DrillStep(NamedTuple):
    """An action or observation, with the seconds since the start of the drill."""

    seconds: int
    what: str


@frozen
class DrillResult:
    """The result of a drill."""

    name: str
    passed: bool
    #: Duration of the drill.
    seconds: int
    #: All steps in order. If the drill failed, the last step is the failed check.
    steps: tuple[DrillStep, ...]
    in_production: str

    def to_json(self) -> dict[str, Any]:
        """Return the result as JSON values."""
        return asdict(self) | {"steps": [step._asdict() for step in self.steps]}

    def to_markdown(self) -> str:
        """Format the result as Markdown, for example for a change request."""
        verdict = "passed" if self.passed else "failed"
        steps = "\n".join(f"* {step.seconds} s: {step.what}" for step in self.steps)
        return (
            f"## {self.name}: {verdict} in {self.seconds} s\n\n{steps}\n\n"
            f"In production: {self.in_production}\n"
        )


def run_drill(lab: Lab, name: str, report_step: Callable[[DrillStep], None]) -> DrillResult:
    """Run a drill, and call ``report_step`` after each step."""
    drill = DRILLS[name]
    require_programs(["etcdctl"])
    if len(lab.machines) < drill.minimum_members:
        hint = "start a lab with all members: imagegen lab up SPEC"
        raise ImagegenError(f"{name} needs at least {drill.minimum_members} members", hint=hint)
    if not lab.fetch_status()["healthy"]:
        raise ImagegenError(
            "the lab's cluster is not healthy", hint="to find the problem, run: imagegen lab status"
        )
    started = time.monotonic()
    steps: list[DrillStep] = []
    written, passed = [_write_acknowledged(lab)], True

    def add_step(what: str) -> None:
        steps.append(DrillStep(round(time.monotonic() - started), what))
        report_step(steps[-1])

    try:
        for step in drill.play(lab, written):
            add_step(step)
        add_step(_wait_until_healthy(lab, written[-1]))
    except ImagegenError as error:
        add_step(str(error.problems[0].what))
        passed = False
    return DrillResult(
        name=name,
        passed=passed,
        seconds=round(time.monotonic() - started),
        steps=tuple(steps),
        in_production=drill.in_production,
    )


def _cut_power(lab: Lab, written: list[int]) -> Iterator[str]:
    leader = _find_leader(lab)
    leader.power_off()
    yield f"cut power to {leader.name}, the leader"
    if len(lab.machines) > 2:
        new_leader = _find_leader(lab, former=leader)
        written.append(_write_acknowledged(lab))
        yield f"{new_leader.name} is the new leader, and the cluster accepts writes again"
    leader.power_on()
    yield f"restored power to {leader.name}"


def _lose_majority(lab: Lab, _: list[int]) -> Iterator[str]:
    lost = lab.machines[: len(lab.machines) // 2 + 1]
    for machine in lost:
        machine.power_off()
    names = ", ".join(machine.name for machine in lost)
    yield f"cut power to {names} to break quorum"
    if _write(lab, seconds=5):
        raise ImagegenError("the cluster accepted a write without a quorum")
    yield "as expected, the cluster does not accept writes"
    quorum = lab.fetch_status()["facts"]["quorum"]
    if quorum["known"] == "good":
        raise ImagegenError("`imagegen status` did not detect the loss of quorum")
    yield f"`imagegen status` reports: {quorum['why']}"
    for machine in lost:
        machine.power_on()
    yield f"restored power to {names}"


def _lose_disk(lab: Lab, _: list[int]) -> Iterator[str]:
    machine = _find_follower(lab)
    machine.power_off()
    machine.reset_disks()
    machine.power_on()
    yield f"started {machine.name} with an empty disk and its old seed"
    _wait_until(lambda: machine.get_state() == "refused", "the old seed was not rejected", TIMEOUT)
    yield f"its console shows: {machine.get_last_message()}"
    yield from _replace_member(lab, machine)


def _lose_machine(lab: Lab, _: list[int]) -> Iterator[str]:
    machine = _find_follower(lab)
    yield f"{machine.name} is lost permanently"
    yield from _replace_member(lab, machine)


def _replace_member(lab: Lab, machine: VirtualMachine) -> Iterator[str]:
    """Replace a member as an operator does, with the lab's copy of the store."""
    machine.power_off()
    command = lab.build_imagegen_command("member replace", machine.name, "--target", "nocloud-iso")
    _run((*command, "--output", str(lab.output)))
    yield f"`imagegen member replace` removed {machine.name} and added it again as a learner"
    machine.reset_disks()
    machine.power_on()
    yield "started a new machine with the new seed"
    _run((*command, "--output", str(lab.output), "--wait", f"{TIMEOUT}s"), TIMEOUT + 60)
    yield f"{machine.name} has caught up and is a voting member"


def _expire_certificates(lab: Lab, _: list[int]) -> Iterator[str]:
    day = _get_last_expiry(lab) + timedelta(days=1)
    for machine in lab.machines:
        machine.power_off()
        machine.power_on(at=day)
    yield (
        f"started all machines with their clocks set to {day:%Y-%m-%d}, one day after their last"
        " certificate expires"
    )
    _wait_until(
        lambda: all(map(_is_running, lab.fetch_status()["members"])), "etcd is not running", TIMEOUT
    )
    if _write(lab):
        raise ImagegenError("the cluster accepted a write even though its certificates had expired")
    yield f"etcd is running on all members, but accepted no writes for {_ELECTION_TIMEOUT} s"
    for machine in lab.machines:
        machine.power_off()
        machine.power_on()
    yield (
        "rolled the disks back to before the clock change, and restarted all machines with the"
        " real date"
    )


DRILLS: Mapping[str, Drill] = {
    "power-cut": Drill(1, _cut_power, "restore the power. No other action is needed."),
    "lose-majority": Drill(
        3,
        _lose_majority,
        "start the machines again: the cluster recovers without data loss. You need a snapshot"
        " only if the machines' disks are lost (`imagegen build --from-snapshot`).",
    ),
    "lose-disk": Drill(
        3,
        _lose_disk,
        "run `imagegen member replace SPEC NAME`, and boot the machine from its new seed.",
    ),
    "replace": Drill(
        3,
        _lose_machine,
        "run `imagegen member replace SPEC NAME`, and boot a new machine from the new seed.",
    ),
    "expire": Drill(
        1,
        _expire_certificates,
        "run `imagegen certs renew SPEC` before the expiry date that `imagegen certs list` shows,"
        " then run the generated script on each member. The same steps recover a cluster whose"
        " certificates have already expired.",
    ),
}


def _wait_until[T](condition: Callable[[], T], description: str, seconds: float) -> T:
    """Wait until the condition returns a true value, and return that value."""
    end = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > end:
            raise ImagegenError(f"timeout after {seconds:.0f} s: {description}")
        time.sleep(1)
    return value


def _run(command: Sequence[str], seconds: float = 120) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)
    if result.returncode:
        raise ImagegenError(result.stderr.strip() or f"exit status {result.returncode}")
    return result.stdout


def _get_last_expiry(lab: Lab) -> datetime:
    certificates = json.loads(_run(lab.build_imagegen_command("certs list", "--json")))
    return max(parse_timestamp(c["not_after"]) for c in certificates if c["kind"] == "member")


def _is_running(member: Mapping[str, Any]) -> bool:
    """Return whether etcd answers on a member's peer port, healthy or not."""
    return member["peer_certificate_days"] is not None


def _fetch_states(lab: Lab) -> dict[str, str]:
    return {member["name"]: member["state"] for member in lab.fetch_status()["members"]}


def _find_leader(lab: Lab, former: VirtualMachine | None = None) -> VirtualMachine:
    """Wait for a leader other than ``former``, and return its machine."""

    def find() -> list[VirtualMachine]:
        states = _fetch_states(lab)
        return [m for m in lab.machines if m != former and states.get(m.name) == "leader"]

    return _wait_until(find, "no leader was elected", _ELECTION_TIMEOUT)[0]


def _find_follower(lab: Lab) -> VirtualMachine:
    states = _fetch_states(lab)
    return next(machine for machine in lab.machines if states[machine.name] == "follower")


def _write(lab: Lab, seconds: float = _ELECTION_TIMEOUT) -> int:
    """Write the current time. Return it if the cluster accepts the write, otherwise 0."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        now = time.time_ns()
        if _etcdctl(lab, "put", KEY, str(now)).returncode == 0:
            return now
    return 0


def _write_acknowledged(lab: Lab) -> int:
    if written := _write(lab):
        return written
    raise ImagegenError(f"the cluster did not accept a write within {_ELECTION_TIMEOUT} s")


def _etcdctl(lab: Lab, *arguments: str, at: str | None = None) -> subprocess.CompletedProcess[str]:
    command = lab.build_etcdctl_command(*arguments, at=at)
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def _wait_until_healthy(lab: Lab, written: int) -> str:
    """Wait until all members are healthy, and check that they have this value or a later value."""
    _wait_until(lambda: bool(lab.fetch_status()["healthy"]), "the cluster is not healthy", TIMEOUT)
    for machine in lab.machines:
        if _read(lab, machine) < written:
            raise ImagegenError(f"{machine.name} is missing a write that the cluster acknowledged")
    return "all members are healthy and have every acknowledged write"


def _read(lab: Lab, machine: VirtualMachine) -> int:
    """Return the value on one member. Retry, because a new member may be slow to answer."""
    end = time.monotonic() + _ELECTION_TIMEOUT
    while True:
        result = _etcdctl(lab, "get", KEY, "--print-value-only", at=machine.name)
        if not result.returncode:
            return int(result.stdout or 0)
        if time.monotonic() > end:
            reason = " ".join(result.stderr.split()) or f"exit status {result.returncode}"
            raise ImagegenError(f"cannot read from {machine.name}: {reason}")
