"""Write the kinds and severities in the table of findings. The meanings are written by hand."""

import re
from pathlib import Path

from imagegen.health.kinds import Kind

_HEADER = "| name | severity | meaning |\n|---|---|---|\n"
_ROW = re.compile(r"^\| `(\S+)` \|[^|]*\| (.+) \|$", re.MULTILINE)


def insert_findings(page: Path) -> str:
    """Return the page with one row for each kind."""
    before, rest = page.read_text().split(_HEADER)
    table, after = rest.split("\n\n", 1)
    meanings = dict(_ROW.findall(table))
    assert meanings.keys() == {*Kind}, f"{page} differs in {meanings.keys() ^ {*Kind}}"
    rows = (f"| `{k}` | {', '.join(k.severities)} | {meanings[k]} |\n" for k in sorted(Kind))
    return f"{before}{_HEADER}{''.join(rows)}\n{after}"
