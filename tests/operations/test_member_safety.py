"""Whether a new member's quota and package fit the running cluster."""

import pytest

from imagegen.health.metrics import MemberMetrics
from imagegen.operations.member.safety import find_quota_problems, find_wrong_package
from tests.conftest import make_cluster
from tests.health.builders import SPEC, answering, build_state, build_status


@pytest.mark.parametrize(
    ("quota", "size", "reason", "setting"),
    [
        (0, 1 << 30, "", ""),
        (2 << 30, 1 << 30, "", ""),
        (2 << 30, 2 << 30, "", ""),
        (0, 2 << 30, "already 2.0 GiB", "etcd.quota: 4GiB"),
        (8 << 30, 1 << 30, "quota is 8.0 GiB", "etcd.quota: 8GiB"),
        (-1, 1 << 30, "quota is unlimited", "ETCD_QUOTA_BACKEND_BYTES: -1"),
    ],
)
def test_the_default_quota_beside_another_member(quota, size, reason, setting):
    other = answering(
        "a", status=build_status("a", db_size=size), metrics=MemberMetrics(quota=quota)
    )
    problems = list(find_quota_problems(make_cluster(SPEC), "c", build_state(other)))
    assert len(problems) == bool(reason)
    assert all(reason in problem.what and setting in problem.hint for problem in problems)


@pytest.mark.parametrize(
    ("settings", "is_wrong"),
    [
        ("", False),
        ("etcd: {version: 3.5.33}", False),
        ("etcd: {version: 3.6.17}", True),
        ("etcd: {version: 3.6.17}\ninstall: {mode: preinstalled}", False),
    ],
)
def test_a_package_of_another_minor_needs_a_pinned_release(settings, is_wrong):
    problems = list(
        find_wrong_package(make_cluster(f"{SPEC}distribution: debian-13\n{settings}").spec)
    )
    assert len(problems) == is_wrong
    assert all("pin etcd-v3.6.17-linux-amd64.tar.gz" in problem.hint for problem in problems)
