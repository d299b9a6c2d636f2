"""The commands that imagegen prints work when they are pasted."""

import ast
import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import typer
from typer.core import TyperGroup

from imagegen.cli.entry import app
from tests.conftest import MODULE_PATHS, ROOT
from tests.helpers.command import Run, spec_of

#: A command to run begins its text, or follows a colon or the step that saves data. Other
#: commands are only mentioned.
COMMAND = re.compile(r"(?:^|: |\{save\}run )imagegen ([^;:,.()`\"\n]+)")


def list_texts(path: Path) -> Iterator[str]:
    """Yield the texts in a module, with 1 in place of each inserted value."""
    parts: set[int] = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.JoinedStr):
            parts |= {id(part) for part in node.values}
            values = (part.value if isinstance(part, ast.Constant) else "1" for part in node.values)
            yield "".join(map(str, values))
        elif isinstance(node, ast.Constant) and id(node) not in parts:
            yield str(node.value)


@pytest.mark.slow
def test_suggested_commands_are_complete() -> None:
    """Parse each command in a message with the command line itself."""
    context = typer.Context(typer.main.get_command(app))
    valid, errors = set(), []
    for path in MODULE_PATHS:
        for words in (match for text in list_texts(path) for match in COMMAND.findall(text)):
            command, rest = context.command, words.replace("--1", "--member 1").split()
            try:
                while isinstance(command, TyperGroup):
                    _, command, rest = command.resolve_command(context, rest)
                command.make_context("", rest)
            except Exception as error:  # Typer may have its own copies of the Click classes
                if type(error).__name__ in {"MissingParameter", "NoSuchOption", "BadOptionUsage"}:
                    errors.append(f"{path.relative_to(ROOT)}: imagegen {words}: {error}")
            else:
                valid.add(words)
    assert errors == []
    assert "member replace SPEC {name}" in valid


@pytest.fixture
def workdir(tmp_path: Path) -> Path:
    (tmp_path / "my c.yaml").write_text(spec_of("c"))
    return tmp_path


def run_suggested(output: str, text_before: str, workdir: Path, **words: str) -> Run:
    """Run the command that follows a text in the output."""
    [command] = re.findall(f"{re.escape(text_before)}imagegen (.+)", output)
    return Run(*(words.get(word, word) for word in shlex.split(command)), cwd=workdir)


@pytest.mark.slow
def test_suggested_commands_quote_paths_and_keep_the_store(workdir):
    arguments = ("my c.yaml", "--pki", "my keys")
    built = Run("build", *arguments, cwd=workdir)
    saved = run_suggested(built.out, "in a safe place:\n       ", workdir)
    assert "clusters: c\n" in saved.out
    renewed = Run("certs", "renew", *arguments, "-o", "my out", cwd=workdir)
    assert " my out/c/client," in renewed.out
    assert run_suggested(renewed.out, "that you have kept:\n       ", workdir).status == 0
    assert (workdir / "my out/c/manifest.json").exists()
    in_ten_years = f"{datetime.now(UTC) + timedelta(days=3640):%Y-%m-%dT%H:%M:%SZ}"
    publish = ("certs", "renew", *arguments, "--publish", "www", "--now", in_ten_years)
    assert Run(*publish, cwd=workdir).out.endswith(" 'my c.yaml' --before 0 --pki 'my keys'\n")
    restored = Run("store", "use", "1", *arguments, cwd=workdir)
    assert "back to generation 3" in run_suggested(restored.out, "undo this: ", workdir).out
    created = Run("init", "-o", "my own.yaml", cwd=workdir)
    assert run_suggested(created.out, "then run: ", workdir).status == 0
    exported = Run("templates", "export", "my texts", cwd=workdir)
    assert run_suggested(exported.out, "then run: ", workdir, SPEC="my own.yaml").status == 0
