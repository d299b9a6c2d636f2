"""``imagegen schema``: print the JSON Schema of the spec or of --json output."""

import json
from enum import StrEnum
from typing import Annotated, Self

import typer

from imagegen.base.package_files import load_schema
from imagegen.specification.reference import format_spec_reference, spec_schema


class SchemaName(StrEnum):
    """The published schemas: their names, and their files in the package."""

    file: str

    def __new__(cls, name: str, file: str) -> Self:  # noqa: D102
        schema = str.__new__(cls, name)
        schema._value_, schema.file = name, file
        return schema

    SPEC = "spec", ""  # generated from the code
    RESULT = "result", "documents/result"
    CHECK = "check", "inspection/check"
    DIFF = "diff", "builder/compare"
    DIFF_MEMBERS = "diff-members", "operations/drift/differences"
    INSPECT = "inspect", "inspection/seed/report"
    INSPECT_FILE = "inspect-file", "inspection/seed/file"
    TARGETS = "targets", "targets/target"
    STATUS = "status", "health/status"
    UPGRADE = "upgrade", "operations/upgrade"
    ROLLOUT = "rollout", "rollout/rollout"
    CERTS_LIST = "certs-list", "operations/certs/certificates"
    STORE_HISTORY = "store-history", "store/history"
    LAB_IMAGES = "lab-images", "lab/images"


def schema(
    document: Annotated[
        SchemaName,
        typer.Argument(metavar="[DOCUMENT]", help=f"Document: {', '.join(SchemaName)}."),
    ] = SchemaName.SPEC,
    markdown: Annotated[
        bool,
        typer.Option("--markdown", help="Print a Markdown reference of the spec's settings."),
    ] = False,
) -> None:
    """Print a JSON Schema.

    Editors can check a cluster spec with the default schema. The others are for scripts: they
    describe a member's result.json, and what each command prints with --json.
    """
    if markdown:
        print(format_spec_reference(), end="")
        return
    if document is SchemaName.SPEC:
        content = spec_schema()
    else:
        content = load_schema(document.file)
    print(json.dumps(content, indent=2))
