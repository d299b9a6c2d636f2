"""Every link, command, option and path in the documents exists."""

import ast
import json
import re
from dataclasses import fields
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pytest
import typer
import yaml
from typer.testing import CliRunner

from imagegen.cli.entry import app
from imagegen.specification.model import Spec
from tests.conftest import ROOT
from tests.docs.cli_reference import find_commands
from tests.docs.pages import (
    GENERATED,
    find_calls,
    find_pages,
    list_anchors,
    list_inline_code,
    list_links,
    list_repository_paths,
    list_shell_lines,
    read,
)

COMMANDS = {command.name.removeprefix("imagegen "): command.command for command in find_commands()}
GROUPS = {name.split()[0] for name in COMMANDS if " " in name}
OPTIONS = {
    name for command in COMMANDS.values() for option in command.params for name in option.opts
}
#: Options in the text that belong to other programs.
OTHER_OPTIONS = {"--endpoints", "--etcd-servers", "--skip-tags", "--privsep"}
OTHER_OPTIONS |= {"--boot-from-volume", "--policy", "--server-group"}  # of OpenStack's client
OTHER_OPTIONS |= {
    option
    for path in ROOT.glob("examples/api/*.py")
    for option in re.findall('"(--[a-z-]+)"', path.read_text())
}
TARGETS = re.findall(r"^([a-z-]+%?):", (ROOT / "Makefile").read_text(), re.MULTILINE)
every_page = pytest.mark.parametrize("page", find_pages(), ids=str)


@pytest.mark.parametrize("path", GENERATED)
def test_generated_pages_are_up_to_date(path: str) -> None:
    assert read(Path(path)) == GENERATED[path](), "run `make docs` and commit the result"


@every_page
def test_links_are_valid(page: Path) -> None:
    for link in list_links(read(page)):
        if re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = (ROOT / page.parent / name) if name else ROOT / page
        assert target.exists(), link
        if anchor and target.suffix == ".md":
            assert anchor in list_anchors(target.read_text(encoding="utf-8")), link
        elif anchor:
            tree = ast.parse(target.read_text(encoding="utf-8"))
            assert anchor in {getattr(node, "name", "") for node in ast.walk(tree)}, link


def is_target(name: str) -> bool:
    """Return whether the Makefile has a target of this name."""
    return any(fnmatch(name, target.replace("%", "*")) for target in TARGETS)


def parse(arguments: list[str]) -> tuple[Any, dict[str, Any]]:
    """Return the command and its parameters as Typer's parser reads them; it is not run."""
    name = next((name for n in (2, 1) if (name := " ".join(arguments[:n])) in COMMANDS), None)
    assert name, "not a command"
    command = COMMANDS[name]
    parser = command.make_parser(typer.Context(command, **command.context_settings))
    values, _, _ = parser.parse_args(arguments[len(name.split()) :])
    return command, values


def list_missing(arguments: list[str]) -> list[str]:
    """Return the required parameters that a command lacks."""
    command, values = parse(arguments)
    return [p.name for p in command.params if p.required and not values.get(p.name)]


@every_page
def test_commands_in_code_blocks_are_complete(page: Path) -> None:
    for line in list_shell_lines(read(page)):
        for arguments in find_calls("imagegen", line):
            if arguments and arguments[0].startswith("--"):  # options of imagegen itself
                continue
            assert list_missing(arguments) == [], line
            command, values = parse(arguments)
            for parameter in command.params:
                value = values.get(parameter.name)
                for word in value if isinstance(value, list | tuple) else [value]:
                    if word and (choices := parameter.type_descriptor.choices):
                        assert word in map(str, choices), line
        for arguments in find_calls("make", line):
            assert all(is_target(word) for word in arguments if "=" not in word), line


@every_page
def test_commands_in_the_text_exist(page: Path) -> None:
    for word in list_inline_code(read(page)):
        if re.match(r"imagegen [a-z]", word) and word.removeprefix("imagegen ") not in GROUPS:
            parse(word.split()[1:])
        elif word.startswith("make "):
            assert is_target(word.split()[1]), word
        elif word.startswith("--"):
            assert re.split("[ =]", word)[0] in OPTIONS | OTHER_OPTIONS, word


@pytest.mark.parametrize("page", sorted({*find_pages()} - {Path("docs/cli.md")}), ids=str)
def test_commands_to_type_in_the_text_are_complete(page: Path) -> None:
    """A command's bare name may stand for the command, except after "run" and in the README."""
    incomplete = [
        call
        for verb, call in re.findall(r"([Rr]un \[?)?`imagegen ([a-z][^`\n]*)`", read(page))
        if (verb or call not in {*COMMANDS, *GROUPS} or page == Path("README.md"))
        and list_missing(call.split())
    ]
    assert incomplete == []


def test_each_rescue_in_a_procedure_fetches_its_file() -> None:
    """Without --ssh, the command writes only a script, and the next step lacks the snapshot."""
    lines = list_shell_lines(read(Path("docs/recovery.md")))
    assert [line for line in lines if "snapshot rescue" in line and "--ssh" not in line] == []


@every_page
def test_paths_exist(page: Path) -> None:
    for path in list_repository_paths(read(page)):
        assert list(ROOT.glob(path.rstrip("/"))), path


def test_every_option_has_a_description() -> None:
    parameters = (parameter for command in COMMANDS.values() for parameter in command.params)
    assert {parameter.opts[0] for parameter in parameters if not parameter.help} == set()


def test_platforms_page_lists_every_target() -> None:
    """Compare also the size limits and the defaults for private keys."""
    rows = re.findall(
        r"^\| `([a-z0-9-]+)` \|(.*)\|$", read(Path("docs/platforms.md")), re.MULTILINE
    )
    cells = [(name, [cell.strip(" `") for cell in rest.split("|")]) for name, rest in rows]
    documented = {name: (row[1], row[2]) for name, row in cells if len(row) == 3}
    targets = json.loads(CliRunner().invoke(app, ["targets", "--json"]).stdout)
    assert documented == {
        target["name"]: (
            f"{target['limit_bytes']:,}" if target["limit_bytes"] else "none",
            target["secrets"],
        )
        for target in targets
    }


def test_the_tour_of_a_build_names_functions_that_exist() -> None:
    rows = re.findall(r"\| `(\S+\.py)` \| `(\w+)` \|", read(Path("CONTRIBUTING.md")))
    assert len(rows) > 10
    assert [row for row in rows if not re.search(rf"def {row[1]}[(\[]", read(Path(row[0])))] == []


def test_no_example_claims_every_option_unless_it_has_all_sections() -> None:
    sections = {field.name for field in fields(Spec)}
    rows = read(Path("examples/README.md")).splitlines()
    for path in (ROOT / "examples").glob("*.yaml"):
        text = path.read_text()
        description = " ".join((text, *(row for row in rows if path.name in row)))
        if re.search("every option|all options", description):
            assert set(yaml.safe_load(text)) == sections, path.name
