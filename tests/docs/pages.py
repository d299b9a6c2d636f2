"""Find the pages of the documentation, and extract links, commands and paths from them."""

import re
import shlex
import textwrap
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from imagegen.cli import manual
from imagegen.specification.reference import format_spec_reference
from tests.conftest import ROOT, TEMPLATES
from tests.docs.cli_reference import write_cli_reference
from tests.docs.findings import insert_findings
from tests.docs.template_variables import insert_variables
from tests.docs.user_data import insert_bootcmd, insert_user_data

#: Pages that `make docs` writes.
GENERATED: Mapping[str, Callable[[], str]] = {
    "docs/cli.md": write_cli_reference,
    "docs/spec.md": format_spec_reference,
    "docs/seeds.md": partial(insert_bootcmd, ROOT / "docs/seeds.md"),
    "docs/first-boot.md": partial(insert_user_data, ROOT / "docs/first-boot.md"),
    "docs/troubleshooting.md": partial(insert_findings, ROOT / "docs/troubleshooting.md"),
    "cloud_init_templates/README.md": partial(insert_variables, TEMPLATES / "README.md"),
}
#: Folders of the repository; a path that begins with one of them must exist.
_FOLDERS = ("docs", "examples", "packer", "tests", "imagegen", "cloud_init_templates", ".ci")
_FENCE = re.compile(r"^( *)```(\w*)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
_INLINE = re.compile(r"`([^`\n]+)`")
_LINK = re.compile(r"\]\(([^)\s]+)\)")
#: What ends a command in a line of a shell.
_END = {"&&", "||", "|", ";", ">", "<"}


def find_pages() -> list[Path]:
    """Return every document, relative to the repository."""
    pages = [*ROOT.glob("*.md"), ROOT / "tests/README.md"]
    for folder in ("docs", "examples", "packer", "cloud_init_templates"):
        pages += (ROOT / folder).rglob("*.md")
    return sorted(path.relative_to(ROOT) for path in pages)


def read(page: Path) -> str:
    """Return a document's text."""
    return (ROOT / page).read_text(encoding="utf-8")


def list_links(text: str) -> list[str]:
    """Return the targets of all links and pictures."""
    return _LINK.findall(_INLINE.sub("", _FENCE.sub("", text)))


def list_anchors(text: str) -> set[str]:
    """Return the anchors that GitHub gives to the headings."""
    names: set[str] = set()
    for heading in re.findall(r"^#+ (.*)$", _FENCE.sub("", text), re.MULTILINE):
        plain = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading).lower()
        anchor = re.sub(r"[^\w\- ]", "", plain).replace(" ", "-")
        number = 0
        while (f"{anchor}-{number}" if number else anchor) in names:
            number += 1
        names.add(f"{anchor}-{number}" if number else anchor)
    return names


def list_shell_lines(text: str) -> Iterator[str]:
    """Yield each command line in a code block, without its prompt and its line breaks."""
    for _, language, block in _FENCE.findall(text):
        if language in ("console", "sh"):
            joined = re.sub(r"\\\n *", "", block)
            yield from re.findall(r"^ *(?:[\w-]*[$#] )(.*)$", joined, re.MULTILINE)
    yield from re.findall(r"^    (?:[\w-]*[$#] )(.*)$", _FENCE.sub("", text), re.MULTILINE)


def split_sections(text: str) -> dict[str, str]:
    """Return the text of each section of the second level, by its heading."""
    return dict(section.split("\n", 1) for section in text.split("\n## ")[1:])


def list_blocks(text: str) -> Iterator[tuple[str, str]]:
    """Yield the language and the content of each code block."""
    for _, language, block in _FENCE.findall(text):
        yield language, textwrap.dedent(block)


def list_inline_code(text: str) -> list[str]:
    """Return all inline code."""
    return _INLINE.findall(_FENCE.sub("", text))


def find_calls(program: str, line: str) -> Iterator[list[str]]:
    """Yield the arguments of each call of a program in a line of a shell."""
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = list(lexer)
    for start, word in enumerate(words):
        if word == program and (start == 0 or words[start - 1] in _END | {"(", "&", "do"}):
            rest = words[start + 1 :]
            end = next((i for i, word in enumerate(rest) if word in _END | {")"}), len(rest))
            yield rest[:end]


def list_repository_paths(text: str) -> Iterator[str]:
    """Yield inline code that is a path in the repository."""
    for word in list_inline_code(text):
        if re.fullmatch(r"[\w./*-]+", word) and word.split("/")[0] in _FOLDERS and "/" in word:
            yield word


def read_section(page: str, heading: str) -> str:
    """Return the text below a heading of a page, with its subsections."""
    text = read(Path(manual.find_pages()[page]))
    start = re.search(rf"^(#+) {re.escape(heading)}\n", text, re.MULTILINE)
    assert start, f"{page} does not have the section {heading}"
    rest = text[start.end() :]
    outside_code = _FENCE.sub(lambda block: " " * len(block[0]), rest)
    end = re.search(rf"^#{{1,{len(start[1])}}} ", outside_code, re.MULTILINE)
    return rest[: end.start()] if end else rest


def read_named_section(hint: str) -> str:
    """Return the section of the manual that a hint names, without its subsections."""
    [(page, anchor)] = {*re.findall(r"`imagegen docs ([\w-]+) ([\w-]+)`", hint)}
    return read_section(page, anchor.replace("-", " ").capitalize()).partition("\n### ")[0]
