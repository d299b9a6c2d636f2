"""Describe the public Python API as JSON, and compare two descriptions."""

from __future__ import annotations

import ast
import collections.abc
import enum
import inspect
import sys
import typing
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from operator import attrgetter
from typing import Any

#: How many attributes are followed from the result of a function, as in ``built.warnings[0].what``.
#: At the last one, methods are left out: there, users read values.
DEPTH = 2
PACKAGE = "imagegen"

#: Describes a value. ``types`` are its classes, or those of the result if it can be called. Only
#: functions and methods have ``arguments``, and only strings of an enumeration have a ``value``.
Entry = dict[str, Any]


def describe_python_api(depth: int = DEPTH) -> dict[str, dict[str, Any]]:
    """Return the public names, and the attributes of the classes that users get from them."""
    import imagegen

    public = [name for name in sorted(imagegen.__all__) if not name.startswith("_")]
    names = {name: _describe_public(getattr(imagegen, name)) for name in public}
    arguments = [item for entry in names.values() for item in entry.get("arguments", {}).values()]
    classes: dict[str, dict[str, Entry]] = {}
    for level in range(1, depth + 1):
        attributes = (entry for entries in classes.values() for entry in entries.values())
        entries = [*names.values(), *arguments, *attributes]
        for name in {name for entry in entries for name in entry["types"]} - classes.keys():
            classes[name] = {
                attribute: entry
                for attribute, entry in _describe_class(_CLASSES[name]).items()
                if level < depth or "arguments" not in entry
            }
    return {"names": names, "classes": dict(sorted(classes.items()))}


#: The classes that entries refer to, by module and name.
_CLASSES: dict[str, type] = {}


def _describe_public(value: Any) -> Entry:
    """Describe a function or a class. To create a class is a call that returns it."""
    if not isinstance(value, type):
        return _describe_call(value)
    call = {} if issubclass(value, enum.Enum) else _describe_call(value.__init__, is_method=True)
    return call | {"types": _find_classes(value)}


def _describe_call(function: Any, *, is_method: bool = False) -> Entry:
    parameters = list(inspect.signature(function).parameters.values())[is_method:]
    hints = _get_type_hints(function)
    return {
        "arguments": {
            parameter.name: {
                "required": parameter.default is parameter.empty,
                "positional": parameter.kind is not parameter.KEYWORD_ONLY,
                "types": _find_classes(hints.get(parameter.name)),
            }
            for parameter in parameters
        },
        "types": _find_classes(hints.get("return")),
    }


def _describe_class(cls: type) -> dict[str, Entry]:
    """Describe the public attributes that the package gives to instances of a class."""
    names = {name for base in cls.__mro__ if _is_own(base) for name in vars(base)}
    return {
        name: _describe_attribute(cls, name)
        for name in sorted(names | _get_type_hints(cls).keys())
        if not name.startswith("_")
        and not isinstance(inspect.getattr_static(cls, name, None), classmethod)
    }


def _describe_attribute(cls: type, name: str) -> Entry:
    value = inspect.getattr_static(cls, name, None)
    if inspect.isfunction(value):
        return _describe_call(value, is_method=True)
    if isinstance(value, enum.Enum) and issubclass(cls, enum.Enum):  # not the default of a field
        return {"types": []} | ({"value": str(value)} if isinstance(value, str) else {})
    getter = getattr(value, "fget", None) or getattr(value, "func", None)  # of a property
    if isinstance(getter, attrgetter):  # an old name, see imagegen.base.values.renamed
        return _describe_attribute(cls, getter.__reduce__()[1][0])
    hints = _get_type_hints(getter) if inspect.isfunction(getter) else {}
    return {"types": _find_classes(hints.get("return", _get_type_hints(cls).get(name)))}


def _find_classes(annotation: Any) -> list[str]:
    """Return the package's classes in an annotation, also within containers and unions."""
    if typing.get_origin(annotation) is collections.abc.Callable:
        return []  # users only pass it on, as they do with the result of caller_as
    if arguments := typing.get_args(annotation):
        return [name for argument in arguments for name in _find_classes(argument)]
    if not isinstance(annotation, type) or not _is_own(annotation):
        return []
    name = f"{annotation.__module__}.{annotation.__qualname__}"
    _CLASSES[name] = annotation
    return [name]


def _is_own(value: Any) -> bool:
    return str(value.__module__).partition(".")[0] == PACKAGE


def _get_type_hints(value: Any) -> dict[str, Any]:
    """Return the annotations of a function or class, with their names resolved."""
    if _is_own(value):
        _import_types(value.__module__)
    return typing.get_type_hints(value)


@cache
def _import_types(module_name: str) -> None:
    """Run the imports of a module that are only for type checkers."""
    module = sys.modules[module_name]
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            exec(compile(ast.Module(node.body, []), module_name, "exec"), vars(module))


def find_breaks(old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[str]:
    """Yield what a program that was written for the old API lacks in the new one.

    Follow the same attributes in both, because classes can have other names.
    """
    queue = deque((name, entry, new["names"].get(name)) for name, entry in old["names"].items())
    for name, entry in old["names"].items():
        arguments = new["names"].get(name, {}).get("arguments", {})
        for argument, before in entry.get("arguments", {}).items():
            if argument in arguments:  # otherwise reported below
                queue.append((f"{name}({argument})", before, arguments[argument]))
    compared = set()
    while queue:
        path, before, after = queue.popleft()
        if after is None:
            yield f"{path} is missing"
            continue
        yield from _compare_entries(path, before, after)
        types = (tuple(before["types"]), tuple(after["types"]))
        if types in compared:
            continue
        compared.add(types)
        attributes = _merge_classes(new, after["types"])
        for name, entry in _merge_classes(old, before["types"]).items():
            queue.append((f"{path}.{name}", entry, attributes.get(name)))


def _merge_classes(api: Mapping[str, Any], types: Sequence[str]) -> dict[str, Entry]:
    """Return the attributes of all classes that a value can have."""
    return {name: e for cls in types for name, e in api["classes"].get(cls, {}).items()}


def _compare_entries(path: str, before: Entry, after: Entry) -> Iterator[str]:
    if before.get("value") != after.get("value"):
        yield f"{path} is now {after.get('value')!r}"
    if "arguments" not in before:
        if "arguments" in after:
            yield f"{path} is now a method"
        return
    old, new = before["arguments"], after.get("arguments", {})
    positions = [name for name, argument in new.items() if argument["positional"]]
    if "." in path:  # callers of a method do not name its first arguments
        old = dict(zip(positions, old.values(), strict=False)) | {
            name: argument for name, argument in old.items() if not argument["positional"]
        }
    for position, (name, argument) in enumerate(old.items()):
        if argument["positional"] and positions[position : position + 1] != [name]:
            yield f"{path} has no argument {name} at position {position + 1}"
        elif name not in new:
            yield f"{path} has no argument {name}"
    for name, argument in new.items():
        if argument["required"] and not old.get(name, {}).get("required"):
            yield f"{path} requires the argument {name}"
