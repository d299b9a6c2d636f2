"""``imagegen store catch-up``: continue with an old copy of the store."""

from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.differences import list_lines
from imagegen.cli.display.output import DRY_RUN, print_message, print_problems
from imagegen.cli.hints import REBUILD
from imagegen.cli.invocation import SIGNING, Invocation, takes
from imagegen.cli.rollout import open_hosts
from imagegen.client.client import create_caller
from imagegen.health.probe import probe_members
from imagegen.operations.catch_up.plan import CatchUpPlan, plan_catch_up
from imagegen.operations.drift.reports import collect_reports
from imagegen.session.session import Session, open_session


@takes("dry_run", "pki", "output", "now", *SIGNING)
def catch_up(
    command: Invocation,
    _ssh: parameters.NeedlessSsh = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask first.")] = False,
) -> None:
    """Take over what a lost, newer copy of the store has left on the members.

    Over SSH, this reads the IDs, stamps, certificates and revocations of the members that this
    store's CAs verify. If the other copy has replaced a key, this creates a new one. It shows what
    cannot be recovered, needs no quorum, and changes no member. Do not use the other copy again.
    """
    command.check_can_ask()
    loaded, options = command.load()
    # The spec may be newer than the store, so its members need not agree with the record yet.
    expected = Session(loaded, options).expected
    with open_hosts(expected.cluster, options) as hosts:
        who = hosts.route(create_caller)
        clock = who(expected.store_path).clock
        reports = collect_reports(expected.cluster, expected.cluster.members, hosts, clock)
        probes = probe_members(expected, who=who)
    with open_session(loaded, options) as session:
        plan = plan_catch_up(session, reports, probes)
    if not plan.taken:
        print_problems(plan.problems)
        print_message(f"{expected.store_path}: has every change that the members showed")
        return
    _print_plan(plan)
    if command.dry_run:
        print_message(DRY_RUN)
        return
    if not yes:
        typer.confirm("Continue?", abort=True, err=True)
    with open_session(loaded, options) as session:
        session.check_commit()
        plan.commit(session)
    print_message(f"""saved {expected.store_path}

Next:
  1. Find the differences that remain, and repair them with the commands that this prints:
       imagegen diff SPEC --ssh
  2. Update the clients' files, and any seeds that you have kept:
       {REBUILD}
  3. Give this store to everyone who maintains the cluster, and back it up.""")


def _print_plan(plan: CatchUpPlan) -> None:
    for line in plan.taken:
        print_message(f"take over {line}")
    for line in plan.signed:
        print_message(f"create {line}")
    if plan.differences:
        print_message(
            "The members differ from the spec. If the spec is out of date too, correct it before"
            " you run `imagegen apply`:"
        )
        for line in list_lines(plan.differences):
            print_message(f"  {line}")
    print_problems(plan.problems)
