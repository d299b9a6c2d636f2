"""Select the etcd versions for the suite, and the tests that run with each.

This is a pytest plugin. Most tests of the suite use the fixture ``etcd``, and ``--etcd`` selects
the versions.
"""

import argparse
from collections import defaultdict
from collections.abc import Iterable
from typing import Any
from zlib import crc32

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
#: "3.5" alone stands for Debian's package.
NEWEST_3_5 = upstream("3.5")
#: All versions, oldest first, as in the program names `etcd-VERSION`.
VERSIONS = tuple(sorted((*PACKAGED, *RELEASED), key=Version.parse))
#: Debian 13's version, and the newest.
MAIN_VERSIONS = ("3.5", VERSIONS[-1])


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

#: A version, and a case: a test with its other parameters, or the tests that share a cluster.
type Unit = tuple[str, str]


def select_once(units: Iterable[Unit]) -> set[Unit]:
    """Choose one version for each case: the main versions in turn, or else its newest."""
    versions: dict[str, list[str]] = defaultdict(list)
    for version, case in units:
        versions[case].append(version)
    selected = set()
    for number, case in enumerate(sorted(versions)):
        main = [version for version in MAIN_VERSIONS if version in versions[case]]
        candidates = main or [max(versions[case], key=Version.parse)]
        selected.add((candidates[number % len(candidates)], case))
    return selected


def parse_selection(text: str) -> str:
    """Check a value of ``--etcd``."""
    if text not in ("all", "once", "rest") and (wrong := set(text.split(",")) - set(VERSIONS)):
        raise argparse.ArgumentTypeError(
            f"{', '.join(sorted(wrong))}: not one of {', '.join(VERSIONS)}"
        )
    return text


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--etcd",
        type=parse_selection,
        default="all",
        metavar="WHICH",
        help=f"etcd versions for tests marked etcd: some of {','.join(VERSIONS)}; all; once, "
        "which chooses one for each test, and leaves out the tests that are marked full; or rest, "
        "which is all that once leaves out",
    )


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist reads the groups
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the other tests, and group those that share a cluster for pytest-xdist."""
    units = {item: unit for item in items if (unit := _find_unit(item))}
    for item, unit in units.items():
        item.add_marker(pytest.mark.xdist_group(" ".join(unit)))
    left_out = _list_left_out(items, units, config.getoption("--etcd"))
    config.hook.pytest_deselected(items=left_out)
    deselected = set(left_out)
    items[:] = [item for item in items if item not in deselected]
    # The longest first; at the end, one process would run them alone for minutes.
    items.sort(key=lambda item: item.path.name != "test_upgrade.py")


def _list_left_out(
    items: list[pytest.Item], units: dict[pytest.Item, Unit], chosen: str
) -> list[pytest.Item]:
    if chosen == "all":
        return []
    if chosen not in ("once", "rest"):
        return [item for item, (version, _) in units.items() if version not in chosen.split(",")]
    once = select_once(units.values())
    rest = {item for item, unit in units.items() if unit not in once}
    rest |= {item for item in items if item.get_closest_marker("full")}
    return [item for item in items if (item in rest) != (chosen == "rest")]


def _find_unit(item: pytest.Item) -> Unit | None:
    """Return the version and the case of a test; None if it does not have the parameter."""
    if not isinstance(item, pytest.Function) or not item.get_closest_marker("etcd"):
        return None
    parameters = dict(item.callspec.params) if hasattr(item, "callspec") else {}
    if "etcd" not in parameters:
        return None
    version = str(parameters.pop("etcd"))
    # Several tests share each parameter of the fixture `cluster`.
    if "cluster" in parameters:
        return version, str(parameters["cluster"])
    others = [str(value) for value in parameters.values()]
    return version, f"{item.path.stem}.{item.originalname}-{crc32(repr(others).encode()):x}"
