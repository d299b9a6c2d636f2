"""Render the targets' scripts and steps with Jinja. Users cannot replace these templates."""

import shlex
from functools import cache
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

# Do not escape for HTML: values pass through the filters for a shell.
_ENVIRONMENT = Environment(  # noqa: S701
    loader=FileSystemLoader(Path(__file__).with_name("scripts")),
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    keep_trailing_newline=True,
    comment_start_string="{##",  # the default is part of bash's ${#array[@]}
)
_ENVIRONMENT.filters.update(
    shell=shlex.quote,
    shell_words=shlex.join,
    yes_no=lambda value: "yes" if value else "no",
    required=lambda variable, hint: f"${{{variable}:?{hint}}}",
)
_compile = cache(_ENVIRONMENT.from_string)


def render_script(path: str, /, **values: object) -> bytes:
    """Render a file of the folder ``scripts``."""
    return _ENVIRONMENT.get_template(path).render(values).encode()


def render_steps(template: str, /, **values: object) -> str:
    """Render a target's instructions."""
    return _compile(template).render(values)
