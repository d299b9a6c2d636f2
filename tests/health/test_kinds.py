"""The kinds of findings are declared in one place."""

import re

import pytest

from imagegen.health.findings.context import Finding, warning
from imagegen.health.kinds import Kind
from tests.conftest import ROOT
from tests.health.builders import answering, build_report, get_finding, silent


def test_every_kind_is_used():
    source = "".join(path.read_text() for path in (ROOT / "imagegen/health").rglob("*.py"))
    assert {kind.name for kind in Kind} <= {*re.findall(r"\bKind\.(\w+)", source)}


def test_the_tests_reject_a_finding_that_is_not_declared():
    with pytest.raises(ValueError, match="open-files"):
        Finding(kind="open-files", where="a", what="has too many open files")
    with pytest.raises(AssertionError, match="not declared"):
        warning(Kind.LINK, "a", "cannot reach b", "")


def test_a_printed_finding_starts_with_its_severity_and_kind():
    report = build_report(answering("a"), answering("b"), silent("c"))
    assert str(get_finding(report, "unreachable")).startswith("error[unreachable]: c: ")
