"""docs/troubleshooting.md lists exactly the findings that exist."""

from __future__ import annotations

import re

from tests.conftest import ROOT
from tests.live.builders import answering, build_report, get_finding, silent
from tests.live.kinds import find_kinds_in_code


def test_the_page_lists_every_finding():
    page = (ROOT / "docs/troubleshooting.md").read_text()
    [table] = re.findall(r"## In `imagegen status`\n(.*?)\n## ", page, re.DOTALL)
    cells = [row.split("|")[1] for row in table.splitlines() if row.startswith("| `")]
    listed = [name for cell in cells for name in re.findall(r"`([a-z-]+)`", cell)]
    assert len(listed) > 30
    assert set(listed) == find_kinds_in_code()
    assert listed == sorted(listed)


def test_a_printed_finding_starts_with_its_severity_and_kind():
    report = build_report(answering("a"), answering("b"), silent("c"))
    assert str(get_finding(report, "unreachable")).startswith("error[unreachable]: c: ")
