"""A reworded message fails here at once, and not hours later in a slow suite."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import MODULE_PATHS, ROOT
from tests.helpers.quotations import list_phrases, read_messages

#: Code that `make test` does not run completely, although it has no mark.
SLOW_PATHS = (
    *("first_boot/", "harness/", "kubernetes/", "machines/", "real_clients/", "real_etcd/"),
    *("client/test_client.py", "health/test_probe.py"),
)
SLOW_MARK = r"pytest\.mark\.(clients|crashes|etcd|kubernetes|programs)\b"
SOURCES = (
    *MODULE_PATHS,
    *ROOT.glob("cloud_init_templates/*.j2"),
    *ROOT.glob("imagegen/targets/scripts/*/*"),
    *ROOT.glob("packer/*/*.*"),
)


def find_slow_code(path: Path) -> Iterator[ast.AST]:
    """Yield a whole module, or its functions that are marked for a slow suite."""
    text, name = path.read_text(), path.relative_to(ROOT / "tests").as_posix()
    if name.startswith(SLOW_PATHS) or re.search(f"(?m)^pytestmark.*{SLOW_MARK}", text):
        yield ast.parse(text)
    elif re.search(SLOW_MARK, text):
        for node in ast.parse(text).body:
            marks = map(ast.unparse, getattr(node, "decorator_list", ()))
            if any(re.match(SLOW_MARK, mark) for mark in marks):
                yield node


@pytest.fixture(scope="module")
def messages() -> str:
    return "\n".join(read_messages(path) for path in SOURCES)


def test_slow_suites_quote_only_what_is_in_the_source(messages):
    missing = [
        f"{path.relative_to(ROOT)}:{line}: {phrase}"
        for path in sorted(ROOT.glob("tests/**/*.py"))
        for code in find_slow_code(path)
        for line, phrase in list_phrases(code)
        if phrase not in messages
    ]
    advice = "Check a kind or the state instead. Mark the text of other programs with not_prose()."
    assert not missing, "\n".join((advice, *missing))


def test_the_kinds_that_tests_expect_exist(messages):
    pattern = r'"([\w-]+)" (?:not )?in list_kinds|list_kinds\(.*\)\.count\("([\w-]+)"'
    tests = "".join(path.read_text() for path in ROOT.glob("tests/**/*.py"))
    expected = {"".join(groups) for groups in re.findall(pattern, tests)}
    assert expected
    assert expected - set(messages.splitlines()) == set()


@pytest.mark.parametrize(
    ("code", "phrases"),
    [
        ('"is lost" not in output', ["is lost"]),
        ('output.count(f"{name} has lost {count} of its keys")', ["has lost", "of its keys"]),
        ('re.search(r"demo-1 is at .* since then", output)', ["is at", "since then"]),
        ('raises(Error, match="too old")', ["too old"]),
        ('check(quote("too old"))', ["too old"]),
        ('not_prose("kept back") in output', []),
        ('put("key", "a value")', []),
    ],
)
def test_what_counts_as_a_quotation(code, phrases):
    assert [phrase for _, phrase in list_phrases(ast.parse(code))] == phrases
