"""Record what programs and scripts of users rely on, so that later versions keep it.

    python tests/compatibility/record.py CHECKOUT FOLDER

`make record-release` runs this. CHECKOUT is a directory with the source of that version.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any


def main(checkout: Path, folder: Path) -> None:
    """Write the descriptions and the templates of a version."""
    sys.path[:0] = [str(checkout)]
    # Without the package "tests", which the checkout has, too.
    import command_line
    import python_api

    def run(*arguments: str) -> tuple[int, str]:
        done = subprocess.run(
            [sys.executable, "-m", "imagegen", *arguments],
            env={**os.environ, "PYTHONPATH": str(checkout)},
            stdout=subprocess.PIPE, text=True, check=False,
        )  # fmt: skip
        return done.returncode, done.stdout

    descriptions: dict[str, Any] = {"python": python_api.describe_python_api()}
    descriptions["commands"] = command_line.describe_commands()
    with tempfile.TemporaryDirectory() as work:
        os.chdir(work)
        descriptions["calls"] = command_line.describe_calls(run)
        descriptions["documents"] = command_line.describe_documents(run, checkout)
    if folder.exists():
        shutil.rmtree(folder)
    run("templates", "export", str(folder / "templates"))
    for name, description in descriptions.items():
        text = format_lines(description, depth=2 if name == "python" else 1)
        (folder / f"{name}.json").write_text(f"{text}\n")


def format_lines(value: Any, *, depth: int) -> str:
    """Format JSON with one entry on each line, so that a diff shows what was added."""
    if not depth:
        return json.dumps(value)
    lines = (f"{json.dumps(k)}: {format_lines(v, depth=depth - 1)}" for k, v in value.items())
    return "{\n" + ",\n".join(lines) + "\n}"


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
