"""A mutant counts as caught only on evidence."""

from tests.mutations.mutant import Mutant, plant
from tests.mutations.search import find_survivors

MUTANTS = [Mutant("a.py", line, line + 1, "changed\n") for line in range(8)]


def test_only_a_mutant_that_fails_a_test_by_itself_is_caught():
    causes = {"always": set(), "a pair": {0, 7}, "rare": {5}}
    causes |= {f"common {number}": {2} for number in range(30)}

    def run(mutants, tests):
        return [test for test in tests if causes[test] <= {mutant.start for mutant in mutants}]

    survivors = find_survivors(run, MUTANTS, list(causes))
    assert [mutant.start for mutant in survivors] == [0, 1, 3, 4, 6, 7]


def test_a_shorter_mutant_does_not_move_the_next():
    mutants = [Mutant("a.py", 0, 2, "short\n"), MUTANTS[3]]
    assert plant("0\n1\n2\n3\n4\n", mutants) == "short\n2\nchanged\n4\n"


def test_a_syntax_error_is_not_a_mutant():
    source = "if a := b:\n    pass\n"
    assert Mutant("a.py", 0, 1, "if a := not b:\n").compiles(source)
    assert not Mutant("a.py", 0, 1, "if not a := b:\n").compiles(source)
