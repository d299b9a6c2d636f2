"""Test that the tables of distributions are complete."""

import re
from dataclasses import MISSING, fields

import pytest

from imagegen.specification.distributions import DISTRIBUTIONS, RELEASES, Distribution
from imagegen.specification.read import parse_spec
from imagegen.specification.reference import format_spec_reference
from tests.specification.specs import PLAIN, find_problems


def test_a_distribution_must_state_every_fact():
    assert {field.default for field in fields(Distribution)} == {MISSING}


def test_each_distribution_with_apt_has_a_codename():
    """`imagegen lab images` needs it."""
    assert all(
        release.aliases[0].isalpha() for release in RELEASES.values() if release.family.has_apt
    )


@pytest.mark.parametrize(
    ("distribution", "version"), [("ubuntu-24.04", "3.4.30"), ("ubuntu-26.10", "3.5.16")]
)
def test_distribution_determines_the_etcd_version(distribution, version):
    spec, _ = parse_spec(f"{PLAIN}distribution: {distribution}\n", source="c.yaml")
    assert str(spec.etcd_release) == version


@pytest.mark.parametrize("mistake", ["fedora", "bullseye", "focal", "debian-10", "ubuntu-20.10"])
def test_only_distributions_that_work_are_offered(mistake):
    [problem] = find_problems(f"{PLAIN}distribution: {mistake}\n")
    offers = f"{problem.partition('hint:')[2]} {format_spec_reference()}"
    offered = set(re.findall(r"(?:debian|ubuntu)-[\d.]*\d", offers))
    assert offered > set(DISTRIBUTIONS)
    for name in offered:
        parse_spec(f"{PLAIN}distribution: {name}\ninstall: {{mode: preinstalled}}\n", source="c")
        assert "Python" not in str(find_problems(f"{PLAIN}distribution: {name}\n"))


@pytest.mark.parametrize("name", ["amazon-linux-2023", "oraclelinux-9", "centos-9", "alpine-3"])
def test_another_system_is_not_taken_for_a_misspelling(name):
    [problem] = find_problems(f"{PLAIN}distribution: {name}\n")
    assert "is not a supported system" in problem
    assert "did you mean" not in problem


@pytest.mark.parametrize(("name", "meant"), [("debain-13", "debian-13"), ("rocky9", "rocky-9")])
def test_a_misspelling_is_corrected(name, meant):
    [problem] = find_problems(f"{PLAIN}distribution: {name}\n")
    assert f"did you mean {meant}?" in problem
