"""Choose the cases of a slow test that `make test` runs."""

from collections.abc import Mapping, Sequence


def choose_sample(cases: Sequence[Mapping[str, object]], size: int) -> list[int]:
    """Return the indexes of at least ``size`` cases, which are given by their parameters.

    If the cases combine the values of several parameters, each of these values is in the sample.
    """
    values = _number_values(cases)
    sample: list[int] = []
    missing = set().union(*values)
    while missing:
        sample.append(max(range(len(cases)), key=lambda index: len(values[index] & missing)))
        missing -= values[sample[-1]]
    evenly_spaced = (number * len(cases) // size for number in range(size))
    return list(dict.fromkeys((*sample, *evenly_spaced)))[: max(size, len(sample))]


def _number_values(cases: Sequence[Mapping[str, object]]) -> list[set[tuple[str, int]]]:
    """Return each case's values as numbers. A plain list of cases has none to cover."""
    columns = {name: [case[name] for case in cases] for name in cases[0]}
    numbers = {name: [*map(column.index, column)] for name, column in columns.items()}
    # A parameter of a table has each of its values in several cases.
    names = [name for name, column in numbers.items() if 2 * len({*column}) <= len(cases)]
    return [{(name, numbers[name][index]) for name in names} for index in range(len(cases))]
