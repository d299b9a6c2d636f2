"""``imagegen targets``: list the platforms that a build supports."""

import json
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.output import print_message, print_table
from imagegen.cli.parameters import check_targets


def targets(
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="NAME...",
            help="Show details of these targets.",
            callback=check_targets,
            autocompletion=parameters.complete_targets,
        ),
    ] = None,
    as_json: parameters.Json = False,
) -> None:
    """List the platforms that `build --target` supports, or show their details."""
    from imagegen.targets.target import list_targets

    platforms = [t for t in list_targets().values() if not names or t.name in names]
    if as_json:
        print(json.dumps([target.to_json() for target in platforms], indent=2))
        return
    if not names:
        print_table(
            ("TARGET", "OUTPUT"), ((t.name, t.output.partition(". ")[0]) for t in platforms)
        )
        return
    for target in platforms:
        print_message(f"{target.name}: {target.output}")
        print_message(f"  use: {target.instructions}")
        print_message(f"  encoding: {target.encoding}; size limit: {target.limit or 'none'}")
        print_message(f"  readable by: {target.readers}; default for --secrets: {target.secrets}")
        print_message(f"  source: {target.source}")
        if target.unverified:
            print_message(f"  not verified: {target.unverified}")
