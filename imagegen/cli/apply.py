"""``imagegen apply``: apply the spec's etcd settings to running members."""

from functools import partial
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.hints import REBUILD
from imagegen.cli.inputs import OUT, PKI, check_ssh_options, load_spec_and_options
from imagegen.cli.output import DRY_RUN, print_message, print_problems
from imagegen.cli.rollout import Display, open_rollout, print_rebuild
from imagegen.day2.apply import SettingsDelivery, plan_settings
from imagegen.day2.rollout.events import MemberEvent, Progress
from imagegen.documents.output_names import SCRIPT
from imagegen.output.session import open_session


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
    with open_session(loaded, options) as session:
        delivery, change = plan_settings(session, directory, restart=restart)
        if not ssh:
            change.commit(session)
    print_problems(delivery.problems)
    if dry_run:
        display = Display(yes=True, as_json=as_json)
        for name in delivery.members:
            effect = _describe_effect(delivery, name, restart=restart)
            display.tell(MemberEvent(member=name, progress=Progress.PLANNED, message=effect))
        display.show_removals(change.removals)
        print_message(DRY_RUN)
    elif delivery.members and ssh:
        with open_rollout(loaded, options, yes=yes, as_json=as_json) as rollout:
            rollout.execute(change, partial(_print_written, delivery), restart=restart)
        print_rebuild()
    elif delivery.members:
        _print_written(delivery)
        _print_next_steps(delivery)


def _describe_effect(delivery: SettingsDelivery, name: str, *, restart: bool) -> str:
    if changed := [change.what for change in delivery.changes if change.member == name]:
        return f"would restart etcd, for {', '.join(changed)}"
    if restart:
        return "would restart etcd"
    return "would restart etcd only if the script changes a file"


def _print_written(delivery: SettingsDelivery) -> None:
    for name in delivery.members:
        print_message(f"wrote {delivery.directory / name / SCRIPT}")


def _print_next_steps(delivery: SettingsDelivery) -> None:
    print_message(f"""
Next:
  1. Copy each member's directory from {delivery.directory} to that member. There, run as root:
       sh {SCRIPT}
     Update one member at a time: wait until the script prints "done". The script restarts etcd if a
     setting changed. If etcd then fails to start, the script restores the old settings.
  2. Rebuild the seeds, so that new machines get the same settings:
       {REBUILD}""")
