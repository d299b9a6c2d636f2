"""Let a command take cluster.yaml if its SPEC is left out."""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.base.files import read_small_file
from imagegen.base.paths import is_file

DEFAULT_SPEC = "cluster.yaml"


def find_optional_spec(parameters: Sequence[Any]) -> Any | None:
    """Return the argument SPEC, unless another required argument could be mistaken for it."""
    required = [p for p in parameters if p.param_type_name == "argument" and p.required]
    if len(required) == 1 and str(required[0].metavar).startswith("SPEC"):
        return required[0]
    return None


def list_specs() -> list[str]:
    """Return the files in the working directory that look like specs."""
    names = []
    with suppress(OSError):
        names = [path.name for path in sorted(Path().glob("*.y*ml")) if _is_spec(path)]
    return names


def _is_spec(path: Path) -> bool:
    if path.name == DEFAULT_SPEC:
        return True
    with suppress(OSError):
        return is_file(path) and bool(re.search(rb"(?m)^members:", read_small_file(path)))
    return False


def choose_spec(context: Any, argument: Any) -> str | list[str]:
    """Return the default for a missing SPEC. With several specs, the user has to name one."""
    specs = list_specs()
    if not specs:
        context.fail(
            f"Missing argument 'SPEC': this directory has no {DEFAULT_SPEC}. Name a spec, or create"
            " one with `imagegen init`."
        )
    if specs != [DEFAULT_SPEC]:
        context.fail(f"Missing argument 'SPEC': this directory has {', '.join(specs)}.")
    return DEFAULT_SPEC if argument.nargs == 1 else specs
