"""Find template placeholders that were not filled in."""

import re
from collections.abc import Iterator
from typing import Any

from imagegen.base.yaml import DEEPEST
from imagegen.inspection.seed.findings import Findings, sanitize_text
from imagegen.inspection.seed.limited_yaml import YamlDocument
from imagegen.specification.yaml_nodes import Path, format_path

#: Terraform and envsubst; Jinja and Go; ERB.
_PLACEHOLDER = re.compile(r"\$\{\s*[A-Za-z_]|%\{[ ~]|\{\{[ .\w-]|<%=")
#: Host names cannot contain these characters, so they also show notations such as $name and <name>.
_IN_HOST_NAME = re.compile(r"[$%@<{]|^__\w+__$")
_HOST_NAMES = ("hostname", "fqdn", "local-hostname")
#: Keys of commands, files and templates, in which a program on the machine expands such text.
_EXPANDED_LATER = re.compile(
    r"cmd|command|condition|conf|content|message|output|source|template|url|mirror|^apt$|_repos$"
)


def check_placeholders(document: YamlDocument, findings: Findings) -> None:
    """Warn about placeholders in values that cloud-init uses as they are."""
    for path in _find_placeholders(document.value, (), set()):
        findings.add_warning(
            f"{sanitize_text(format_path(path))} has a placeholder, which cloud-init does not "
            "replace",
            "fill in the template before you use it as a seed",
            document.find_mark(*path),
        )


def _find_placeholders(value: Any, path: Path, seen: set[int]) -> Iterator[Path]:
    if isinstance(value, list | dict):
        if id(value) in seen or len(path) > DEEPEST:  # an alias may refer to its own container
            return
        seen.add(id(value))
    if isinstance(value, str):
        is_host_name = len(path) == 1 and path[0] in _HOST_NAMES
        if (_IN_HOST_NAME if is_host_name else _PLACEHOLDER).search(value):
            yield path
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _find_placeholders(item, (*path, index), seen)
    elif isinstance(value, dict):
        for key, item in value.items():
            if not _EXPANDED_LATER.search(str(key)):
                yield from _find_placeholders(item, (*path, str(key)), seen)
