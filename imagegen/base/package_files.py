"""Find the files that are part of the package, and copy them to a directory of the user."""

import json
import os
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from imagegen.base.files import PRIVATE, create_file, make_private_directory
from imagegen.base.paths import is_dir
from imagegen.base.problems import ImagegenError

#: The directory of the templates that seeds are rendered from.
TEMPLATES = "cloud_init_templates"


def find_shipped_directory(name: str) -> Path:
    """Return a shipped directory: inside the package in a wheel, next to it in a checkout."""
    package = Path(__file__).parents[1]
    packaged = package / name
    return packaged if is_dir(packaged) else package.parent / name


@cache
def load_schema(name: str) -> dict[str, Any]:
    """Load a JSON Schema by its path in the package, given without ``.schema.json``."""
    path = Path(__file__).parents[1] / f"{name}.schema.json"
    text = path.read_text(encoding="utf-8")
    schema: dict[str, Any] = json.loads(text)
    if '"#/$defs/problem"' in text and "problem" not in schema.get("$defs", {}):
        schema.setdefault("$defs", {})["problem"] = load_schema("base/problem")
    return schema


def export_files(
    files: Mapping[str, bytes], directory: Path, *, private: bool = False
) -> list[Path]:
    """Write all files or none below ``directory``, and return their paths.

    If ``private``, only their owner has access. Otherwise scripts are made executable.
    """
    targets = [directory / name for name in files]
    existing = [name for name, path in zip(files, targets, strict=True) if os.path.lexists(path)]
    if existing:
        message = "is not empty; these files already exist: " + ", ".join(existing[:3])
        raise ImagegenError(message, where=str(directory), hint="choose an empty directory")
    written: list[Path] = []
    try:
        for target, content in zip(targets, files.values(), strict=True):
            if private:
                make_private_directory(target.parent)
            else:
                target.parent.mkdir(parents=True, exist_ok=True)
            mode = PRIVATE if private else 0o777 if content.startswith(b"#!") else 0o666
            with create_file(target, mode=mode) as file:
                written.append(target)
                file.write(content)
    except OSError as error:
        for path in written:
            path.unlink()
        raise ImagegenError(
            f"cannot write: {error.strerror}", where=str(error.filename or directory)
        ) from None
    return targets
