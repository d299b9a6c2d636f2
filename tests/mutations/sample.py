"""Draw mutants with the operators of Cosmic Ray."""

import random
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.operators.operator import Operator
from cosmic_ray.plugins import get_operator

from tests.conftest import ROOT
from tests.mutations.mutant import Mutant

PACKAGES = (
    *("cluster", "pki", "documents", "media", "session", "builder", "on_member/firstboot"),
    *("client", "ssh", "health", "rollout", "operations", "on_member/scripts"),
)
#: One likely mistake for each construct. Most other operators only cause a TypeError, such as
#: `path ** "name"`, or change an annotation.
_OPERATORS = (
    "AddNot",
    "ExceptionReplacer",
    "NumberReplacer",
    "ReplaceAndWithOr",
    "ReplaceBinaryOperator_Add_Sub",
    "ReplaceBinaryOperator_Mul_Add",
    "ReplaceBinaryOperator_Sub_Add",
    "ReplaceBreakWithContinue",
    "ReplaceComparisonOperator_Eq_NotEq",
    "ReplaceComparisonOperator_GtE_Gt",
    "ReplaceComparisonOperator_Gt_GtE",
    "ReplaceComparisonOperator_IsNot_Is",
    "ReplaceComparisonOperator_Is_IsNot",
    "ReplaceComparisonOperator_LtE_Lt",
    "ReplaceComparisonOperator_Lt_LtE",
    "ReplaceComparisonOperator_NotEq_Eq",
    "ReplaceContinueWithBreak",
    "ReplaceFalseWithTrue",
    "ReplaceOrWithAnd",
    "ReplaceTrueWithFalse",
    "ReplaceUnaryOperator_Delete_Not",
    "ZeroIterationForLoop",
)


def draw_mutants(seed: int, size: int, packages: Sequence[str]) -> list[Mutant]:
    """Return a random sample, with at most one mutant on each line."""
    places = list(_list_places(packages))
    random.Random(seed).shuffle(places)
    sample: list[Mutant] = []
    while places and len(sample) < size:
        mutant = _mutate(*places.pop())
        source = (ROOT / mutant.path).read_text()
        if mutant.compiles(source) and not any(map(mutant.overlaps, sample)):
            sample.append(mutant)
    return sorted(sample)


def _list_places(packages: Sequence[str]) -> Iterator[tuple[str, Operator, int]]:
    operators = [get_operator(f"core/{name}")() for name in _OPERATORS]
    for package in packages:
        for path in sorted(ROOT.glob(f"imagegen/{package}/**/*.py")):
            nodes = list(ast_nodes(get_ast(path.read_text())))
            for operator in operators:
                positions = [at for node in nodes for at in operator.mutation_positions(node)]
                for occurrence in range(len(positions)):
                    yield str(path.relative_to(ROOT)), operator, occurrence


def _mutate(path: str, operator: Operator, occurrence: int) -> Mutant:
    source = (ROOT / path).read_text()
    lines = mutate_code(source, operator, occurrence).splitlines(keepends=True)
    opcodes = SequenceMatcher(a=source.splitlines(keepends=True), b=lines).get_opcodes()
    changes = [ranges for tag, *ranges in opcodes if tag != "equal"]
    start, _, new_start, _ = changes[0]
    _, end, _, new_end = changes[-1]
    return Mutant(path, start, end, "".join(lines[new_start:new_end]))
