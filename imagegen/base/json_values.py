"""Convert frozen values to JSON and back, by the annotations of their fields."""

import json
from collections.abc import Mapping
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any, get_args, get_origin, get_type_hints


def format_json(value: object) -> str:
    """Return a value as JSON. Fields that have their default are left out."""
    return json.dumps(value, default=_list_fields, indent=1) + "\n"


def _list_fields(value: Any) -> dict[str, Any]:
    contents = ((item, getattr(value, item.name)) for item in fields(value))
    return {item.name: content for item, content in contents if content != item.default}


def parse_json[T](kind: type[T], text: str) -> T:
    """Return the value of this type that a text describes. Unknown fields are ignored.

    Raises:
        ValueError: the text is not JSON, or does not fit the type.
    """
    value: T = _convert(kind, json.loads(text), "the document")
    return value


def _convert(kind: Any, content: Any, name: str) -> Any:
    origin, arguments = get_origin(kind), get_args(kind)
    if type(None) in arguments:
        return None if content is None else _convert(arguments[0], content, name)
    if is_dataclass(kind) and isinstance(content, dict):
        return _create(kind, content)
    if origin is Mapping and isinstance(content, dict):
        return {key: _convert(arguments[1], item, key) for key, item in content.items()}
    if origin is tuple and isinstance(content, list):
        return tuple(_convert(arguments[0], item, name) for item in content)
    if origin is None and isinstance(content, str | int) and issubclass(kind, type(content)):
        return kind(content)  # for an enumeration, this checks the value
    raise ValueError(f"{name} has the wrong type")


def _create(kind: Any, content: Mapping[str, Any]) -> Any:
    for item in fields(kind):
        if item.name not in content and item.default is item.default_factory is MISSING:
            raise ValueError(f"{item.name} is missing")
    present = ((name, hint) for name, hint in _get_hints(kind).items() if name in content)
    return kind(**{name: _convert(hint, content[name], name) for name, hint in present})


_get_hints = cache(get_type_hints)
