"""A planted bug."""

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True, order=True)
class Mutant:
    """Other text for the lines ``start:end`` of a file."""

    path: str
    start: int
    end: int
    text: str

    def __str__(self) -> str:
        return f"{self.path}:{self.start + 1}: {self.text.strip()}"

    def overlaps(self, other: Mutant) -> bool:
        """Tell whether both change the same line, so that they cannot be planted together."""
        return self.path == other.path and self.start < other.end and other.start < self.end

    def compiles(self, source: str) -> bool:
        """Tell whether the file is still Python. Any test would catch a syntax error."""
        try:
            compile(plant(source, [self]), self.path, "exec")
        except SyntaxError:
            return False
        return True


def plant(source: str, mutants: Iterable[Mutant]) -> str:
    """Return a file's text with these mutants."""
    lines = source.splitlines(keepends=True)
    for mutant in sorted(mutants, reverse=True):
        lines[mutant.start : mutant.end] = [mutant.text]
    return "".join(lines)
