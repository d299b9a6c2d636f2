"""Read the kinds of problems and events, so that slow tests do not depend on wording."""

import re

#: A kind in a printed problem, in a line of a member's script, or in JSON.
_KIND = re.compile(
    r'^(?:error|warning|note)\[([\w-]+)\]: | \[([\w-]+)\]$|"kind": "([\w-]+)"', re.MULTILINE
)


def list_kinds(output: str, *, about: str = "") -> list[str]:
    """Return the kinds in an output in their order, from the lines that contain ``about``."""
    lines = (line for line in output.splitlines() if about in line)
    return ["".join(groups) for line in lines for groups in _KIND.findall(line)]
