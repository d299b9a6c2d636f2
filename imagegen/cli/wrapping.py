"""Wrap messages between words, and keep each command on one line so that it can be pasted."""

import re
from collections.abc import Iterator

from rich.cells import cell_len

from imagegen.cli.commands import COMMANDS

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


def wrap_text(text: str, width: int) -> str:
    """Return the text with lines of at most ``width`` columns.

    A word or command that is wider gets a line of its own. Indented code stays as it is.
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
