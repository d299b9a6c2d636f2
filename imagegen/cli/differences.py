"""Print the differences between the members and their spec and store."""

from collections.abc import Iterable
from dataclasses import replace

from imagegen.cli.display.output import print_message
from imagegen.operations.drift.comparison import MemberComparison
from imagegen.operations.drift.difference import Difference
from imagegen.operations.drift.units import OUTDATED_UNIT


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


def print_comparison(comparison: MemberComparison) -> None:
    """Print the differences, or that the members which have reported have none."""
    if not (names := ", ".join(comparison.reports.states)):
        return
    if comparison.differences:
        print_with_remedies(comparison.differences)
    elif any(problem.kind == OUTDATED_UNIT for problem in comparison.problems):
        print_message(f"{names}: only etcd's unit differs from the spec")
    else:
        print_message(f"{names}: no differences from the spec and the store")
