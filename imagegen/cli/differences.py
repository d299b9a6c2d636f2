"""Print the differences between the members and their spec and store."""

from collections.abc import Iterable
from dataclasses import replace

from imagegen.cli.display.output import print_message
from imagegen.day2.drift.difference import Difference


def list_lines(differences: Iterable[Difference]) -> list[str]:
    """Return a line for each difference, with all members that have it."""
    names: dict[Difference, list[str]] = {}
    for difference in differences:
        names.setdefault(replace(difference, member="", remedy=""), []).append(difference.member)
    return [f"{', '.join(names[item])}: {item.subject} {item.what}" for item in names]


def print_with_remedies(differences: Iterable[Difference]) -> None:
    """Print the differences in groups, each followed by its remedy."""
    groups: dict[str, list[Difference]] = {}
    for difference in differences:
        groups.setdefault(difference.remedy, []).append(difference)
    for remedy, group in groups.items():
        for line in list_lines(group):
            print_message(line)
        print_message(f"  to repair: {remedy}")
