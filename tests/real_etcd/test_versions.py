"""Test which tests of this suite run on which day; runs with the unit tests."""

from __future__ import annotations

import re
import subprocess
import sys
from argparse import ArgumentTypeError
from datetime import date, timedelta
from types import SimpleNamespace

import pytest
import yaml

from imagegen.specification.read import parse_spec
from tests.conftest import EXAMPLES, ROOT

from .versions import (
    DAILY,
    PACKAGED,
    PARTS,
    RELEASED,
    VERSIONS,
    pytest_report_header,
    spec_for,
    which,
    whose_turn,
)

UNITS = {(version, f"case {n}") for version in VERSIONS for n in range(17)}
DAY = date(2026, 12, 1)


def days(number: int) -> list[set[tuple[str, str]]]:
    return [whose_turn(UNITS, DAY + timedelta(days=n)) for n in range(number)]


def test_each_case_runs_daily_with_the_newest_etcd_or_debian_13s():
    assert {"3.5", VERSIONS[-1]} == set(DAILY)
    daily = [
        sorted((case, version) for version, case in day if version in DAILY) for day in days(2)
    ]
    assert [[case for case, _ in day] for day in daily] == [sorted({case for _, case in UNITS})] * 2
    assert not set(daily[0]) & set(daily[1])


def test_other_versions_take_turns():
    turns = [day - {unit for unit in UNITS if unit[0] in DAILY} for day in days(PARTS)]
    assert set().union(*turns) == {unit for unit in UNITS if unit[0] not in DAILY}
    assert sum(len(turn) for turn in turns) == len(set().union(*turns))
    # The days have about equal work, and no day is only for one version.
    assert max(map(len, turns)) - min(map(len, turns)) <= 1
    assert all(len({version for version, _ in turn}) > 1 for turn in turns)
    assert days(PARTS + 1)[-1] == days(1)[0]


def test_pytest_runs_the_scheduled_tests():
    """Print which part of the suite runs."""
    module = "tests/real_etcd/test_snapshot.py"
    command = ("-m", "etcd", "--collect-only", "--quiet", "--etcd", DAY.isoformat(), module)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *command],
        cwd=ROOT, capture_output=True, text=True, timeout=300, check=False,
    )  # fmt: skip
    selected = set(re.findall(rf"^{module}::.*$", done.stdout, re.MULTILINE))
    tests = {name.partition("[")[0] for name in selected}
    every = {(version, f"{test}[{version}]") for test in tests for version in VERSIONS}
    assert selected == {name for _, name in whose_turn(every, DAY)}
    assert 0 < len(selected) < len(every)


def test_a_report_names_its_part():
    config = SimpleNamespace(getoption={"--etcd": "2026-12-01"}.get)
    header = pytest_report_header(config)
    remaining = ", ".join(version for version in VERSIONS if version not in DAILY)
    part = DAY.toordinal() % PARTS + 1
    assert f"part {part} of {PARTS} of what runs on {remaining} (--etcd 2026-12-01)" in header


def test_an_unknown_etcd_version_is_reported():
    with pytest.raises(ArgumentTypeError, match=r"3\.3: not one of 3\.4, "):
        which("3.6,3.3")
    assert which("3.6,3.5") == "3.6,3.5"
    assert date.fromisoformat(which("today"))


@pytest.mark.parametrize("etcd", VERSIONS)
@pytest.mark.parametrize("example", ["smallest", "hardened", "icc-etcd"])
def test_a_spec_names_the_etcd_that_its_members_run(etcd, example):
    """Check the settings and render the documents for the tested version."""
    text = yaml.safe_load((EXAMPLES / f"{example}.yaml").read_text())
    text.get("etcd", {}).pop("settings", None)
    spec, _ = parse_spec(spec_for(etcd, yaml.safe_dump(text)), source="test.yaml")
    assert spec.etcd_version.branch == ".".join(etcd.split(".")[:2])
    if etcd in RELEASED:
        assert str(spec.etcd_version) == RELEASED[etcd]
    else:
        assert spec.distribution == PACKAGED[etcd]
