"""Select the etcd versions for the suite, and the tests that run with each.

This is a pytest plugin. Every test of the suite uses the fixture ``etcd``, and ``--etcd`` selects
the versions.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping
from datetime import UTC, date, datetime
from typing import Any

import pytest
import yaml

from imagegen.etcd.versions import Version
from tests.conftest import ROOT
from tests.helpers.releases import upstream

#: Debian's packages, by their release.
PACKAGED = {"3.4": "debian-12", "3.5": "debian-13"}
_MINORS = sorted(
    (
        folder.name
        for folder in (ROOT / "tests/real_etcd/upstream").iterdir()
        if folder.name.count(".") == 1  # single tests use the other versions
    ),
    key=Version.parse,
)
#: Upstream releases with their full versions.
RELEASED = {upstream(m) if m in PACKAGED else m: upstream(m) for m in _MINORS}
#: All versions, oldest first, as in the program names `etcd-VERSION`.
VERSIONS = tuple(sorted((*PACKAGED, *RELEASED), key=Version.parse))
#: Debian 13's version, and the newest. Each test runs with one of them daily.
DAILY = ("3.5", VERSIONS[-1])
#: The tests with the other versions are distributed over this many days.
PARTS = 8


def spec_for(etcd: str, text: str) -> str:
    """Return the spec with this etcd version.

    A release has an invalid digest, because these tests do not install it.
    """
    spec = yaml.safe_load(text)
    install: dict[str, Any] = spec.pop("install", {})
    if etcd in PACKAGED:
        spec["distribution"] = PACKAGED[etcd]
        install.pop("minimum_version", None)
    else:
        spec["distribution"] = "debian-13"
        release = {"version": RELEASED[etcd], "sha256": {"amd64": "0" * 64}}
        options = {name: install[name] for name in ("extra_packages", "apt") if name in install}
        install = {**options, "mode": "release", "release": release}
    if install:
        spec["install"] = install
    return str(yaml.safe_dump(spec, sort_keys=False))


@pytest.fixture(scope="module", params=VERSIONS)
def etcd(request: pytest.FixtureRequest) -> str:
    """Return the members' etcd version; its programs are etcd-3.5, etcdctl-3.5 and so on."""
    return str(request.param)


# --- selection ------------------------------------------------------------------------


def whose_turn(units: Iterable[tuple[str, str]], day: date) -> set[tuple[str, str]]:
    """Return the pairs of version and case that run on a day.

    With the versions in DAILY, each case runs every other day: with one today, with the other
    tomorrow. With any other version, it runs once in PARTS consecutive days.
    """
    cases = sorted(set(units))
    running = {unit for unit in cases if unit[0] not in DAILY}
    running = set(sorted(running)[_part(day) :: PARTS])
    for number, version in enumerate(DAILY, day.toordinal()):
        running |= set([unit for unit in cases if unit[0] == version][number % len(DAILY) :: 2])
    return running


def _part(day: date) -> int:
    return day.toordinal() % PARTS


def which(text: str) -> str:
    """Parse a value of ``--etcd``; "today" becomes the date."""
    if text == "today":
        return datetime.now(UTC).date().isoformat()
    if text != "all" and _day(text) is None and (wrong := set(text.split(",")) - set(VERSIONS)):
        raise argparse.ArgumentTypeError(
            f"{', '.join(sorted(wrong))}: not one of {', '.join(VERSIONS)}"
        )
    return text


def _day(text: str) -> date | None:
    try:
        return date.fromisoformat(text)
    except ValueError:
        return None


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--etcd",
        type=which,
        default="all",
        metavar="WHICH",
        help=f"etcd versions for tests marked etcd: some of {','.join(VERSIONS)}; all; or today "
        f"(a date, such as 2026-12-01): {' or '.join(DAILY)}, and a part of the others",
    )


def pytest_report_header(config: pytest.Config) -> str | None:
    chosen = config.getoption("--etcd")
    day = _day(chosen)
    if day is None:
        return f"etcd: {', '.join(VERSIONS) if chosen == 'all' else chosen}"
    remaining = ", ".join(version for version in VERSIONS if version not in DAILY)
    return (
        f"etcd: each test on {' or '.join(DAILY)}; part {_part(day) + 1} of {PARTS} of what "
        f"runs on {remaining} (--etcd {day})"
    )


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist reads the groups
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the other tests, and group those that share a cluster for pytest-xdist."""
    units = {item: unit for item in items if (unit := _unit(item))}
    chosen = config.getoption("--etcd")
    if day := _day(chosen):
        running = whose_turn(units.values(), day)
    else:
        selected = VERSIONS if chosen == "all" else chosen.split(",")
        running = {unit for unit in units.values() if unit[0] in selected}
    for item, unit in units.items():
        item.add_marker(pytest.mark.xdist_group(" ".join(unit)))
    left_out = [item for item, unit in units.items() if unit not in running]
    left_out += [item for item in items if day and item.get_closest_marker("full")]
    config.hook.pytest_deselected(items=left_out)
    deselected = set(left_out)
    items[:] = [item for item in items if item not in deselected]
    # The longest first; at the end, one process would run them alone for minutes.
    items.sort(key=lambda item: item.path.name != "test_upgrade.py")


def _unit(item: pytest.Item) -> tuple[str, str] | None:
    """Return the version and the cluster of a test, or None if it does not use a cluster."""
    if not isinstance(item, pytest.Function) or not item.get_closest_marker("etcd"):
        return None
    parameters: Mapping[str, Any] = item.callspec.params if hasattr(item, "callspec") else {}
    if "etcd" not in parameters:
        return None
    # Several tests share the cluster of the fixture `lab`.
    case = str(parameters["lab"]) if "lab" in parameters else item.nodeid
    return str(parameters["etcd"]), case
