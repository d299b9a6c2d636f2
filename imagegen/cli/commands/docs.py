"""``imagegen docs``: list, print and search the pages of the manual."""

import pydoc
import shutil
import sys
import textwrap
from typing import Annotated

import typer

from imagegen.base.problems import ImagegenError
from imagegen.cli import manual
from imagegen.cli.display.plain_text import format_sections, wrap

#: Longer lines are hard to read, and shorter ones leave too little space beside an indentation.
_WIDEST, _NARROWEST = 100, 40
_USAGE = """\
imagegen docs PAGE [SECTION]    print a page, or one section of it
imagegen docs --search WORDS    list the sections with all these words"""


def _complete_pages(incomplete: str) -> list[str]:
    names = (*manual.find_pages(), *manual.find_examples())
    return [name for name in names if name.startswith(incomplete)]


def docs(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[PAGE [SECTION]]",
            help="Name of a page or example file, optionally followed by a section heading.",
            autocompletion=_complete_pages,
        ),
    ] = None,
    search: Annotated[
        bool,
        typer.Option("-s", "--search", help="List the sections that contain all the given words."),
    ] = False,
) -> None:
    """List the pages of the manual, print one, or search them.

    The manual is part of imagegen, so this works offline. Example files are printed unchanged:
    redirect the output to save one. On a terminal, long pages use the program in PAGER.
    """
    width = max(_NARROWEST, min(shutil.get_terminal_size().columns, _WIDEST))
    if search:
        _print_matches(" ".join(words or ()), width)
    elif not words:
        _print_contents(width)
    elif words[0] in manual.find_examples():
        print(manual.read_file(words[0]), end="")
    else:
        page, sections = manual.find_sections(words[0], " ".join(words[1:]))
        _print_long_text(format_sections(page, sections, width))


def _print_contents(width: int) -> None:
    for heading, entries in manual.list_contents():
        print(f"{heading}:")
        name_width = max(len(name) for name, _ in entries)
        for name, subject in entries:
            start = f"  {name:{name_width}}  "
            print(wrap(subject, max(width, len(start) + _NARROWEST // 2), " " * len(start), start))
        print()
    print(_USAGE)


def _print_long_text(text: str) -> None:
    """Print a text. If it does not fit on the terminal, use the user's pager."""
    if sys.stdout.isatty() and text.count("\n") >= shutil.get_terminal_size().lines:
        pydoc.pager(f"{text}\n")
    else:
        print(text)


def _print_matches(query: str, width: int) -> None:
    if not query.strip():
        raise typer.BadParameter("specify the words to search for", param_hint="--search")
    matches = manual.search_pages(map(manual.load_page, manual.find_pages()), query)
    if not matches:
        raise ImagegenError(
            f"no section of the manual contains all of these words: {query!r}",
            hint="search for fewer words, or list the pages with `imagegen docs`",
        )
    for match in matches:
        print(match.page.format_command(match.section))
        if match.passage:
            print(wrap(textwrap.shorten(match.passage, 3 * width), width, indent="    "))
