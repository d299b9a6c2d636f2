"""Each guarantee in the documentation links to a test of it."""

import ast
import re

import pytest

from tests.conftest import ROOT


def find_claims() -> dict[str, list[str]]:
    """Return each guarantee and each protection with the tests that it links to."""
    design = (ROOT / "docs/design.md").read_text(encoding="utf-8")
    security = (ROOT / "SECURITY.md").read_text(encoding="utf-8")
    claims = re.findall(r"^\* .*$", _section(design, "Guarantees"), re.MULTILINE)
    claims += re.findall(r"^\| .*$", _section(security, "What is protected"), re.MULTILINE)[1:]
    return {claim: re.findall(r"\]\((?:\.\./)?(tests/\S+?)\)", claim) for claim in claims}


def _section(text: str, heading: str) -> str:
    return text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


@pytest.mark.parametrize("claim", find_claims())
def test_each_claim_links_to_existing_tests(claim: str) -> None:
    links = find_claims()[claim]
    assert links
    for link in links:
        path, _, name = link.partition("#")
        tree = ast.parse((ROOT / path).read_text(encoding="utf-8"))
        assert name in [node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
