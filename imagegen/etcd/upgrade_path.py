"""The releases that lead from one etcd version to another, one minor version at a time."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict

from imagegen.base.values import frozen
from imagegen.etcd.advisories import ADVISORIES, find_fixed_release
from imagegen.etcd.versions import BEFORE_LEAVING, Version

GUIDE_URL = "https://etcd.io/docs/v3.{minor}/upgrades/upgrade_3_{minor}/"


@frozen
class UpgradeStep:
    """A release that all members must run before the next upgrade step."""

    release: Version
    #: Whether a later release of the same minor version is suitable as well.
    or_newer: bool
    why: str
    source: str = ""

    def __str__(self) -> str:
        return f"{self.release} or newer" if self.or_newer else str(self.release)

    def to_json(self) -> dict[str, object]:
        """Return the step as JSON values."""
        return asdict(self) | {"release": str(self.release)}


def plan_upgrade_path(wanted: Version, running: Iterable[Version]) -> tuple[UpgradeStep, ...]:
    """Return the releases to install, from the oldest running version to the requested one."""
    oldest = min(running)
    steps = []
    for minor in range(oldest.minor, wanted.minor):
        minimum = BEFORE_LEAVING.get(minor, Version(3, minor))
        if minor == oldest.minor and oldest >= minimum:
            continue
        # Prefer a release without known faults, even if members run it only briefly.
        fixed = find_fixed_release(ADVISORIES, minimum)
        steps.append(
            UpgradeStep(
                release=fixed if fixed.minor == minor else minimum,
                or_newer=True,
                why=f"upgrading to etcd 3.{minor + 1} requires {minimum} or newer",
                source=GUIDE_URL.format(minor=minor + 1),
            )
        )
    return (*steps, UpgradeStep(release=wanted, or_newer=False, why="the spec requires it"))


def find_missing_steps(
    releases: Sequence[Version], running: Iterable[Version]
) -> tuple[UpgradeStep, ...]:
    """Return the upgrade steps that are missing if all members install these releases in turn."""
    steps: list[UpgradeStep] = []
    oldest = min(running)
    for release in releases:
        steps += plan_upgrade_path(release, [oldest])[:-1]
        oldest = max(oldest, release)
    return tuple(steps)
