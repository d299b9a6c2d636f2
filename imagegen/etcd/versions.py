"""etcd versions: which ones are safe to run, and which upgrades are possible."""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple


class Version(NamedTuple):
    """A release of etcd."""

    major: int
    minor: int
    patch: int = 0

    @classmethod
    def parse(cls, text: str) -> Version:
        """Parse a release such as ``3.5.16``, or a package version such as ``3.5.16+ds-1``.

        A version without a patch level means the first release of the branch, because later
        releases support everything that the first one supports.
        """
        match = re.fullmatch(r"(?:\d+:)?v?(\d+)\.(\d+)(?:\.(\d+))?(?:[-+~].*)?", text, re.ASCII)
        if not match:
            raise ValueError(f"{text!r} is not a valid etcd version (example: 3.5.16)")
        major, minor, patch = match.groups(default="0")
        return cls(int(major), int(minor), int(patch))

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"

    @property
    def branch(self) -> str:
        """Return the release branch, such as ``3.5``."""
        return f"{self.major}.{self.minor}"


#: Example for hints and the commented spec: a release of the newest minor version.
EXAMPLE_RELEASE = "3.7.5"

#: First and last release that can silently lose data under load (CHANGELOG-3.5,
#: etcd-io/etcd#13766).
CORRUPTING = (Version(3, 5, 0), Version(3, 5, 2))

#: Oldest release from which a cluster can be upgraded to the next minor version. Older releases
#: can leave removed members in the database, which the next minor version would misread (etcd.io,
#: upgrade_3_6 and upgrade_3_7).
BEFORE_LEAVING: Mapping[int, Version] = {5: Version(3, 5, 32), 6: Version(3, 6, 11)}

#: First release of each minor version that can add a member while another one is down, if enough
#: members run (etcd-io/etcd#21640). All later minor versions can do this, and no earlier version
#: can.
ADDS_AMID_LOSS: Mapping[int, Version] = {5: Version(3, 5, 30), 6: Version(3, 6, 11)}

#: First release that exits on certain log entries of older minor versions, and the first one that
#: reads everything that its predecessor reads (see imagegen/on_member/scripts/wal.py).
STUMBLING = (Version(3, 6), Version(3, 7, 4))


def parse_release(text: str) -> Version:
    """Parse an etcd version that the user wants to run; it may be a branch such as ``3.5``.

    Raises:
        ValueError: this is not a version, or the release corrupts data.
    """
    version = Version.parse(text)
    if text.strip().lstrip("v") != version.branch and is_corrupting(version):
        raise ValueError("etcd 3.5.0 to 3.5.2 can corrupt data under load; use 3.5.3 or newer")
    return version


def is_corrupting(version: Version) -> bool:
    """Return whether this release can lose data."""
    return CORRUPTING[0] <= version <= CORRUPTING[1]


def may_reject_old_log(version: Version) -> bool:
    """Return whether this release can exit on log entries of the previous minor version.

    Upgrades avoid these entries with a snapshot. But the leader sends its log to a new machine,
    which can therefore still fail.
    """
    return STUMBLING[0] <= version < STUMBLING[1]


def count_voters_needed_to_add(version: Version, voters: int) -> int:
    """Return how many voting members must run before etcd adds another (mayAddMember)."""
    if version < ADDS_AMID_LOSS.get(version.minor, Version(3, max(ADDS_AMID_LOSS) + 1)):
        return voters
    return min(voters, (voters + 1) // 2 + 1)


def check_upgrade_step(running: Mapping[str, Version], new: Version) -> Iterator[tuple[str, str]]:
    """Yield reasons why ``new`` must not join the running members, each with a hint."""
    if is_corrupting(new):
        yield f"etcd {new} corrupts data under load", "use 3.5.3 or newer, preferably the latest"
    for name, version in running.items():
        if is_corrupting(version):
            yield f"{name} runs etcd {version}, which corrupts data under load", "upgrade it first"
        if version.minor > new.minor:
            yield (
                f"etcd {new} would be a minor version downgrade: {name} runs {version}",
                "keep the newer minor version: this cluster cannot run an older one",
            )
        minimum = BEFORE_LEAVING.get(version.minor, version)
        if new.minor > version.minor + 1:
            yield (
                f"{name} runs etcd {version}; {new} is more than one minor version ahead",
                f"upgrade every member to {version.major}.{version.minor + 1} first",
            )
        elif new.minor > version.minor and version < minimum:
            yield (
                f"{name} runs etcd {version}; it must run {minimum} or newer before you upgrade to"
                f" {new.branch}",
                f"upgrade every member to {minimum} or a later {version.branch} release first",
            )
