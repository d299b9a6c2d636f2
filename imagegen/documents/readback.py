"""Parse rendered documents again and compare them with the intended settings.

Messages never quote a line of a document, because it may be part of a private key.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Any

import yaml

from imagegen.base.problems import ImagegenError

FAULTY_TEMPLATE = "faulty-template"
#: cloud-init's defaults for the keys of a file in write_files.
FILE_DEFAULTS = {"owner": "root:root", "permissions": "0644"}


def drop_file_defaults(file: Mapping[str, Any]) -> dict[str, Any]:
    """Return an entry of write_files without the keys that only repeat a default."""
    return {key: value for key, value in file.items() if (key, value) not in FILE_DEFAULTS.items()}


def check_rendered(
    name: str, text: str, parse: Callable[[str], Any], expected: Mapping[str, Any], hint: str = ""
) -> None:
    """Check that the result of a template has every expected setting. It may have others."""
    try:
        actual = parse(text) or {}
    except (yaml.YAMLError, ValueError) as error:
        mark = getattr(error, "problem_mark", None)
        raise ImagegenError(
            "the rendered output is not valid"
            + (f" YAML (error on line {mark.line + 1})" if mark else ""),
            where=name,
            hint="Quote each value with a Jinja filter, and do not end a comment with a backslash."
            f" {hint}",
            kind=FAULTY_TEMPLATE,
        ) from None
    if fault := next(_find_faults(actual, expected), ""):
        raise ImagegenError(fault, where=name, hint=hint, kind=FAULTY_TEMPLATE)


def _find_faults(actual: Any, expected: Mapping[str, Any]) -> Iterator[str]:
    if not isinstance(actual, dict):
        yield "the rendered output is not a YAML mapping"
        return
    for key, value in expected.items():
        if key not in actual:
            yield f"the rendered output does not contain {key}"
        elif key == "write_files":
            yield from _compare_files(actual[key], value)
        elif key in ("bootcmd", "runcmd") and isinstance(actual[key], list):
            if not set(map(_freeze, value)) <= set(map(_freeze, actual[key])):
                yield f"{key} lacks a required command"
        elif actual[key] != value:
            yield f"the rendered output has the wrong value for {key}"


def _compare_files(actual: Any, expected_files: list[dict[str, str]]) -> Iterator[str]:
    if not isinstance(actual, list) or not all(isinstance(file, dict) for file in actual):
        yield "write_files is not a list of files"
        return
    counts = Counter(str(file.get("path")) for file in actual)
    expected_counts = Counter(file["path"] for file in expected_files)
    entries = {_freeze(drop_file_defaults(file)) for file in actual}
    for file in expected_files:
        # Do not show the content, because it may be a private key.
        path = file["path"]
        if _freeze(drop_file_defaults(file)) not in entries:
            yield f"write_files: {path} is missing or different"
        if counts[path] > expected_counts[path]:
            yield f"write_files contains {path} more than once"


def _freeze(value: Any) -> Hashable:
    """Return a hashable form of a value, so that long lists can be compared as sets."""
    if isinstance(value, dict):
        return frozenset((key, _freeze(item)) for key, item in value.items())
    if isinstance(value, list):
        return tuple(map(_freeze, value))
    return value if isinstance(value, Hashable) else repr(value)


def parse_unit(text: str) -> dict[str, str]:
    """Return the settings of a unit by ``Section/Key``; the last one of each name counts.

    Continuation lines are not supported.
    """
    section, settings = "", {}
    for line in text.splitlines():
        line = line.strip()
        if line.startswith("[") and line.endswith("]"):
            section = line[1:-1]
        elif "=" in line and not line.startswith(("#", ";")):
            key, _, value = line.partition("=")
            settings[f"{section}/{key.strip()}"] = value.strip()
    return settings


def parse_hosts(text: str) -> dict[str, None]:
    """Return each host name with its address; several lines may have the same address."""
    lines = (line.partition("#")[0].split() for line in text.splitlines())
    return {f"{words[0]} {name}": None for words in lines for name in words[1:]}
