"""``imagegen docs`` lists, prints and searches the manual."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from imagegen.cli import manual
from imagegen.cli.command_list import COMMANDS
from imagegen.cli.display.plain_text import format_table
from imagegen.cli.entry import app
from tests.conftest import ROOT
from tests.docs.pages import list_anchors, list_shell_lines
from tests.helpers.command import Run, run_on_terminal
from tests.helpers.quotations import not_prose

every_page = pytest.mark.parametrize("name", manual.find_pages())


def print_docs(*arguments: str, columns: int = 80) -> str:
    result = CliRunner().invoke(app, ["docs", *arguments], env={"COLUMNS": str(columns)})
    assert result.exit_code == 0, result.exception
    return result.stdout


def read_source(name: str) -> str:
    return (ROOT / manual.find_pages()[name]).read_text(encoding="utf-8")


def test_every_page_is_listed_in_a_group() -> None:
    listed = re.findall(r"^  (\S+)", print_docs().partition("\nGuide:\n")[2], re.MULTILINE)
    assert sorted(listed) == sorted(manual.find_pages()), "add the page to docs/README.md"


def test_the_contents_begin_with_the_tasks() -> None:
    heading, *lines = print_docs().partition("\n\n")[0].splitlines()
    assert (heading, len(lines)) == ("Tasks:", 13)
    for line in lines:
        assert "\n$ imagegen " in re.sub("\n +", "\n", print_docs(*line.split("  ")[1].split()))


def test_only_a_long_page_uses_the_pager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("MANPAGER", raising=False)
    monkeypatch.setenv("PAGER", "sed 's/^/paged: /'")
    monkeypatch.setenv("LINES", "30")
    assert "paged: Platforms" in run_on_terminal("docs", "platforms", cwd=tmp_path)[1]
    assert "paged" not in run_on_terminal("docs", "network", "vlan", cwd=tmp_path)[1]


def test_the_help_lists_every_command_in_a_group(tmp_path: Path) -> None:
    printed = Run("--help", cwd=tmp_path).out.partition("\nCreate a cluster:\n")[2]
    assert sorted(re.findall(r"^  ([a-z]+)  ", printed, re.MULTILINE)) == sorted(COMMANDS)


@pytest.mark.slow
@every_page
@pytest.mark.parametrize("columns", [60, 80])
def test_only_code_is_wider_than_the_terminal(name: str, columns: int) -> None:
    source = read_source(name)
    for line in print_docs(name, columns=columns).splitlines():
        is_one_word = re.fullmatch(r"\S*(`[^`]*`\S*)*", line.lstrip(" *"))
        assert len(line) <= columns or is_one_word or f"{line.strip()}\n" in source, line
        assert line == line.rstrip()


@pytest.mark.slow
@every_page
def test_pages_keep_all_words_and_commands(name: str) -> None:
    source, printed = read_source(name), print_docs(name)
    source = re.sub(r"(?s)```mermaid.*?accDescr:([^\n]*).*?```", r"\1", source)
    without_markup = re.sub(r"\]\(\S+?\)|```\w*|^ *\d+\. ", " ", source, flags=re.MULTILINE)
    assert set(re.findall(r"\w+", without_markup)) <= set(re.findall(r"\w+", printed))
    joined = re.sub(r"\\\n *", "", printed)
    for command in list_shell_lines(source):
        assert f" {command}\n" in joined
    assert "](" not in printed
    assert "|---" not in printed


@every_page
def test_sections_have_the_anchors_of_links(name: str) -> None:
    anchors = {section.anchor for section in manual.load_page(name).sections}
    assert anchors == list_anchors(read_source(name))


def test_links_become_commands() -> None:
    assert not_prose("(`imagegen docs certificates renew`)") in print_docs(
        "production", columns=100
    )
    assert "(`imagegen docs examples/release.yaml`)" in print_docs("install-etcd")


def test_links_within_a_page_are_commands_only_if_their_section_is_not_printed() -> None:
    command = "`imagegen docs recovery former-members-return`"
    assert command not in print_docs("recovery")
    assert command in print_docs("recovery", "one-survivor")


def test_a_section_is_found_by_its_heading_and_has_its_subsections() -> None:
    printed = print_docs("troubleshooting", "On", "the", "console")
    assert printed == print_docs("docs/troubleshooting.md", "on-the-console")
    assert printed.startswith(not_prose("On the console\n"))
    assert not_prose("The console shows none of these lines") in printed
    assert not_prose("In etcd's log") not in printed


def test_yaml_is_not_indented_even_in_a_list() -> None:
    assert "\nbackup:\n  repository: " in print_docs("backups", "set-up")


def test_examples_are_printed_unchanged() -> None:
    path = "examples/terraform/main.tf"
    assert print_docs(path) == (ROOT / path).read_text(encoding="utf-8")


def test_wide_tables_become_lists() -> None:
    rows = [("name", "size", "use"), ("alpha", "1", "the first of three"), ("beta", "", "none")]
    assert format_table(rows, 40).splitlines() == [
        "name   size  use",
        "-----  ----  ------------------",
        "alpha  1     the first of three",
        "beta         none",
    ]
    assert format_table(rows, 24).splitlines() == [
        "name",
        "----",
        "alpha",
        "    size: 1",
        "    use: the first of",
        "      three",
        "beta",
        "    use: none",
    ]


def test_search_lists_headings_first_and_its_commands_work() -> None:
    printed = print_docs("--search", "Survivor", "one")
    commands = [line.split()[2:] for line in printed.splitlines() if not line.startswith(" ")]
    assert commands[0] == ["recovery", "one-survivor"]
    assert len(commands) > 1
    for arguments in commands:
        assert "survivor" in print_docs(*arguments).lower()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "status", "advice"),
    [
        (["recovry"], 1, "imagegen docs recovery"),
        (["install"], 1, "imagegen docs getting-started install"),
        (["renew"], 1, "imagegen docs certificates renew"),
        (["../README"], 1, "--search"),
        (["examples/../pyproject.toml"], 1, "hint:"),
        (["recovery", "survivor"], 1, "one-survivor"),
        (["--search", "xyzzy(["], 1, "fewer words"),
        (["--search", " "], 2, "words to search for"),
    ],
)
def test_mistakes_are_explained(
    arguments: list[str], status: int, advice: str, tmp_path: Path
) -> None:
    run = Run("docs", *arguments, cwd=tmp_path)
    assert (run.status, run.out) == (status, "")
    assert advice in run.err


def test_the_search_prefers_phrases_and_whole_words():
    matches = manual.search_pages(map(manual.load_page, manual.find_pages()), "start over")
    assert matches[0].section.anchor == "start-over"
    assert all(re.search("(?i)start.over", match.passage) for match in matches[1:10])


def test_a_picture_is_printed_as_its_description(tmp_path):
    text = Run("docs", "concepts", cwd=tmp_path).out
    assert ("-->" in text, not_prose("cluster begins as a draft") in " ".join(text.split())) == (
        False,
        True,
    )


def test_an_example_program_is_printed_unchanged(tmp_path):
    name = "examples/api/create_on_proxmox.py"
    assert Run("docs", name, cwd=tmp_path).out == (ROOT / name).read_text()
