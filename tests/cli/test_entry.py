"""imagegen.cli.entry: how errors of the operating system and interrupts are reported."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import require_program
from tests.helpers.command import Run, spec_of

IMAGEGEN = (sys.executable, "-m", "imagegen")


@pytest.fixture
def workdir(tmp_path: Path) -> Path:
    (tmp_path / "c.yaml").write_text(spec_of("c"))
    (tmp_path / "file").touch()
    return tmp_path


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (
            ("build", "c.yaml", "--pki", "file"),
            "error: file/c/generations: cannot use the store: Not a directory\n",
        ),
        (("inspect", "a" * 300), f"error: {'a' * 300}: File name too long\n"),
        (("check", "a" * 300, "c.yaml"), f"error: {'a' * 300}: cannot read: File name too long\n"),
    ],
)
def test_inaccessible_path(arguments, error, workdir):
    """Check also that `check` still processes the other paths."""
    run = Run(*arguments, cwd=workdir)
    assert run.status == 1
    assert error in run.err
    # `check` still prints a result for the other paths.
    assert ("c.yaml: 0 errors" in run.out) is (arguments[-1] == "c.yaml")


def test_interrupt_while_modules_are_imported(tmp_path):
    program = """
import builtins, runpy, sys
original = builtins.__import__
def interrupt(name, *arguments, **keywords):
    if name == "typer":
        raise KeyboardInterrupt
    return original(name, *arguments, **keywords)
builtins.__import__ = interrupt
runpy.run_module("imagegen", run_name="__main__")
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (130, b"", b"")


@pytest.mark.slow
def test_unreadable_output_is_not_reported_as_missing(workdir):
    (workdir / "out/c").mkdir(parents=True)
    (workdir / "out/c/manifest.json").write_text("{}")
    bare = ("--bounding-set=-dac_override,-dac_read_search",)
    like_others = () if os.geteuid() else (require_program("setpriv"), *bare)
    (workdir / "out/c").chmod(0)
    done = subprocess.run(
        (*like_others, *IMAGEGEN, "check", "out"),
        cwd=workdir, capture_output=True, text=True, check=False, timeout=60,
    )  # fmt: skip
    (workdir / "out/c").chmod(0o700)
    assert done.returncode == 1
    assert done.stderr == "error: out/c: cannot read: Permission denied\n"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_standard_streams(closed, workdir):
    """Check that commands work, and that a file written by them is complete."""
    create_key = (require_program("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", "key")
    subprocess.run(create_key, cwd=workdir, check=True)
    for command in ("targets", "init -o new.yaml --ssh-key key.pub"):
        run = f'"$0" -m imagegen {command} {closed}'
        done = subprocess.run(
            ["sh", "-c", run, sys.executable], cwd=workdir, capture_output=True, check=False
        )
        assert (done.returncode, done.stderr) == (0, b"")
    assert Run("check", "new.yaml", cwd=workdir).status == 0


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "specs", [("slow.yaml",), ("c.yaml", "slow.yaml", "file", "--jobs", "2")], ids=["one", "fleet"]
)
def test_interrupted_command_prints_one_line(specs, workdir):
    """Send the signal to all worker processes, as Ctrl-C does."""
    os.mkfifo(workdir / "slow.yaml")
    with subprocess.Popen(
        # A shell makes background jobs ignore the signal; the tests could be one.
        ("env", "--default-signal=INT", *IMAGEGEN, "build", *specs),
        cwd=workdir, stderr=subprocess.PIPE, text=True, start_new_session=True,
    ) as process:  # fmt: skip
        with (workdir / "slow.yaml").open("w"):  # returns when imagegen reads the file
            os.killpg(process.pid, signal.SIGINT)
        _, stderr = process.communicate(timeout=60)
    assert process.returncode == 130
    assert stderr.startswith("interrupted; ")
    assert stderr.count("\n") == 1
