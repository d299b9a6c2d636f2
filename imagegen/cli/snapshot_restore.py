"""``imagegen snapshot restore``: put a snapshot onto the machines of a running cluster."""

import sys
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.inputs import OUT, PKI, load_spec_and_options
from imagegen.cli.output import DRY_RUN, print_message, print_problems
from imagegen.documents.output_names import SCRIPT

if TYPE_CHECKING:
    from imagegen.day2.data.restore import RestoreScripts
    from imagegen.inputs.load import LoadedSpec
    from imagegen.inputs.options import Options, Start


def restore(
    spec: parameters.Spec,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="Snapshot to restore.")],
    ssh: parameters.Ssh = False,
    bump_revision: parameters.BumpRevision = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask first.")] = False,
    dry_run: parameters.DryRun = False,
    pki: parameters.Pki = PKI,
    output: parameters.Output = OUT,
    templates: parameters.Templates = None,
) -> None:
    """Replace the data of the running machines with a snapshot.

    The machines form a new cluster with new IDs and the same certificates; the old cluster does not
    need a quorum. Writes after the snapshot are lost. Each machine keeps its old data until you
    delete it. If this command is interrupted, run it again.
    """
    from imagegen.day2.data.restore import prepare_restore
    from imagegen.output.start import read_start

    if not (yes or dry_run or sys.stdin.isatty()):
        raise typer.BadParameter("without a terminal, this command requires --yes")
    loaded, options = load_spec_and_options(
        spec, None, pki=pki, output=output, templates=templates, dry_run=dry_run
    )
    start = read_start(loaded, options, file, bump_revision)
    names = ", ".join(member.name for member in loaded.spec.members)
    print_message(f"{file}: {start.snapshot.size} bytes, SHA-256 {start.snapshot.sha256}")
    print_message(f"This replaces the data on {names}. Clients lose all writes after the snapshot.")
    if dry_run:
        print_problems(prepare_restore(loaded, options, start).warnings)
        print_message(DRY_RUN)
        return
    if not yes:
        typer.confirm("Continue?", abort=True, err=True)
    if ssh:
        _restore_over_ssh(loaded, options, start)
    else:
        scripts = prepare_restore(loaded, options, start)
        print_problems(scripts.problems)
        _print_next_steps(scripts, file)


def _restore_over_ssh(loaded: "LoadedSpec", options: "Options", start: "Start") -> None:
    from imagegen.cli.rollout import open_rollout
    from imagegen.day2.data.restore import restore_over_ssh

    with open_rollout(loaded, options, yes=True, as_json=False) as rollout:
        restore_over_ssh(
            rollout,
            start,
            announce=lambda scripts: print_problems(scripts.problems),
            clock=partial(datetime.now, UTC),
        )
    print_message(f"restored {start.snapshot.path}: all members serve its data")


def _print_next_steps(scripts: "RestoreScripts", file: Path) -> None:
    for member in scripts.cluster.members:
        print_message(f"wrote {scripts.directory / member.name / SCRIPT}")
    print_message(f"""
The store now describes the new cluster. The members have not changed yet.

Next:
  1. Copy each directory in {scripts.directory} to its member, and {file} into it as snapshot.db.
  2. On one member after another, run there as root:
       sh {SCRIPT}
  3. Wait for the new cluster:
       imagegen status SPEC --wait 10m""")
