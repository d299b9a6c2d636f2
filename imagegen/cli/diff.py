"""``imagegen diff``: show what a build would change."""

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.build_report import format_changed_files
from imagegen.cli.hints import select_output
from imagegen.cli.inputs import OUT, PKI, load_spec_and_options
from imagegen.cli.output import print_message, print_problems
from imagegen.documents.output_names import MANIFEST
from imagegen.output.artifacts import FileChanges
from imagegen.output.changes import Change, ChangeEffect
from imagegen.output.comparison import Comparison, compare_cluster


def diff(
    spec: parameters.Spec,
    output: Annotated[
        Path, typer.Argument(metavar="OUT", help="Output of the last build: OUT or OUT/CLUSTER.")
    ] = OUT,
    pki: parameters.Pki = PKI,
    templates: parameters.Templates = None,
    as_json: parameters.Json = False,
    exit_code: Annotated[
        bool,
        typer.Option("--exit-code", help="Exit with status 2 if a build would change anything."),
    ] = False,
    ignore_output: Annotated[
        bool,
        typer.Option(
            "--ignore-output",
            help="Compare only with the store's record of the last build, as on a new CI runner.",
        ),
    ] = False,
    now: parameters.Now = None,
    ca_passphrase_file: parameters.PassphraseFile = None,
    ca_signer: parameters.CaSigner = None,
) -> None:
    """Show what a build would change, and how that affects running members.

    This compares the output of the last build with what a new build with the same options
    would write.
    """
    loaded, options = load_spec_and_options(
        spec,
        now,
        ca_passphrase_file,
        ca_signer=ca_signer,
        pki=pki,
        output=output,
        templates=templates,
    )
    options = replace(options, for_running_cluster=True)
    if output.name == loaded.spec.cluster and (output / MANIFEST).exists():
        select_output(output := output.parent)
        options = replace(options, output=output)
    print_problems(loaded.problems)
    comparison = compare_cluster(loaded, options)
    if ignore_output:
        comparison = replace(comparison, files=FileChanges())
    if as_json:
        print(json.dumps(comparison.to_json(), indent=2))
    elif comparison:
        _print_comparison(comparison, len(loaded.spec.members))
    elif ignore_output:
        print_message(f"{spec}: no change since the last build")
    else:
        print_message(f"{output / loaded.spec.cluster}: a build would change nothing")
    if comparison and exit_code:
        raise typer.Exit(2)


def _print_comparison(comparison: Comparison, members: int) -> None:
    for name in comparison.removed_members:
        print_message(f"{name}: no longer a member; `imagegen build --force` removes its files")
    members_by_change: dict[Change, list[str]] = {}
    for change in comparison.changes:
        members_by_change.setdefault(replace(change, member=""), []).append(change.member)
    for effect in ChangeEffect:
        changes = [change for change in members_by_change if change.effect is effect]
        if changes:
            print_message(f"Effect: {effect}")
        for change in changes:
            names = members_by_change[change]
            affected = "all" if len(names) == members > 1 else ", ".join(names)
            print_message("\n".join(_format_change(change, affected)), wrap=False)
    if comparison.files:
        print_message("Files that a build would write or remove:")
    for line in format_changed_files(comparison.files):
        print_message(line)


def _format_change(change: Change, members: str) -> Iterator[str]:
    subject = f"{change.what} ({members})" if members else change.what
    if "\n" in change.after:
        yield f"  {subject}"
        yield from (f"    {line}" for line in change.after.splitlines())
    else:
        yield f"  {subject}: {change.before or 'none'} -> {change.after or 'none'}"
