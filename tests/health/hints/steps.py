"""Read the steps in a hint, and take them. A repair that cannot be read fails the test."""

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import Enum, auto
from itertools import pairwise

from imagegen.etcd.destructive_advice import Evidence
from imagegen.store.store import Store
from tests.docs.pages import list_inline_code, list_shell_lines, read_section
from tests.documents.rendered import files_in
from tests.health.hints.company import issue_ca, issue_leaves
from tests.health.hints.operator import Finding, Operator, fill_in
from tests.helpers.command import append
from tests.helpers.releases import install_section

#: What follows is an alternative.
_ALTERNATIVE = re.compile(
    r"(?:To undo it|To continue without|To keep the|To convert|Without SSH|Otherwise|Until"
    r"|To replace it anyway|To accept the outage)\b"
)
#: An instruction that changes something. Each one must belong to a known step.
_CHANGE = re.compile(
    r"(?i)(?:^|, |: |\b(?:then|first|and|or|so) )"
    r"(?:add(?! --ssh)|attach|boot(?! is)|change|copy|correct|delete"
    r"|edit|empty|give|install|move|put|reboot|remove|renew|repeat|replace|restart|restore|revert"
    r"|revoke|run(?! `(?:journalctl|systemctl status))|set|start|stop|wipe) "
)


class RefusedError(Exception):
    """A command has failed. The arguments are that command and its output."""


class Outcome(Enum):
    #: The rest of the hint is for another case.
    ENOUGH = auto()


Step = Callable[[Operator, Finding, re.Match[str]], Outcome | None]
_STEPS: dict[re.Pattern[str], Step] = {}


def _step(pattern: str) -> Callable[[Step], Step]:
    return lambda function: _STEPS.setdefault(re.compile(pattern), function)


def read_steps(hint: str) -> list[re.Match[str]]:
    """Return the steps of a hint up to its first alternative."""
    text = _ALTERNATIVE.split(re.sub("|".join(map(re.escape, Evidence)), "", hint))[0]
    steps = []
    for sentence in re.split(r"(?<=\.)\s+", text):
        found = [match for pattern in _STEPS for match in pattern.finditer(sentence)]
        # After a colon or "or", a later instruction only explains or replaces the one before it.
        starts = [
            change.start()
            for index, change in enumerate(_CHANGE.finditer(sentence))
            if index == 0 or not change[0].startswith((": ", "or "))
        ]
        for start, end in pairwise((*starts, len(sentence))):
            is_known = any(match.start() < end and match.end() > start for match in found)
            assert is_known, f"cannot read {sentence[start:end]!r} in: {hint}"
        steps += sorted(found, key=re.Match.start)
    return steps


def list_ways(finding: Finding) -> Iterator[Finding]:
    """Yield a finding, and again with the part of its hint for an operator without SSH."""
    yield finding
    if by_hand := finding.hint.partition("Without SSH, ")[2]:
        assert read_steps(by_hand), f"cannot read {by_hand!r}"
        yield replace(finding, hint=by_hand)


def take_steps(operator: Operator, finding: Finding) -> None:
    """Do what the hint of a finding says."""
    operator.log.append(f"{finding.kind} {finding.where}: {finding.hint}")
    for match in read_steps(finding.hint):
        operator.log.append(f"({match[0]})")
        if _STEPS[match.re](operator, finding, match) is Outcome.ENOUGH:
            return


def _run(operator: Operator, command: str) -> None:
    if re.match("snapshot (save|rescue)", command):
        succeeded, output = operator.save(command)
    else:
        succeeded, output = operator.run(command)
        if "run the same command again" in output:
            succeeded, output = operator.run(command)
    if not succeeded:
        # Warnings before the error are about other subjects.
        raise RefusedError(command, re.sub(r"(?ms)\A.*?^(?=error)", "", output))


# --- on the operator's machine --------------------------------------------------------


@_step(r"imagegen ((?:auth|member|build|snapshot|certs|apply|upgrade|reclaim|store)\b[^`(;,:\n]*)")
def _run_command(operator, _, match):
    _run(operator, fill_in(match[1]))


@_step(r"If the machine of (\w+) is lost")
def _replace_if_lost(operator, _, match):
    assert match[1] in operator.lost, operator
    [command] = re.findall(r"imagegen (member [^(]*)", match.string)
    _run(operator, fill_in(command))
    return Outcome.ENOUGH


@_step(r"(compare the members' data: `)?imagegen (?:status|diff) ")
def _look(operator, _, match):
    """Wait, because the operator looks again after each hint anyway, and compares the data."""
    operator.etcd.pass_time(30)
    return Outcome.ENOUGH if match[1] else None


@_step(r"[Rr]un this command again")
def _repeat(operator, finding, _):
    """Accept this advice only from `member`. The operator returns to its finding anyway."""
    assert finding.command.startswith("member "), f"unsafe to repeat: {operator}"


@_step(
    r"Restore quorum first|[Ff]irst (fix|correct) the|start a new cluster\.|Do not "
    r"|If the members' addresses have changed|If you meant to remove|Correct https:"
    r"|run the generated script"  # the operator runs scripts together with their command
    r"|Restart each client|Repeat what has failed"  # the simulation lacks both
    r"|If a program uses a copy of it, .*"  # in the simulation, none does
    r"|If this machine has no route to the members, .*"  # in the simulation, it has one
)
def _continue_elsewhere(*_):
    """Do nothing. The step is in another sentence or hint, or is for another situation."""


@_step(r"etcdctl (\w[^`(;,\n]*)")
def _run_etcdctl(operator, _, match):
    operator.run_etcdctl(match[1].removesuffix(".").split())


@_step(r'"(One survivor)" in `imagegen docs (recovery)`')
def _build_from_survivor(operator, _, match):
    assert "(restore.md)" in read_section(match[2], match[1])
    for server in operator.etcd.servers:
        operator.etcd.stop(server.name)
    lines = list_shell_lines(read_section("other-restores", "New machines"))
    [build] = (line for line in lines if line.startswith("imagegen build"))
    _run(operator, re.sub(r"\S+\.db", "FILE", build.removeprefix("imagegen ")))


@_step(r"`imagegen docs certificate-repair a-member-with-an-old-crl`")
def _revoke_again(operator, *_):
    section = read_section("certificate-repair", "A member with an old CRL")
    command = list_inline_code(section.partition("Without SSH")[2])[0].removeprefix("imagegen ")
    serial = min(Store(operator.cluster.pki, "life").load_existing().pki.revoked)
    _run(operator, fill_in(command.replace("NUMBER", f"{serial:x}")))


@_step(
    r"(?i)(restore|add|revert) [^:`]+ (in|to) the spec|change the (names in the )?spec back"
    r"|correct it in the spec"
)
def _revert_spec(operator, *_):
    operator.spec.write_text(operator.original)
    return Outcome.ENOUGH


@_step(r"set `(first_boot: \w+)` in the spec")
def _edit_spec(operator, _, match):
    operator.spec.write_text(re.sub("first_boot:.*\n", "", operator.spec.read_text()))
    append(operator.spec, f"{match[1]}\n")


@_step(r"pin a release with")
def _pin_release(operator, *_):
    append(operator.spec, f"{install_section('3.5.37')}\n")


@_step(r"Get a renewed (CA )?certificate [^,]+, and replace the file")
def _ask_company(operator, _, match):
    (issue_ca if match[1] else issue_leaves)(operator.folder, days=1000)


# --- on the members -------------------------------------------------------------------


@_step(r"(\b[Ss]top|Free)(?: its| or move the)? (?:etcd|the address)( on (?:all|the old) members)?")
def _stop_etcd(operator, finding, match):
    named = re.findall(r"(?:--from|replace SPEC) (\w+)", finding.hint)
    frees_address = match[1] == "Free" or "move" in match[0]
    for server in operator.etcd.servers:
        if match[2] or server.name in named or (frees_address and server.foreign):
            operator.etcd.stop(server.name)
    operator.etcd.pass_time(30)


@_step(r"\b[Ss]tart (the (other|members)|etcd|its machine)|`sudo systemctl start ")
def _start_etcd(operator, *_):
    before = operator.etcd.voting
    for server in operator.disks:
        if not (server.is_stuck or server.foreign or server.refusal):
            operator.cluster.start(server.name)
    operator.etcd.pass_time(30)
    return Outcome.ENOUGH if operator.etcd.voting != before else None


@_step(r"\b[Bb]oot the machine with this member's seed")
def _boot(operator, finding, _):
    operator.boot(finding.member)


@_step(r"On the member, (?:set (\w+) back to (\S+) in|remove (\w+) from) ([\w/]+)")
def _edit_settings(operator, finding, match):
    name, value, removed, path = match.groups()
    file = operator.etcd.server(finding.member).locate(path)
    file.write_text(re.sub(f"(?m)^{name or removed}=.*\n", "", file.read_text()))
    if value:
        append(file, f"{name}={value}\n")


@_step(r"copy the file from the member's user-data, which `imagegen (render [^`]+)`")
def _copy_unit(operator, finding, match):
    path = finding.where.partition(": ")[2]
    user_data = operator.cluster.try_imagegen(*fill_in(match[1]).split()).stdout
    operator.cluster[finding.member].write(path, files_in(user_data)[path]["content"].encode())


@_step(r"empty `(\w+)` in (\S+\.json)")
def _empty_field(operator, finding, match):
    file = operator.etcd.server(finding.member).locate(match[2])
    file.write_text(json.dumps(json.loads(file.read_text()) | {match[1]: []}))
