"""A plugin of pytest: each finding that any test causes must be as its `Kind` declares."""

import pytest

from imagegen.health.findings.context import Finding
from imagegen.health.kinds import Kind


@pytest.fixture(autouse=True, scope="session")
def _check_findings():
    create = Finding.__init__

    def create_and_check(finding, **values):
        create(finding, **values)
        assert finding.severity in Kind(finding.kind).severities, f"not declared: {finding}"

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Finding, "__init__", create_and_check)
        yield
