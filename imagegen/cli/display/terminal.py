"""Prepare text for a terminal: make control characters visible, wrap it and colour it."""

import re
from collections.abc import Iterator
from typing import TextIO

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from imagegen.cli.command_list import COMMANDS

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

#: Programs that hints name without backticks.
_PROGRAMS = (
    "apt|apt-get|cat|cd|chmod|chown|cloud-init|cp|curl|etcdctl|etcdutl|git|journalctl|kubeadm|"
    "kubectl|mkdir|mv|openssl|pip|restic|rm|scp|sh|ssh|ssh-add|ssh-keygen|sudo|systemctl|tar|virsh"
)
#: A word for a shell, or a text in backticks. An apostrophe does not begin a quotation.
_WORD = r"(?:`[^`]*`|(?<!\w)'[^']*'|\S)+"
#: The next word, unless the last one has ended a clause or this one begins a remark.
_ARGUMENT = rf"(?<![,;:])(?<![^ .]\.) (?!\(){_WORD}"
_IMAGEGEN = rf"imagegen (?:{'|'.join(COMMANDS)})(?= )"
_OTHER_PROGRAM = rf"(?:^|(?<=: )|(?<=[Rr]un ))(?:[A-Z_]+=\S+ )*(?:{_PROGRAMS})(?= )"
_COMMAND = re.compile(rf"(?:{_IMAGEGEN}|{_OTHER_PROGRAM})(?:{_ARGUMENT})*")
#: The smallest parts of a line: a command, or a word. An option stays with its placeholder.
_PART = re.compile(rf"{_COMMAND.pattern}|--[a-z-]+ [A-Z]+\b\S*|{_WORD}")
#: The indentation of a line, with the number of a step.
_MARGIN = re.compile(r" *(?:\d+\. )?")
#: Commands and code below a numbered step are indented by at least this much.
CODE_INDENT = " " * 7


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


def wrap_text(text: str, width: int) -> str:
    """Return the text with lines of at most ``width`` columns.

    A command stays on one line, so that it can be pasted. A word or command that is too wide gets a
    line of its own. Indented code stays as it is.
    """
    lines = _join_continued_lines(text.split("\n"), width)
    return "\n".join(wrapped for line in lines for wrapped in _wrap_line(line, width))


def _join_continued_lines(lines: list[str], width: int) -> list[str]:
    """Join an indented line that is too wide with the rest of its sentence."""
    joined = lines[:1]
    for line in lines[1:]:
        previous, text = joined[-1], line.lstrip()
        is_continued = 2 < len(line) - len(text) == len(_get_margin(previous))
        is_prose = not (_is_code(previous) or _is_code(line) or _COMMAND.match(text))
        is_open = not previous.endswith((".", ":"))
        if is_continued and is_prose and is_open and cell_len(previous) > width:
            joined[-1] = f"{previous} {text}"
        else:
            joined.append(line)
    return joined


def _wrap_line(line: str, width: int) -> Iterator[str]:
    margin = _get_margin(line)
    parts = _PART.findall(line[len(margin) :])
    if cell_len(line) <= width or _is_code(line) or not parts:
        yield line
        return
    current = margin + parts[0]
    for part in parts[1:]:
        if cell_len(f"{current} {part}") <= width:
            current += f" {part}"
        else:
            yield current
            current = " " * max(len(margin), 2) + part
    yield current


def _get_margin(line: str) -> str:
    match = _MARGIN.match(line)
    return match[0] if match else ""


def _is_code(line: str) -> bool:
    return line.startswith(CODE_INDENT)
