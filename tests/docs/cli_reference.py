"""Generate the reference page of the command line."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import typer
from typer.main import get_command

from imagegen.cli.entry import app

_INTRODUCTION = """\
# Commands

`imagegen COMMAND --help` prints the same text, with all options of the command.

| exit status | meaning |
|---|---|
| 0 | done |
| 1 | a problem, with an explanation |
| 2 | wrong usage; also a difference, with `imagegen diff --exit-code` |

| variable | instead of |
|---|---|
| `IMAGEGEN_CA_PASSPHRASE` | `--ca-passphrase-file` |
| `IMAGEGEN_CA_SIGNER` | `--ca-signer` |
| `IMAGEGEN_ETCD_PASSWORD` | `--password-file` |

This page is generated: `make docs` writes it.
"""
_HEADER = "| argument or option | default | |\n|---|---|---|"
#: An option that this many commands share is described only once.
_COMMON_FROM = 5


class Command(NamedTuple):
    """A command as the user types it, with Typer's description of it."""

    name: str
    summary: str
    command: Any


def find_commands(group: Any = None, prefix: str = "imagegen") -> Iterator[Command]:
    """Yield every command, in the order of the help."""
    group = group or get_command(app)
    context = typer.Context(group)
    for word in group.list_commands(context):
        summary = group.get_command(context, word).get_short_help_str(limit=200)
        _, command, _ = group.resolve_command(context, [word])
        if hasattr(command, "list_commands"):
            yield from find_commands(command, f"{prefix} {word}")
        else:
            yield Command(f"{prefix} {word}", summary, command)


def write_cli_reference() -> str:
    """Return the page: a table of all commands, and a section for each."""
    commands = list(find_commands())
    rows = [
        f"| [`{name}`](#{name.replace(' ', '-')}) | {summary} |" for name, summary, _ in commands
    ]
    table = "\n".join(["| command | |", "|---|---|", *rows])
    common = _find_common_options(commands)
    common_table = "\n".join(["\n## Common options\n", _HEADER, *common])
    sections = (_format_command(name, command, common) for name, _, command in commands)
    return "\n".join([_INTRODUCTION, table, common_table, *sections, ""])


def _find_common_options(commands: Sequence[Command]) -> dict[str, str]:
    """Return the name of each common option, by its row. A name has only its usual meaning."""
    counts = Counter(
        (parameter.opts[-1], _format_parameter(parameter))
        for _, _, command in commands
        for parameter in command.params
        if parameter.param_type_name == "option"
    )
    rows: dict[str, str] = {}
    for (name, row), count in counts.most_common():
        if count >= _COMMON_FROM:
            rows.setdefault(name, row)
    return {rows[name]: name for name in sorted(rows)}


def _format_command(name: str, command: Any, common: Mapping[str, str]) -> str:
    example = command.epilog.removeprefix("Example: ")
    text = f"\n## {name}\n\n{command.help}\n\n```console\n$ {example}\n```"
    rows = [_format_parameter(parameter) for parameter in command.params]
    if specific := [row for row in rows if row not in common]:
        text += "\n\n" + "\n".join([_HEADER, *specific])
    if shared := [f"`{common[row]}`" for row in rows if row in common]:
        text += f"\n\n[Common options](#common-options): {', '.join(shared)}."
    return text


def _format_parameter(parameter: Any) -> str:
    choices = "|".join(getattr(parameter.type, "choices", ()))
    value = parameter.metavar or choices or parameter.type.name.split()[0].upper()
    default = parameter.default
    names = ", ".join(f"`{name}`" for name in parameter.opts)
    if parameter.param_type_name == "argument":
        names = f"`{parameter.metavar or parameter.name.upper()}`"
    elif not parameter.is_flag:
        names += f" `{value}`"
    default_text = "" if default in (None, "", False) else f"`{default}`"
    meaning = " ".join((parameter.help or "").split())
    cells = (text.replace("|", "\\|") for text in (names, default_text, meaning))
    return f"| {' | '.join(cells)} |"
