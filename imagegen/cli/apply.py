"""``imagegen apply``: apply the spec's etcd settings to running members."""

from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.hints import REBUILD
from imagegen.cli.inputs import OUT, PKI, check_ssh_options, load_spec_and_options
from imagegen.cli.output import DRY_RUN, print_message, print_problems
from imagegen.cli.rollout import open_rollout, print_rebuild
from imagegen.day2.apply import apply_settings, describe_apply
from imagegen.documents.output_names import SCRIPT


def apply(
    spec: parameters.Spec,
    member: parameters.Members = None,
    ssh: parameters.Ssh = False,
    yes: parameters.Yes = False,
    dry_run: parameters.DryRun = False,
    as_json: parameters.JsonEvents = False,
    restart: Annotated[
        bool, typer.Option("--restart", help="With --ssh: restart etcd on every member.")
    ] = False,
    directory: parameters.ScriptsDirectory = None,
    pki: parameters.Pki = PKI,
    output: parameters.Output = OUT,
    templates: parameters.Templates = None,
    now: parameters.Now = None,
) -> None:
    """Write a script for each member that applies the spec's etcd settings.

    To see first what has changed since the last build, run `imagegen diff`. For certificates,
    CAs and etcd releases, use `imagegen certs` and `imagegen upgrade`.
    """
    check_ssh_options(ssh, yes or dry_run, as_json)
    if restart and not ssh:
        raise typer.BadParameter("--restart requires --ssh")
    members = tuple(dict.fromkeys(member or ()))
    loaded, options = load_spec_and_options(
        spec, now, pki=pki, output=output, templates=templates, members=members, dry_run=dry_run
    )
    delivery = apply_settings(loaded, options, directory=directory, record=not ssh)
    print_problems(delivery.problems)
    if dry_run:
        for name in delivery.members:
            changed = [change.what for change in delivery.changes if change.member == name]
            effect = (
                "would restart etcd"
                if changed or restart
                else "would restart etcd only if the script changes a file"
            )
            print_message(f"{name}: {effect}" + (f", for {', '.join(changed)}" if changed else ""))
        print_message(DRY_RUN)
        return
    if not delivery.members:
        return
    for name in delivery.members:
        print_message(f"wrote {delivery.directory / name / SCRIPT}")
    if ssh:
        task = describe_apply(options, restart=restart)
        with open_rollout(loaded, options, yes=yes, as_json=as_json) as rollout:
            rollout.run_scripts(task, delivery.directory, delivery.members, restart=restart)
        print_rebuild()
        return
    print_message(f"""
Next:
  1. Copy each member's directory from {delivery.directory} to that member. There, run as root:
       sh {SCRIPT}
     Update one member at a time: wait until the script prints "done". The script restarts etcd if a
     setting changed. If etcd then fails to start, the script restores the old settings.
  2. Rebuild the seeds, so that new machines get the same settings:
       {REBUILD}""")
