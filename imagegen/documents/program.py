"""Join modules of `imagegen.on_member` into the one file that runs on a member.

The hook that builds the wheel also uses this module, so it imports only the standard library.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Collection
from functools import cache
from pathlib import Path

from imagegen._version import __version__

PACKAGE = "imagegen.on_member"
SOURCES = Path(__file__).parents[1] / "on_member"
#: In a wheel: each shortened module by the checksum of its source. Shortening them would take a
#: quarter of a build's time.
SHORTENED = SOURCES / "shortened.json"
#: Modules that a program gets only on request, although other modules import them.
OPTIONAL = frozenset(
    {"alone", "data_disk", "disk_order", "keys", "packages", "release", "scrub", "snapshot"}
)
#: The entry point of the program in every seed. Only its modules get short names.
FIRST_BOOT = "firstboot"
#: The module with the types of configurations and results, which no program needs.
CONTRACT = "contract"
#: Imports that only annotations need.
_FOR_ANNOTATIONS = ("from __future__ ", "from collections.abc ", "from typing import Any")
#: With -I, Python ignores the directories and the PYTHON variables of the user who starts it.
_HEAD = f"#!/usr/bin/python3 -I\n# imagegen {__version__}; with comments: imagegen/on_member\n"


@cache
def join_program(entry: str, optional: frozenset[str] = OPTIONAL) -> str:
    """Return the program of an entry point, with these optional modules."""
    read = read_module_for_seed if entry == FIRST_BOOT else read_module
    modules = [read(name) for name in list_modules(entry, optional)]
    lines = [line for module in modules for line in module.splitlines(keepends=True)]
    imports = {line for line in lines if _is_import(line)}
    needed = [
        line for line in imports if not line.startswith((f"from {PACKAGE}.", *_FOR_ANNOTATIONS))
    ]
    return "".join((_HEAD, *sorted(needed), *(line for line in lines if line not in imports)))


def list_modules(entry: str, optional: Collection[str] = OPTIONAL) -> list[str]:
    """Return the modules of a program, each after those that it imports."""
    modules: list[str] = []

    def add(name: str) -> None:
        if name in (*modules, CONTRACT) or (name in OPTIONAL and name not in optional):
            return
        for line in read_module(name).splitlines():
            if line.startswith(f"from {PACKAGE}."):
                add(line.removeprefix(f"from {PACKAGE}.").partition(" ")[0].rpartition(".")[2])
        modules.append(name)

    add(entry)
    return modules


def _is_import(line: str) -> bool:
    """Tell whether a line is an import at the top level. Shortened, each has exactly one line."""
    return line.startswith(("import ", "from "))


@cache
def list_sources() -> dict[str, Path]:
    """Return the file of each module by its name, which is unique among all folders."""
    return {path.stem: path for path in sorted(SOURCES.glob("*/[!_]*.py"))}


@cache
def read_module(name: str) -> str:
    """Return a module without comments, docstrings and annotations."""
    source = list_sources()[name].read_text(encoding="utf-8")
    if short := _load_shortened().get(_compute_checksum(source)):
        return short
    from imagegen.documents.shorten import shorten

    return shorten(source)


@cache
def read_module_for_seed(name: str) -> str:
    """Return a module as `read_module` does, but with short names for local variables."""
    source = read_module(name)
    if short := _load_shortened().get(_compute_checksum(source)):
        return short
    from imagegen.documents.short_names import shorten_local_names

    return shorten_local_names(source)


def shorten_all_modules() -> str:
    """Return the content of SHORTENED."""
    shortened = {
        path.read_text(encoding="utf-8"): read_module(name) for name, path in list_sources().items()
    }
    shortened |= {
        read_module(name): read_module_for_seed(name) for name in list_modules(FIRST_BOOT)
    }
    return json.dumps({_compute_checksum(source): short for source, short in shortened.items()})


@cache
def _load_shortened() -> dict[str, str]:
    return json.loads(SHORTENED.read_text(encoding="utf-8")) if SHORTENED.exists() else {}


def _compute_checksum(source: str) -> str:
    return f"{len(source)}-{zlib.crc32(source.encode()):08x}"
