"""The findings that the Python programs of this directory hand to verify.sh."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Literal, NamedTuple


class Finding(NamedTuple):
    """A problem would stop a member, and fails the build. A warning does not."""

    severity: Literal["problem", "warning"]
    path: Path
    description: str
    remedy: str


def name_in_image(root: Path, path: Path) -> Path:
    """Return the path that a file has when the image is running."""
    return Path("/", path.relative_to(root))


def has_program(root: Path, *paths: str) -> bool:
    """Tell whether the image has one of these programs, whose paths begin below /usr."""
    return any((root / prefix / path).exists() for prefix in ("usr", "") for path in paths)


def print_findings(root: Path, findings: Iterable[Finding]) -> None:
    """Print a line for each finding, with tabs between its severity, description and remedy."""
    try:
        for severity, path, description, remedy in findings:
            fields = (severity, f"{name_in_image(root, path)}: {description}", remedy)
            print(*(" ".join(field.split()) for field in fields), sep="\t")
    except OSError as error:
        sys.exit(f"verify.sh: {error.filename}: {error.strerror}")
