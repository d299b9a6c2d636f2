"""Test that the tables of distributions are complete."""

from __future__ import annotations

import pytest

from imagegen.specification.distributions import CLOUD_INIT, CODENAMES, DISTRIBUTIONS
from imagegen.specification.read import parse_spec
from tests.specification.specs import PLAIN


def test_each_distribution_has_a_codename_and_a_cloud_init_version():
    """`imagegen lab images` needs the code name, and network settings the cloud-init version."""
    for name in DISTRIBUTIONS:
        assert name in CLOUD_INIT
        assert any(code.isalpha() for code, release in CODENAMES.items() if release == name)


@pytest.mark.parametrize(
    ("distribution", "version"), [("ubuntu-24.04", "3.4.30"), ("ubuntu-26.10", "3.5.16")]
)
def test_distribution_determines_the_etcd_version(distribution, version):
    spec, _ = parse_spec(f"{PLAIN}distribution: {distribution}\n", source="c.yaml")
    assert str(spec.etcd_release) == version
