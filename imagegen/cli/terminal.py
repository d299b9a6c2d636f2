"""Prepare text for a terminal: make control characters visible, wrap it and colour it.

Import this module only if there is a terminal, because rich slows down the start of a command.
"""

import re
from typing import TextIO

from rich.console import Console
from rich.text import Text

from imagegen.cli.wrapping import wrap_text

#: Characters that control a terminal or the direction of text, and bytes that are not UTF-8.
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")
#: The colour of each pattern. "healthy" is a state only after a name or in a table, and not in a
#: sentence such as "wait until it is healthy".
_COLOURS = {
    r"(?m)^error(?=[:\[])": "red",
    r"(?m)^warning(?=[:\[])": "yellow",
    r"(?m)^(?:note|hint)(?=[:\[])": "cyan",
    r"(?m)(?:^|(?<=[:;] )|(?<=\S  )|(?<=   ))healthy(?=$|[ :;])": "green",
    r"(?m)(?:^|(?<=[:;] )|(?<=  ))(?:not healthy|unreachable)(?=$|[ :;])": "red",
    r"(?<=  )(?:NO|RAISED)(?=  )": "red",
}


def format_for_terminal(text: str, file: TextIO, *, wrap: bool) -> str:
    """Return the text as the terminal at ``file`` should get it. rich honours NO_COLOR."""
    console = Console(file=file)
    text = escape_controls(text)
    with console.capture() as capture:
        coloured = colour_text(wrap_text(text, console.width) if wrap else text)
        console.print(coloured, end="", soft_wrap=True)
    return capture.get()


def escape_controls(text: str) -> str:
    r"""Return the text with an escape such as ``\x1b`` in place of each control character."""
    return _CONTROLS.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def colour_text(text: str) -> Text:
    """Return the text with its severities and states in colour. Nothing in it is read as markup."""
    coloured = Text(escape_controls(text))
    for pattern, colour in _COLOURS.items():
        coloured.highlight_regex(pattern, colour)
    return coloured
