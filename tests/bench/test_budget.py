"""Limits for the start-up cost of commands.

The tests count CPU instructions, because their number does not depend on the load of the machine.
They compare each command with importing the libraries that it needs, so that a new version of
Python or of a library affects both sides.
"""

import re
import shutil
import subprocess
import sys

import pytest

from imagegen.documents.program import SHORTENED, shorten_all_modules
from tests.conftest import EXAMPLES, ROOT, require_program

from .__main__ import ENVIRONMENT, IMAGEGEN


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """Copy imagegen as its wheel has it: with the members' program already shortened."""
    folder = tmp_path_factory.mktemp("installed")
    for name in ("imagegen", "cloud_init_templates"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    (folder / SHORTENED.relative_to(ROOT)).write_text(shorten_all_modules())
    return ENVIRONMENT | {"PYTHONPATH": str(folder)}


@pytest.mark.programs
@pytest.mark.parametrize(
    ("command", "libraries", "limit"),
    [
        # The measured ratio was 1.1.
        (["--help"], "typer", 1.3),
        # The measured ratio was 1.95, for five members with new keys.
        (
            ["build", str(EXAMPLES / "icc-etcd.yaml")],
            "typer, jinja2, yaml, pycdlib, cryptography.x509, "
            "cryptography.hazmat.primitives.asymmetric.ec",
            2.2,
        ),
    ],
    ids=["help", "build"],
)
def test_start_up_cost_is_close_to_that_of_the_libraries(
    installed, tmp_path, command, libraries, limit
):
    """Fail if a command imports another library, or does expensive work on import."""

    def count_instructions(*arguments: str) -> int:
        counting = [
            require_program("valgrind"),
            "--tool=callgrind",
            "--callgrind-out-file=/dev/null",
        ]
        for prefix in ([], counting):  # the first run writes bytecode
            shutil.rmtree(tmp_path)
            tmp_path.mkdir()
            run = subprocess.run(
                [*prefix, *arguments],
                cwd=tmp_path, env=installed, capture_output=True, text=True, check=True,
            )  # fmt: skip
        [count] = re.findall(r"refs: +([\d,]+)", run.stderr)
        return int(count.replace(",", ""))

    cost = count_instructions(*IMAGEGEN, *command)
    library_cost = count_instructions(sys.executable, "-c", f"import {libraries}")
    assert cost < limit * library_cost, f"{cost / library_cost:.2f} times the cost of its libraries"
