"""The pages and the tasks of the guide, as the manual's contents list them."""

import re
from dataclasses import dataclass
from pathlib import Path

from imagegen.cli import manual
from tests.docs.pages import list_inline_code, list_shell_lines, read, read_section

_CONTENTS = dict(manual.list_contents())
PAGES = {name: read(Path(manual.find_pages()[name])) for name, _ in _CONTENTS["Guide"]}
_DONE = re.compile(r"^You are done when .*", re.MULTILINE)


@dataclass(frozen=True)
class Task:
    """A task's text, from where the contents lead to the end of "You are done when"."""

    text: str

    @property
    def commands(self) -> list[str]:
        return list(list_shell_lines(self.text))

    @property
    def checks(self) -> list[str]:
        """Return the commands that "You are done when" names."""
        code = list_inline_code(_DONE.search(self.text)[0])
        return [command for command in code if command.startswith("imagegen ")]

    @property
    def proofs(self) -> list[str]:
        """Return the words that a step must have printed, by "You are done when"."""
        return re.findall(r"has printed `(.+?)`", _DONE.search(self.text)[0])


def _read_task(page: str, anchor: str = "") -> Task:
    heading = manual.find_sections(page, anchor)[1][0].heading
    rest = PAGES[page][PAGES[page].index(read_section(page, heading)) :]
    return Task(rest[: _DONE.search(rest).end()])


TASKS = {title: _read_task(*arguments.split()) for arguments, title in _CONTENTS["Tasks"]}
