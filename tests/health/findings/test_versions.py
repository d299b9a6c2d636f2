"""imagegen.health.findings.versions: members with different etcd releases."""

from typing import Any

import pytest

from imagegen.client.messages import Downgrade
from imagegen.health.probe import MemberProbe
from tests.health.builders import (
    SPEC,
    answering,
    build_cluster,
    build_report,
    build_status,
    get_finding,
)
from tests.helpers.releases import install_section


def run_version(name: str, version: str, **changes: Any) -> MemberProbe:
    """Return the probe of a member that runs this etcd version."""
    return answering(name, status=build_status(name, version=version, **changes))


def test_members_with_different_minor_versions() -> None:
    report = build_report(answering("a"), answering("b"), run_version("c", "3.6.16"))
    finding = get_finding(report, "versions")
    assert "c 3.6.16" in finding.what
    assert "imagegen upgrade SPEC" in finding.hint


def test_different_minor_versions_are_expected_during_a_downgrade() -> None:
    downgrade = Downgrade(enabled=True, target="3.5.0")
    probes = [run_version(name, "3.6.16", downgrade=downgrade) for name in "ab"]
    finding = get_finding(build_report(*probes, answering("c")), "versions")
    assert "downgrade to etcd 3.5 " in finding.what
    assert "imagegen upgrade SPEC" in finding.hint
    assert "etcdctl downgrade cancel" in finding.hint


@pytest.mark.parametrize(
    ("version", "is_healthy"), [("3.5.2", False), ("3.6.17", True), ("3.7.4", False)]
)
def test_a_corrupting_release_or_a_skipped_minor_is_an_error(version, is_healthy):
    report = build_report(answering("a"), answering("b"), run_version("c", version))
    assert report.healthy is is_healthy


def test_a_release_that_the_spec_does_not_ask_for_is_reported_with_its_members() -> None:
    cluster = build_cluster(spec=SPEC + install_section("3.6.16"))
    finding = get_finding(build_report(cluster=cluster), "versions")
    assert finding.where == "a, b, c"
