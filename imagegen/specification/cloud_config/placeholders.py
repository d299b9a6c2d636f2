"""Put a member's values into the operator's cloud-config.

No shell accepts a variable with a dot, so a placeholder cannot be mistaken for one.
"""

import re
from collections.abc import Mapping
from typing import Any

NAMES = ("name", "fqdn", "address", "cluster")
PLACEHOLDER_HINT = "For a member's values, write " + ", ".join(f"${{imagegen.{n}}}" for n in NAMES)
JINJA_HINT = (
    f"replace each `{{{{ ... }}}}` and `{{% ... %}}`. {PLACEHOLDER_HINT}."
    " Then remove the line `## template: jinja`"
)
#: A second dollar sign makes it ordinary text.
PLACEHOLDER = re.compile(r"(?P<escape>\$?)\$\{imagegen\.(?P<name>\w*)\}")


def fill_placeholders(value: Any, values: Mapping[str, str]) -> Any:
    """Return a copy of a cloud-config, or of a part of it, with these values in all its texts."""

    def substitute(match: re.Match[str]) -> str:
        if match["escape"]:
            return match[0][1:]
        return values.get(match["name"], match[0])

    if isinstance(value, str):
        return PLACEHOLDER.sub(substitute, value)
    if isinstance(value, Mapping):
        return dict(fill_placeholders(pair, values) for pair in value.items())
    if isinstance(value, list | tuple):
        return [fill_placeholders(item, values) for item in value]
    return value
