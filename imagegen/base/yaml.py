"""Read and write YAML.

Untrusted YAML is read within limits, because aliases and brackets let a small file use much
memory. Values are written so that every YAML version reads them alike.
"""

import json
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, cast

import yaml

#: Maximum number of values in a document, counting those repeated by aliases. Reading a spec with
#: this many values takes a tenth of a second and some 15 MB.
MOST_NODES = 20_000

#: Maximum length of all texts in a spec, counting those repeated by aliases.
MOST_CHARACTERS = 16 * 2**20

#: Maximum levels of nesting; a spec has five.
DEEPEST = 100

LOADER = cast("type[yaml.SafeLoader]", getattr(yaml, "CSafeLoader", yaml.SafeLoader))
#: Text without characters that always need quotes. format_yaml_word() checks the rest.
_PLAIN = re.compile(r"[A-Za-z/](?:[ -+\--Z\\^-z|~]*[!-+\--Z\\^-z|~])?")
DUMPER: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


def load_trusted_yaml(text: str) -> Any:
    """Load YAML that imagegen wrote."""
    return yaml.load(text, Loader=LOADER)  # noqa: S506  # a safe loader


def load_untrusted_mapping(text: str | bytes) -> dict[Any, Any]:
    """Load a mapping from untrusted YAML. If the YAML has any other value, return an empty one.

    Raises:
        yaml.YAMLError: the text is not YAML, or is nested deeper than :data:`DEEPEST` levels.
        ValueError: a scalar does not fit its tag.
    """
    if is_nested_too_deeply(text):
        raise yaml.YAMLError("nested too deep")
    value = yaml.load(text, Loader=LOADER)  # noqa: S506  # a safe loader
    return value if isinstance(value, dict) else {}


def is_nested_too_deeply(text: str | bytes) -> bool:
    """Tell whether YAML is nested deeper than :data:`DEEPEST` levels.

    libyaml's composer is recursive: tens of thousands of brackets overflow the C stack and crash
    the process. This function uses only libyaml's parser, which is not recursive.
    """
    depth = 0
    try:
        for event in yaml.parse(text, Loader=LOADER):
            if isinstance(event, yaml.CollectionStartEvent):
                depth += 1
            elif isinstance(event, yaml.CollectionEndEvent):
                depth -= 1
            if depth > DEEPEST:
                return True
    except yaml.YAMLError, ValueError:
        pass  # the caller parses the text next, and then reports where it is not valid
    return False


def format_yaml_scalar(value: object) -> str:
    """Format a value on one line, quoted so that every YAML version reads the same value."""
    if isinstance(value, str):
        if value.isascii() and value.isprintable():
            return json.dumps(value)
        text = yaml.dump(
            value, Dumper=DUMPER, default_style='"', default_flow_style=True, width=2**31 - 1
        )
        return str(text).strip()
    if isinstance(value, Mapping):
        items = (f"{_format_key(key)}: {format_yaml_scalar(item)}" for key, item in value.items())
        return f"{{{', '.join(items)}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(format_yaml_scalar, value))}]"
    text = json.dumps(value)  # a number, true, false or null
    # YAML 1.1 reads 1e-05 as text.
    return text.replace("e", ".0e") if isinstance(value, float) and "." not in text else text


def format_yaml_word(value: object) -> str:
    """Format a value like `format_yaml_scalar`, but without quotes if no parser needs them."""
    if isinstance(value, str) and _is_plain(value):
        return value
    return format_yaml_scalar(value)


@lru_cache  # all members have the same paths and commands
def _is_plain(text: str) -> bool:
    return bool(
        _PLAIN.fullmatch(text)
        and not re.search(r":( |$)| #", text)
        and load_trusted_yaml(text) == text  # false for words such as yes or null
    )


def _format_key(value: object) -> str:
    """Format a key. A long key needs a question mark (YAML 1.1, 7.3.3, "simple keys")."""
    text = format_yaml_scalar(value)
    return text if len(text) < 1000 else f"? {text} "
