"""Ask a shell whether it can parse the commands of ``runcmd`` or ``bootcmd``.

cloud-init joins all entries to one script for /bin/sh, so an ``if`` may span several of them. The
shell stops at the first syntax error.
"""

import re
import shutil
import subprocess
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

#: Words that the shell takes literally. Most commands have no others, and do not need a shell.
_LITERAL = re.compile(
    r"(?!\s*(if|then|elif|else|fi|for|while|until|do|done|case|esac|in)\b)[\w \t./:=,+@%*-]*"
)
#: A comment, which is a syntax error if an earlier line has left a single quote open.
_QUOTE_PROBE = "# ' )"
#: The number of entries that are tried as the beginning of a fault, each with a run of the shell.
_MOST_TRIES = 50
_SECONDS = 10

_HINT = (
    "check the command's quotes, brackets and keywords; cloud-init uses /bin/sh, so if the command "
    "needs bash, write it as [bash, -c, COMMAND]"
)
_APOSTROPHE_HINT = "write an apostrophe as \\', or put the word in double quotes"


class CommandFault(NamedTuple):
    """A fault in the entry with this index. It does not quote the entry, which may be secret."""

    entry: int
    what: str
    hint: str


class _Rejection(NamedTuple):
    """A syntax error as the shell reports it. Lines are counted from 1."""

    line: int
    reason: str


def find_command_fault(commands: Sequence[object]) -> CommandFault | None:
    """Return the first entry that the shell cannot parse, or that swallows later entries."""
    # cloud-init quotes each word of a list.
    entries = [command if isinstance(command, str) else ":" for command in commands]
    if all(map(_LITERAL.fullmatch, entries)):
        return None
    # Two apostrophes in different entries are a valid pair of quotes for the shell.
    entries = [f"{text}\n{_QUOTE_PROBE}" if _has_apostrophe(text) else text for text in entries]
    if rejection := _parse(entries):
        return _explain(entries, rejection)
    # A here-document without an end is valid too. It takes in even a line that is never valid.
    if any("<<" in text for text in entries) and _is_open(entries):
        starts = [index for index, text in enumerate(entries[:-1]) if "<<" in text]
        for index in starts[:_MOST_TRIES]:
            if _is_open(entries[: index + 1]) and _is_open(entries[index:]):
                what = "has an unterminated here-document, which swallows all later commands"
                return CommandFault(
                    index, what, "put the closing delimiter on its own line, without indentation"
                )
    return None


def find_script_fault(script: str) -> str:
    """Return why the shell cannot parse a script, or an empty text."""
    rejection = None if _LITERAL.fullmatch(script) else _parse([script])
    return f"sh cannot parse this{rejection.reason}" if rejection else ""


def _has_apostrophe(text: str) -> bool:
    return bool(re.search(r"[a-zA-Z]'[a-zA-Z]", text))


def _is_open(entries: Sequence[str]) -> bool:
    return _parse([*entries, ")"]) is None


def _explain(entries: Sequence[str], rejection: _Rejection) -> CommandFault:
    """Find the entry in which a fault begins. The shell may notice it only in a later one."""
    first_lines = [*accumulate((text.count("\n") + 1 for text in entries), initial=1)]
    noticed = min(bisect_left(first_lines, rejection.line + 1), len(entries)) - 1
    suspects = [n for n in range(noticed, -1, -1) if not _LITERAL.fullmatch(entries[n])]
    index = next((n for n in suspects[:_MOST_TRIES] if not _parse(entries[:n])), noticed)
    if "word unexpected" in rejection.reason or '"(" unexpected' in rejection.reason:
        index = noticed  # the fault is in this entry, even if an earlier one has opened a block
    text = entries[index].removesuffix(f"\n{_QUOTE_PROBE}")
    # Without the probe and the other entries, the reason is the one that the user expects.
    line, reason = _parse([text]) or rejection._replace(line=0)
    is_inside = 0 < line <= text.rstrip().count("\n") + 1 and "\n" in text.strip()
    place = f"line {line} of this command" if is_inside else "this command"
    what = f"sh cannot parse {place}{reason}; later commands would not run"
    is_apostrophe = _has_apostrophe(text) and text.count("'") % 2
    return CommandFault(index, what, _APOSTROPHE_HINT if is_apostrophe else _HINT)


def _parse(entries: Sequence[str]) -> _Rejection | None:
    """Return the first syntax error, or None if there is none or no shell answers. Nothing runs."""
    # The members' /bin/sh is dash. Elsewhere it may be bash, which accepts more.
    shell = shutil.which("dash") or "/bin/sh"
    script = "".join(f"{text}\n" for text in entries).encode(errors="replace")
    try:
        done = subprocess.run(  # noqa: S603
            (shell, "-n"), input=script, capture_output=True, env={}, timeout=_SECONDS, check=False
        )
    except OSError, subprocess.TimeoutExpired:
        return None
    message = done.stderr.decode(errors="replace")
    line = re.search(r"\b([1-9][0-9]*): ", message)
    if done.returncode <= 0 or not line:
        return None
    # Only dash is known not to repeat the script in its message.
    reason = re.search(r"Syntax error: ([ -~]+)", message)
    return _Rejection(int(line[1]), f": {reason[1]}" if reason else "")
