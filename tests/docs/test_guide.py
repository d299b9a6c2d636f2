"""The guide keeps its shape. tests/machines/guide.py follows its tasks."""

import ast
import re

import pytest

from tests.conftest import ROOT
from tests.docs.guide import PAGES, TASKS
from tests.docs.pages import list_shell_lines, read_section

CHANGES = re.compile(r"imagegen (apply|upgrade|reboot|member|certs re|snapshot restore|backup now)")


@pytest.mark.parametrize("page", PAGES)
def test_a_page_is_short_and_teaches_the_way_over_ssh(page):
    text = PAGES[page]
    assert len(text.split()) <= 1000
    assert not re.search(r"(?<![\d.])0\.\d+\.0|apply\.sh", text)
    assert not [
        line for line in list_shell_lines(text) if CHANGES.match(line) and "--ssh" not in line
    ]
    for cases in re.findall(r"\*\*Other cases:\*\*\n\n((?:\* .*\n)+)", text):
        assert len(cases.splitlines()) <= 5


@pytest.mark.parametrize("title", TASKS)
def test_a_task_begins_soon_and_has_few_commands(title):
    task = TASKS[title]
    assert len(task.text.partition("$ ")[0].split()) <= 100
    assert 1 <= len(task.commands) <= (7 if re.match("Create|Upgrade|Restore", title) else 4)


def test_the_sections_that_slow_tests_follow_exist():
    for path in (ROOT / "tests").rglob("*.py"):
        for arguments in re.findall(r'\bread_section(\("[^"]+", "[^"]+"\))', path.read_text()):
            assert read_section(*ast.literal_eval(arguments)), path
