"""``imagegen snapshot restore``: put a snapshot onto the machines of a running cluster."""

import sys
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from imagegen.base.problems import ImagegenError
from imagegen.base.wording import format_count
from imagegen.cli import parameters
from imagegen.cli.inputs import OUT, PKI, load_spec_and_options
from imagegen.cli.output import DRY_RUN, print_message, print_problems
from imagegen.cli.parameters import format_command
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
    start = read_start(loaded.spec, options, file, bump_revision)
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
        _print_next_steps(scripts, spec, file, options)


def _restore_over_ssh(loaded: "LoadedSpec", options: "Options", start: "Start") -> None:
    """Connect to all machines first, so that nothing changes if one of them is unreachable."""
    from imagegen.cli.rollout import open_rollout
    from imagegen.day2.data.restore import FORM_TIMEOUT, prepare_restore, restore_member
    from imagegen.day2.upgrade import check_health
    from imagegen.live.expected import ExpectedCluster
    from imagegen.live.report import save_observation

    with open_rollout(loaded, options, yes=True, as_json=False) as rollout:
        names = list(rollout.hosts)
        reached = rollout.connect(names)
        if len(reached) <= len(names) // 2:
            machines = format_count(len(names), "machine")
            message = f"imagegen reaches only {len(reached)} of {machines}: too few for a quorum"
            hint = "start the others, or use new machines: see `imagegen docs recovery`"
            raise ImagegenError(message, hint=hint)
        scripts = prepare_restore(loaded, options, start)
        print_problems(scripts.problems)
        rollout.expected = ExpectedCluster.load(loaded.spec, options.pki)
        change = partial(
            restore_member, rollout, directory=scripts.directory, file=start.snapshot.path
        )
        rollout.change_members(names, change, healthy_within=FORM_TIMEOUT)
        # With this record, the same command is a new restore, and does not continue this one.
        save_observation(
            check_health(rollout.expected, datetime.now(UTC), rollout.who), options.pki
        )
    print_message(f"restored {start.snapshot.path}: all members serve its data")


def _print_next_steps(
    scripts: "RestoreScripts", spec: Path, file: Path, options: "Options"
) -> None:
    for member in scripts.cluster.members:
        print_message(f"wrote {scripts.directory / member.name / SCRIPT}")
    print_message(f"""
The store now describes the new cluster. The members have not changed yet.

Next:
  1. Copy each directory in {scripts.directory} to its member, and {file} into it as snapshot.db.
  2. On one member after another, run there as root:
       sh {SCRIPT}
  3. Wait for the new cluster:
       {format_command("status", spec, "--wait", "10m", pki=options.pki)}""")
