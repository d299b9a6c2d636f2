"""Describe commands, and the documents that scripts read, as JSON.

A description has one entry for each option, argument or field. In later versions, ``true`` must
stay ``true``, text must stay the same, and lists must not lose an item.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

Entry = dict[str, Any]
Entries = dict[str, Entry]
#: Runs ``imagegen`` with these arguments, and returns its exit status and standard output.
Run = Callable[..., tuple[int, str]]

SPEC = """\
cluster: a
members: [{name: a-1, address: 192.0.2.1}]
pki: {algorithm: ed25519}
"""
#: Specs and a seed for the calls below.
FILES = {
    "cluster.yaml": SPEC,
    "changed.yaml": f"{SPEC}hosts: [{{address: 192.0.2.9, names: [b]}}]\n",
    "invalid.yaml": "cluster: a\n",
    "damaged/meta-data": "instance-id: a\n",
    "damaged/user-data": "#cloud-config\nusers: [",
}
#: Calls that need no running cluster, in this order.
CALLS = (
    "check cluster.yaml",
    "check invalid.yaml",
    "check damaged",
    "build",
    "build invalid.yaml",
    "build cluster.yaml --existing-store",
    "build cluster.yaml --dry-run",
    "build cluster.yaml --target unknown",
    "build cluster.yaml --for kubeadm",
    "build changed.yaml",
    "check cluster.yaml out",
    "diff cluster.yaml --exit-code",
    "diff changed.yaml",
    "diff changed.yaml --exit-code",
    "inspect out/a/members/a-1/seed.iso",
    "inspect damaged",
    "inspect missing",
    "render cluster.yaml --member a-1",
    "render cluster.yaml --member b",
    "store history cluster.yaml",
    "store history invalid.yaml",
    "unknown",
)


def describe_commands() -> Entries:
    """Describe the options of all commands by name, and the arguments by position."""
    from typer import Context
    from typer.main import get_command

    from imagegen.cli.entry import app

    entries: Entries = {}

    def add(words: str, command: Any) -> None:
        entries[words] = {}
        arguments = [item for item in command.params if item.param_type_name == "argument"]
        for parameter in command.params:
            names = parameter.opts
            if parameter in arguments:
                names = [f"argument {arguments.index(parameter) + 1}"]
            entries.update((f"{words} {name}", _describe_parameter(parameter)) for name in names)
        for name in getattr(command, "commands", ()):
            add(f"{words} {name}", command.resolve_command(Context(command), [name])[1])

    add("imagegen", get_command(app))
    return entries


def _describe_parameter(parameter: Any) -> Entry:
    return {
        "optional": not parameter.required,
        "repeatable": parameter.nargs == -1 or getattr(parameter, "multiple", False),
        "kind": "flag" if getattr(parameter, "is_flag", False) else "value",
        "choices": list_choices(parameter),
    }


def list_choices(parameter: Any) -> list[str]:
    """Return the values that a parameter accepts; an empty list if they are not limited."""
    return [str(choice) for choice in parameter.type_descriptor.choices or ()]


def describe_calls(run: Run) -> Entries:
    """Create the files, run the calls, and return their exit statuses."""
    for name, text in FILES.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    return {call: {"status": str(run(*call.split())[0])} for call in CALLS}


def describe_documents(run: Run, checkout: Path) -> Entries:
    """Describe the spec, the output of ``--json``, and the manifest that the calls have written."""
    from imagegen.cli.commands.schema import SchemaName

    entries = _describe_json("manifest.json", json.loads(Path("out/a/manifest.json").read_text()))
    for document in SchemaName:
        schema = json.loads(run("schema", document)[1])
        entries |= _describe_schema(document, schema, schema.get("$defs", {}))
    entries["status.problems[].kind"]["choices"] = _list_states_and_kinds(checkout)
    return entries


def _describe_json(path: str, value: Any) -> Entries:
    """Describe the fields of a document. In a manifest, the names of files are fields, too."""
    items = value.items() if isinstance(value, dict) else ()
    nested = [(f"{path}.{name}", item) for name, item in items]
    if isinstance(value, list):
        nested = [(f"{path}[]", item) for item in value]
    entries: Entries = {path: {"always": True}}
    for name, item in nested:
        entries |= _describe_json(name, item)
    return entries


def _describe_schema(path: str, schema: Mapping[str, Any], shared: Mapping[str, Any]) -> Entries:
    """Describe the fields in a JSON Schema. Users write specs, and read all other documents."""
    if reference := schema.get("$ref"):
        return _describe_schema(path, shared[reference.removeprefix("#/$defs/")], shared)
    entries: Entries = {path: {"choices": list(map(str, schema.get("enum", ())))}}
    for name, field in schema.get("properties", {}).items():
        entries |= _describe_schema(f"{path}.{name}", field, shared)
        required = name in schema.get("required", ())
        is_input = path.startswith("spec")
        entries[f"{path}.{name}"] |= (
            {"optional": not required} if is_input else {"always": required}
        )
    for key, suffix in (("items", "[]"), ("additionalProperties", ".*")):
        if isinstance(schema.get(key), dict):
            entries |= _describe_schema(path + suffix, schema[key], shared)
    for alternative in (*schema.get("anyOf", ()), *schema.get("oneOf", ())):
        entries = _describe_schema(path, alternative, shared) | entries
    return entries


def _list_states_and_kinds(checkout: Path) -> list[str]:
    """Return the names in the tables of the page about troubleshooting, which tests compare."""
    pages = (checkout / "docs/troubleshooting.md", checkout / "examples/TROUBLE.md")
    page = next(page for page in pages if page.exists())
    cells = re.findall(r"^\| (`[a-z-]+`(?:, `[a-z-]+`)*) \|", page.read_text(), re.MULTILINE)
    return [name for cell in cells for name in re.findall(r"[a-z-]+", cell)]


def find_breaks(old: Entries, new: Entries) -> Iterator[str]:
    """Yield what a script that was written for the old version cannot use any more."""
    for name, before in old.items():
        after = new.get(name)
        if after is None:
            yield f"{name} is missing"
            continue
        for key, value in before.items():
            if isinstance(value, list):
                yield from (
                    f"{name}: {item} is missing" for item in value if item not in after[key]
                )
            elif value is not False and after[key] != value:
                yield f"{name}: {key} is now {after[key]}"
    for name, entry in new.items():
        parent = re.split(r" (?=-|argument )|\.(?=[^.]+$)", name)[0]
        if name not in old and parent in old and entry.get("optional") is False:
            yield f"{name} is required"
