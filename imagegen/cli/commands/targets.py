"""``imagegen targets``: list the platforms that a build supports."""

import json
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.display.output import print_message, print_table
from imagegen.cli.parameters import check_targets
from imagegen.targets.target import Target, list_targets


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
    platforms = [t for t in list_targets().values() if not names or t.name in names]
    if as_json:
        print(json.dumps([target.to_json() for target in platforms], indent=2))
        return
    if not names:
        rows = ((t.name, _describe_proof(t), t.output) for t in platforms)
        print_table(("TARGET", "PROOF", "OUTPUT"), rows)
        return
    for target in platforms:
        print_message(f"{target.name}: {target.describe_output()}")
        print_message(f"  proof: {target.describe_proof()}")
        if target.dead_end:
            print_message(
                f"  there is no known way to start a cluster on this platform: {target.dead_end}"
            )
        print_message(f"  use: {target.get_instructions()}")
        if target.data_disk_device:
            print_message(f"  data disk: {target.data_disk_device}")
        print_message(f"  encoding: {target.encoding}; size limit: {target.limit or 'none'}")
        print_message(f"  readable by: {target.readers}; default for --secrets: {target.secrets}")
        print_message(f"  source: {target.source}")
        if target.unverified:
            print_message(f"  not verified: {target.unverified}")


def _describe_proof(target: Target) -> str:
    return "no known way" if target.dead_end else target.describe_proof()
