"""Reboot the machines of a running cluster, one after another."""

import shlex
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from datetime import datetime
from functools import partial

from imagegen.base.problems import ImagegenError, Problem, create_warning, raise_errors
from imagegen.builder.existing_machines import list_existing_members
from imagegen.client.direct import find_source_address
from imagegen.cluster.adopted import find_adopted_among
from imagegen.documents import guest
from imagegen.documents.shell_scripts import compose_shell_program, read_shell_script
from imagegen.etcd.versions import Version
from imagegen.health.absence import QUORUM_AT_RISK, find_id, judge_absence
from imagegen.health.cluster_state import ClusterState
from imagegen.health.peer_check import compose_peer_test, reaches_no_peer
from imagegen.health.probe import LOOK_AGAIN
from imagegen.health.report import StatusReport
from imagegen.rollout.events import Effect
from imagegen.rollout.health import examine_health, list_errors
from imagegen.rollout.hosts import LOST, LockedError
from imagegen.rollout.runner import HEALTH_TIMEOUT, SEE_WHAT_IS_LEFT, Once, Rollout
from imagegen.ssh.ssh_errors import NEW_HOST_KEY, SshError
from imagegen.store.runs import Task, repeat_option

#: Seconds to wait for a machine, and then for etcd, which may have to defragment a large database.
BOOT_TIMEOUT = START_TIMEOUT = 900.0
#: Seconds for one attempt of --wait-for, and the shell's exit status for a missing program.
COMMAND_TIMEOUT, NOT_FOUND = 60, 127

#: Waits for dpkg's lock, which is a POSIX lock and not one of flock(1). Printing fails if the
#: connection is lost, so the machine does not reboot at an unexpected time.
_WAIT_FOR_DPKG = """\
import fcntl, os, subprocess, time
lock = os.path.isdir("/var/lib/dpkg") and open("/var/lib/dpkg/lock-frontend", "a")
deadline = time.monotonic() + 3600
while lock:
    try:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        break
    except OSError:
        if time.monotonic() > deadline:
            raise SystemExit("dpkg has not finished within an hour")
        print("waiting for dpkg to finish", flush=True)
        time.sleep(2)
"""
_REBOOTING = "rebooting"
_REBOOT = f"""\
print("{_REBOOTING}", flush=True)
raise SystemExit(subprocess.run(["systemctl", "reboot"]).returncode)
"""
_NEEDS_ETCD = (
    "This machine was not rebooted, because `reboot` needs a running etcd. `imagegen status SPEC"
    " --ssh` shows why it is down. To reboot it anyway, run `sudo systemctl reboot` there"
)
NEEDS_REBOOT = read_shell_script("needs-reboot")
_NOT_NEEDED = "does not need a reboot"
_PREDICTIONS = {
    Effect.REBOOT: "would reboot",
    Effect.MAY_REBOOT: "did not say whether it needs a reboot",
    Effect.NONE: _NOT_NEEDED,
}


def warn_of_side_effects(rollout: Rollout, wait_for: str) -> Iterator[Problem]:
    """Warn if the reboots also stop the services of the machines' owners, or this command."""
    chosen = rollout.options.members
    members = [m for m in rollout.expected.cluster.members if not chosen or m.name in chosen]
    existing = list_existing_members(rollout.session)
    if shared := [member.name for member in members if member.name in existing]:
        hint = "" if wait_for else "To wait for them before each reboot, pass --wait-for COMMAND"
        yield create_warning(
            ", ".join(shared), "a reboot also stops all other services there", hint
        )
    for member in members:
        address = member.plan.address
        if find_source_address((str(address), member.peer_port)) == address:
            message = "is the machine on which this command runs, so its reboot ends the command"
            yield create_warning(member.name, message, f"{SEE_WHAT_IS_LEFT} afterwards")


def reboot_members(
    rollout: Rollout,
    *,
    if_required: bool,
    defragment: bool,
    clock: Callable[[], datetime],
    wait_for: str = "",
) -> None:
    """Reboot the machines that the options name, by default all. A dry run only asks them.

    ``wait_for`` is a shell command that succeeds if a machine's other services are ready.
    """
    cluster, chosen = rollout.expected.cluster, rollout.options.members
    raise_errors(find_adopted_among(cluster, chosen))
    names = [member.name for member in cluster.members if not chosen or member.name in chosen]
    flags = (*("--if-required",) * if_required, *("--defrag",) * defragment)
    if wait_for:
        flags += ("--wait-for", wait_for)
    task = Task(command="reboot", arguments=(*repeat_option("--member", chosen), *flags))
    effects = dict.fromkeys(names, Effect.REBOOT)
    if if_required:
        effects = {name: _predict_effect(rollout, name) for name in names}

    def change(name: str) -> bool:
        if effects[name] is Effect.NONE:  # the operator has not agreed to its reboot
            rollout.report(name, _NOT_NEEDED)
            return True
        return reboot_member(
            rollout,
            name,
            if_required=if_required,
            defragment=defragment,
            clock=clock,
            wait_for=wait_for,
        )

    # A machine that is asked knows better than the record whether it needs another reboot.
    once = Once(name="reboot", read_mark=lambda name: rollout.hosts[name].boot_id)
    rollout.deliver(
        task,
        names,
        change,
        once=None if if_required else once,
        restarts={name: {} for name in names if effects[name] is not Effect.NONE},
        effects=effects,
        asks={*effects.values()} != {Effect.NONE},
    )
    for name in names if rollout.options.dry_run and if_required else ():
        rollout.report(name, _PREDICTIONS[effects[name]])


def _predict_effect(rollout: Rollout, name: str) -> Effect:
    """Ask a machine whether it needs a reboot, once its updates have ended. Then unlock it."""
    host, say = rollout.hosts[name], partial(rollout.report, name)
    try:
        host.connect(say)
        if not rollout.options.dry_run and host.run(_make_command(_WAIT_FOR_DPKG), say=say):
            return Effect.MAY_REBOOT
        return {0: Effect.REBOOT, 1: Effect.NONE}.get(host.run(NEEDS_REBOOT), Effect.MAY_REBOOT)
    except LockedError:
        raise
    except SshError:  # the run reports this
        return Effect.MAY_REBOOT
    finally:
        host.close()


def reboot_member(
    rollout: Rollout,
    name: str,
    *,
    if_required: bool = False,
    defragment: bool = False,
    clock: Callable[[], datetime],
    wait_for: str = "",
) -> bool:
    """Reboot a member's machine, wait until it is healthy again, and return True.

    ``if_required`` skips a machine that does not need it.
    """
    host = rollout.hosts[name]

    def say(message: str) -> None:
        rollout.report(name, message)

    def run(program: str) -> int:
        if (status := host.run(program, say=say)) == LOST:
            raise _make_lost_error(name)
        return status

    if run(_make_command(_WAIT_FOR_DPKG)):
        hint = "On the member, `lslocks` shows which program has the lock"
        raise ImagegenError("cannot get dpkg's lock", where=name, hint=hint)
    if if_required and run(NEEDS_REBOOT) == 1:
        say(_NOT_NEEDED)
        return True
    # An interrupted run may have left another machine that is not ready yet.
    _wait_for_services(rollout, [other for other in rollout.hosts if other != name], wait_for, say)
    rollout.check_restarts({name: {}}, is_imminent=True)
    report = _wait_for_cluster(rollout, name, clock)
    _check_way_back(rollout, report.state, name)
    [status] = (probe.status for probe in report.state.own_probes if probe.name == name)
    assert status  # tells mypy that own_probes have a status
    if defragment:
        version = Version.parse(status.version)
        if version.minor < 5:
            raise ImagegenError(f"etcd {version} cannot defragment at startup", where=name)
        prefix = "ETCD_EXPERIMENTAL" if version.minor == 5 else "ETCD"
        variable = f"{prefix}_BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES"
        run(compose_shell_program("defragment", guest.ETCD_DEFAULTS, variable))
    rollout.relieve_leader(report.state, name)
    _reboot(rollout, name, say)
    say("the machine is up; waiting for etcd")
    rollout.wait_until_healthy(name, START_TIMEOUT)
    if defragment:  # systemd still has the setting, although its file is gone
        host.run("systemctl daemon-reload")
    _wait_for_services(rollout, [name], wait_for, say)
    return True


def _wait_for_services(
    rollout: Rollout, names: Iterable[str], command: str, say: Callable[[str], object]
) -> None:
    """Repeat the operator's command, if there is one, until it has succeeded on each machine."""
    if not command:
        return
    deadline = rollout.clock.now() + START_TIMEOUT
    program = shlex.join(("exec", "timeout", str(COMMAND_TIMEOUT), "sh", "-c", command))
    for name in names:
        say(f"waiting until the command of --wait-for succeeds on {name}")
        while True:
            output: list[str] = []
            rollout.hosts[name].connect(say)
            if not (status := rollout.hosts[name].run(program, say=output.append)):
                break
            if status == NOT_FOUND or rollout.clock.now() > deadline:
                reason = output[-1] if output else f"exit status {status}"
                raise ImagegenError(
                    f"the command of --wait-for fails: {reason}",
                    where=name,
                    hint="Fix the service or the command",
                    kind="service-not-ready",
                )
            rollout.clock.sleep(3)


def _make_lost_error(name: str) -> ImagegenError:
    return ImagegenError("the SSH connection was lost before the reboot", where=name)


def _make_command(program: str) -> str:
    # Without -I, Python would import modules from the login's home directory, and run them as root.
    return f"exec python3 -I -c {shlex.quote(program)}"


def _wait_for_cluster(rollout: Rollout, name: str, clock: Callable[[], datetime]) -> StatusReport:
    """Return the status once a member may be away. The last reboot may have caused errors."""
    deadline = rollout.clock.now() + HEALTH_TIMEOUT
    while True:
        report = examine_health(rollout.expected, clock(), rollout.who)
        absence = judge_absence(report.state, find_id(report.state, name))
        if not (errors := (*absence.problems, *list_errors(report, away=name))):
            return report
        if rollout.clock.now() > deadline:
            is_down = all(probe.name != name for probe in report.state.own_probes)
            if is_down and (own := [error for error in errors if error.where == name]):
                errors = (replace(own[0], hint=_NEEDS_ETCD),)
            raise_errors(errors)
        rollout.clock.sleep(LOOK_AGAIN)


def _check_way_back(rollout: Rollout, state: ClusterState, name: str) -> None:
    """Refuse if only its open connections keep a member in the cluster.

    `judge_absence` ignores this result of the SSH user, because a firewall may restrict that user.
    This test runs as root.
    """
    if find_id(state, name) not in state.serving or state.faults.are_accepted:
        return
    lines = [""]
    test = compose_peer_test(rollout.expected.cluster.members)
    rollout.hosts[name].run(shlex.join(test), say=lines.append)
    if reaches_no_peer(lines[-1]):
        raise ImagegenError(
            "cannot open a new connection to any other member, so it would not rejoin",
            where=name,
            hint="Allow new connections to the peer port in the firewalls: see `imagegen docs"
            " network ports`. To reboot anyway, set IMAGEGEN_FORCE=1",
            kind=QUORUM_AT_RISK,
        )


def _reboot(rollout: Rollout, name: str, say: Callable[[str], object]) -> None:
    """Reboot a machine, and wait until it accepts connections again."""
    host, clock, output = rollout.hosts[name], rollout.clock, [""]
    boot_id = host.boot_id
    status = host.run(_make_command(_WAIT_FOR_DPKG + _REBOOT), say=output.append)
    if status not in (0, LOST):
        reason = " ".join(output).rpartition(_REBOOTING)[2].strip()
        hint = "Run `systemd-inhibit --list` on the member to see what is blocking the reboot"
        raise ImagegenError(f"cannot reboot: {reason}", where=name, hint=hint)
    if _REBOOTING not in output:
        raise _make_lost_error(name)
    say(_REBOOTING)
    deadline = clock.now() + BOOT_TIMEOUT
    problem = "it has not shut down yet"
    while clock.now() < deadline:
        try:
            host.connect()
        except SshError as error:
            problem = error.problems[0].what
            if NEW_HOST_KEY in problem:  # as after a new seed; waiting does not help
                raise
        else:
            if host.boot_id != boot_id:
                return
        clock.sleep(3)
    message = f"the machine did not finish rebooting within {BOOT_TIMEOUT:.0f} s: {problem}"
    raise ImagegenError(message, where=name, hint="Check its console")
