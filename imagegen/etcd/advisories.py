"""Known faults of etcd releases, and the dates on which upstream support ends.

The table omits older fixes: a release without an older fix also lacks a newer fix, and the remedy
is the same. Releases that must not run at all are in :mod:`imagegen.etcd.versions`.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import date, datetime, timedelta

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.values import frozen
from imagegen.etcd.variables import ReleaseRange
from imagegen.etcd.versions import Version

#: Date of the last comparison with the sources: etcd's changelogs, release branches and
#: release plans, and Go's vulnerability database.
AS_OF = date(2026, 12, 31)
#: Age at which users are told that the table is out of date.
STALE_AFTER = timedelta(days=180)
#: Upstream's page with newer advisories.
ADVISORIES_URL = "https://github.com/etcd-io/etcd/security/advisories"

#: First day without upstream support, by minor version: for 3.4 the date of its last release
#: (CHANGELOG-3.4), for 3.5 one year after 3.7.0 (etcd.io, blog/2026/etcd-370-beta).
END_OF_SUPPORT: Mapping[int, date] = {4: date(2026, 6, 1), 5: date(2027, 7, 8)}


@frozen
class Advisory:
    """A fault of etcd that affects clusters built by imagegen and is fixed upstream."""

    #: The CVE, advisory or issue number, or a short name if it has none.
    name: str
    #: The consequence, worded so that it fits in a list.
    effect: str
    #: The first release with the fix in each minor version. All later releases also have it.
    fixed_releases: ReleaseRange
    source: str
    #: Only members with this variable are affected; if empty, all are.
    setting: str = ""

    def affects(self, version: Version, settings: Collection[str]) -> bool:
        """Return whether a member with this release and these variables has the fault."""
        is_relevant = not self.setting or self.setting in settings
        return is_relevant and not self.fixed_releases.includes(version)


#: The releases without a known authentication bypass, except for `GATEWAY_BYPASS`.
SAFE_AUTHENTICATION = ReleaseRange.parse("3.5.37,3.6.18,3.7.4")
SAFE_AUTHENTICATION_HINT = "use 3.5.37, 3.6.18, 3.7.5 or newer"

_ADVISORY_PREFIX = "github.com/etcd-io/etcd/security/advisories/"

#: If HTTP has its own port, the gRPC server accepts TLS connections itself. Before the fix, only
#: the listener that gRPC and HTTP share checked the CRL (server/embed/serve.go).
CRL_IGNORED = Advisory(
    name="GHSA-3wh4-j44w-pg92",
    effect="the gRPC port accepts revoked client certificates",
    fixed_releases=ReleaseRange.parse("3.5.32,3.6.13,3.7.0"),
    source=_ADVISORY_PREFIX + "GHSA-3wh4-j44w-pg92",
    setting="ETCD_LISTEN_CLIENT_HTTP_URLS",
)

#: etcd 3.6 checks permissions before it applies a request, so it was never affected.
ALARMS_SKIP_CHECKS = Advisory(
    name="etcd-io/etcd#22386",
    effect="if authentication is enabled, an alarm disables permission checks, and a "
    "restart during the alarm can make the members' data diverge",
    fixed_releases=ReleaseRange.parse("3.5.36,3.6.0"),
    source="github.com/etcd-io/etcd/pull/22386",
)

#: Without the header Accept, the JSON gateway uses the name in the server's own certificate. The
#: fix was not released by `AS_OF`, so this is not among `ADVISORIES`, whose remedy is an upgrade.
#: Instead, no member's certificate may have the name of a user.
GATEWAY_BYPASS = Advisory(
    name="etcd-io/etcd#23150",
    effect="a client of the JSON gateway can act as the user that a member's certificate names",
    fixed_releases=ReleaseRange.parse("3.7.6"),
    source="github.com/etcd-io/etcd/pull/23150",
)

ADVISORIES: tuple[Advisory, ...] = (
    Advisory(
        name="CVE-2026-73500",
        effect="anyone who can connect to a member can exhaust its memory",
        fixed_releases=ReleaseRange.parse("3.5.33,3.6.14,3.7.1"),
        source=_ADVISORY_PREFIX + "GHSA-6vch-q96h-7gc3",
    ),
    Advisory(
        name="etcd-io/etcd#20271",
        effect="defragmenting a member while it receives a snapshot can corrupt its data",
        fixed_releases=ReleaseRange.parse("3.4.38,3.5.23,3.6.5"),
        source="github.com/etcd-io/etcd/issues/20271",
    ),
    Advisory(
        name="etcd-io/etcd#20418",
        effect="reads can return stale data after a machine was paused",
        fixed_releases=ReleaseRange.parse("3.4.42,3.5.28,3.6.9"),
        source="github.com/etcd-io/etcd/issues/20418",
    ),
    Advisory(
        name="etcd-io/etcd#22340",
        effect="a member that loses power just after receiving a snapshot can fail to start",
        fixed_releases=ReleaseRange.parse("3.5.35,3.6.15,3.7.2"),
        source="github.com/etcd-io/etcd/issues/22340",
    ),
    Advisory(
        name="unsynced defragmentation",
        effect="a power cut after `imagegen reclaim` can bring back the old database file",
        fixed_releases=ReleaseRange.parse("3.5.37,3.6.18,3.7.5"),
        source="github.com/etcd-io/etcd/blob/v3.7.5/server/storage/backend/backend.go",
    ),
    # 3.7.4 lacks the fix too, but its decoder drops the empty field.
    Advisory(
        name="empty range end",
        effect="if authentication is enabled, a user can read all keys that follow its own",
        fixed_releases=SAFE_AUTHENTICATION,
        source="github.com/etcd-io/etcd/tree/v3.6.18/server/etcdserver/txn",
    ),
    ALARMS_SKIP_CHECKS,
    CRL_IGNORED,
    *(
        Advisory(
            name=name,
            effect="if authentication is enabled, users can bypass permission checks",
            fixed_releases=ReleaseRange.parse(fixed),
            source=_ADVISORY_PREFIX + source,
        )
        for name, fixed, source in (
            ("CVE-2026-33343", "3.4.42,3.5.28,3.6.9", "GHSA-rfx7-8w68-q57q"),
            ("CVE-2026-33413", "3.4.42,3.5.28,3.6.9", "GHSA-q8m4-xhhv-38mg"),
            ("CVE-2026-44283", "3.4.44,3.5.30,3.6.11", "GHSA-x35m-3gp4-4fh5"),
            ("CVE-2026-73499", "3.5.33,3.6.14,3.7.1", "GHSA-xg4h-6gfc-h4m8"),
        )
    ),
)


def list_missing_fixes(version: Version, settings: Collection[str] = ()) -> tuple[Advisory, ...]:
    """Return the advisories that affect a member with this release and these ETCD_ variables."""
    return tuple(advisory for advisory in ADVISORIES if advisory.affects(version, settings))


def find_fixed_release(advisories: Sequence[Advisory], version: Version) -> Version:
    """Return the oldest release, not before ``version``, that has the fixes of all advisories.

    If a fix was not backported to the minor version, return a release of the next minor version.
    """
    candidates = sorted(
        {first for advisory in advisories for first in advisory.fixed_releases.since} | {version}
    )
    return next(
        candidate
        for candidate in candidates
        if candidate >= version
        and all(advisory.fixed_releases.includes(candidate) for advisory in advisories)
    )


def unsupported_since(version: Version, now: datetime) -> date | None:
    """Return the date on which upstream support ended; None if the release is still supported."""
    end = END_OF_SUPPORT.get(version.minor)
    return end if end and end <= now.date() else None


def check_release(
    version: Version,
    *,
    now: datetime,
    where: str = "",
    tracker: str | None = None,
    settings: Collection[str] = (),
) -> Iterator[Problem]:
    """Report missing fixes and ended support of a release that members run or will run.

    Set ``tracker`` for a distribution's package, to the URL that lists the package's fixes.
    Distributions backport fixes without changing the upstream version, so these reports are
    notes. For an upstream release, ``tracker`` is None and the reports are warnings.

    ``where`` applies only to warnings. Notes are the same for every cluster with that package.
    """
    missing, since = list_missing_fixes(version, settings), unsupported_since(version, now)
    fixed, names = find_fixed_release(ADVISORIES, version), [advisory.name for advisory in missing]
    ended = f"upstream support for etcd {version.branch} ended on {since}"
    if tracker and (missing or since):
        backports = (
            f"the distribution's etcd {version} package may lack fixes for {', '.join(names)} "
            f"(fixed upstream in {fixed}). Distributions often backport fixes without changing the "
            "upstream version."
        )
        yield create_note(
            "",
            "; ".join(text for text, applies in ((ended, since), (backports, missing)) if applies),
            f"see which fixes the package has: {tracker}",
            summary=f"the distribution's etcd {version} may lack upstream fixes. To list them: "
            "imagegen check SPEC --verbose",
        )
    if missing and tracker is None:
        message = f"etcd {version} lacks fixes that {fixed} has: {_format_effects(missing)}"
        yield create_warning(where, message, f"use {fixed} or newer")
    if since and tracker is None:
        following = f"{version.major}.{version.minor + 1}"
        hint = f"upgrade one minor version at a time: first from {version.branch} to {following}"
        yield create_warning(where, ended, hint)
    age = now.date() - AS_OF
    if age > STALE_AFTER:
        yield create_note(
            "",
            f"imagegen's list of known etcd bugs is {age.days} days old (last updated {AS_OF})",
            f"upgrade imagegen, or see {ADVISORIES_URL}",
        )


def _format_effects(advisories: Sequence[Advisory]) -> str:
    """Group the advisories by effect, with their CVE or issue numbers."""
    names: dict[str, list[str]] = {}
    for advisory in advisories:
        names.setdefault(advisory.effect, []).append(advisory.name)
    return "; ".join(f"{effect} ({', '.join(group)})" for effect, group in names.items())
