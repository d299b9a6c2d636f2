"""Compare the settings that a spec asks for with those that running members have received."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.builder.changes import IDENTITY, Change, ChangeEffect, compare_settings
from imagegen.session.seed_summary import read_settings
from imagegen.store.last_build import SeedSummary
from imagegen.store.received import Received


def list_unapplied(
    received: Received, wanted: Mapping[str, str], built: SeedSummary | None
) -> list[Change]:
    """Return the wanted settings that a member is known to lack, or has not confirmed.

    Without SSH nothing is ever confirmed. So a script that was written counts as run once a build
    has the same value, which is the last step of every change.
    """
    if not received.knows_settings:
        return []
    built_settings, present = read_settings(built), {}
    for name, item in received.settings.items():
        is_rebuilt = built_settings.get(name, "") == item.value
        is_unconfirmed = item.others and item.value == wanted.get(name, "") and not is_rebuilt
        present[name] = item.others[-1] if is_unconfirmed else item.value
    if not present.get("ETCD_NAME"):  # its seed is not known, and scripts do not set these
        present |= {name: wanted.get(name, "") for name in IDENTITY}
    old, new = ({name: v for name, v in values.items() if v} for values in (present, wanted))
    return list(compare_settings(received.name, old, new))


def note_unapplied(changes: Sequence[Change]) -> Iterator[Problem]:
    """Yield a note on the settings that `imagegen apply` would change."""
    hint = (
        "run `imagegen apply SPEC` to update these members, unless they already have the new"
        " values. The command also lists any files that you must delete"
    )
    return _note(changes, ChangeEffect.RESTART, "may still use", hint)


def note_unchangeable(changes: Sequence[Change]) -> Iterator[Problem]:
    """Yield a note on changed settings that have no effect while the member exists."""
    hint = (
        "the new values take effect only when a member is replaced. Replace each member, or"
        " revert the values in the spec"
    )
    return _note(changes, ChangeEffect.REPLACE, "still use", hint)


def warn_of_moved_endpoints(changes: Sequence[Change]) -> Iterator[Problem]:
    """Yield a warning on the members that will serve clients at another URL."""
    if names := [
        change.member for change in changes if change.what == "ETCD_ADVERTISE_CLIENT_URLS"
    ]:
        yield create_warning(
            ", ".join(names),
            "the client URL will change: once a member restarts, clients cannot reach it at the"
            " old URL",
            "Configure all clients with both the old and new endpoints before you run the scripts",
        )


def note_unknown_settings(members: Iterable[Received]) -> Iterator[Problem]:
    """Yield a note on the members whose settings imagegen does not know."""
    if names := [member.name for member in members if not member.knows_settings]:
        yield create_note(
            ", ".join(names),
            "the current settings are unknown, because the store has no record of the original"
            " seed",
            "Run `imagegen apply SPEC`. That applies the spec's settings, and reports any"
            " settings that are not in the spec",
        )


def _note(
    changes: Iterable[Change], effect: ChangeEffect, verb: str, hint: str
) -> Iterator[Problem]:
    if selected := [change for change in changes if change.effect is effect]:
        yield create_note(
            ", ".join(dict.fromkeys(change.member for change in selected)),
            f"running members {verb} the old values of: "
            + ", ".join(dict.fromkeys(change.what for change in selected)),
            hint,
            kind="unapplied",
        )
