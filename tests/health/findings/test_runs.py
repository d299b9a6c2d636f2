"""imagegen.health.findings.runs: what an unfinished run explains, and who has finished it."""

from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.health.findings import runs
from imagegen.health.findings.context import warning
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts, MemberStamp
from imagegen.store.runs import Run, Task, UnfinishedRuns
from tests.health.builders import answering, build_report, build_status, silent


def begin(command, *arguments, **progress):
    task = Task(command=command, arguments=arguments)
    run = Run(task=task, store_id="", generation=1, started="noon", members=(*"abc",), **progress)
    return UnfinishedRuns(runs=(run,))


def explain(monkeypatch, unfinished, report, *findings):
    monkeypatch.setattr(runs, "read_runs", Mock(side_effect=[unfinished]))
    return list(runs.explain_by_runs(report, MachineFacts(), findings))


@pytest.mark.parametrize(
    ("arguments", "stamp", "finished"),
    [
        ([], "3\nnoon imagegen apply\ndone\n", ("a",)),
        ([], "2\nnoon imagegen apply\ndone\n", ()),
        ([], "3\nnoon imagegen apply\n", ()),
        ([], "3\nnoon imagegen upgrade\ndone\n", ()),
        (["--restart"], "3\nnoon imagegen apply --restart\ndone\n", ()),
    ],
)
def test_only_the_newest_stamp_of_the_same_command_ends_a_turn(arguments, stamp, finished):
    context = Mock(**{"expected.stamps.list_ids.return_value": ["1", "2", "3"]})
    machines = MachineFacts(stamps={"a": MemberStamp.parse(stamp)})
    [run] = runs.confirm_runs(context, machines, begin("apply", *arguments)).runs
    assert run.finished == finished


@pytest.mark.parametrize(
    ("kind", "where", "hint"),
    [
        ("peer-certificate", "c: peer", "The unfinished run causes this. Continue it first"),
        ("peer-certificate", "a: peer", "its own hint"),
        ("lag", "b", "This member was being changed"),
        ("lag", "c", "its own hint"),
        ("database", "b", "its own hint"),
    ],
)
def test_a_run_explains_only_its_own_symptoms(monkeypatch, kind, where, hint):
    unfinished = begin("certs renew", finished=("a",), begun={"b": ""})
    symptom = warning(Kind(kind), where, "", "its own hint")
    run, explained = explain(monkeypatch, unfinished, build_report(), symptom)
    assert run.what.endswith("has finished on a, but not on b, c")
    assert explained.hint.startswith(hint)


@pytest.mark.parametrize(
    ("command", "version", "pins"),
    [("upgrade", "3.6.17", True), ("upgrade", "3.5.36", False), ("apply", "3.6.17", False)],
)
def test_a_member_that_is_down_comes_before_the_run(monkeypatch, command, version, pins):
    newer = answering("b", status=build_status("b", version=version))
    [run] = explain(monkeypatch, begin(command), build_report(answering("a"), newer, silent("c")))
    assert "while c is down" in run.hint
    assert ("pin etcd 3.5.33" in run.hint) is pins


def test_a_damaged_record_is_a_warning(monkeypatch):
    [finding] = explain(monkeypatch, ImagegenError("is damaged"), build_report())
    assert (finding.severity, finding.what) == ("warning", "is damaged")
