"""``imagegen reboot``: reboot the members' machines, one after another."""

from datetime import UTC, datetime
from functools import partial
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.cluster_invocation import ClusterInvocation
from imagegen.cli.display.output import DRY_RUN, print_message, print_problems
from imagegen.cli.invocation import takes
from imagegen.cli.remaining import print_remaining
from imagegen.cluster.adopted import note_skipped_members
from imagegen.operations.reboot import reboot_members, warn_of_side_effects


@takes("yes", "dry_run", "as_json", "pki", "user", "password_file")
def reboot(
    command: ClusterInvocation,
    ssh: Annotated[
        bool, typer.Option("--ssh", help="Required: reboot the machines over SSH.")
    ] = False,
    member: parameters.Members = None,
    if_required: Annotated[
        bool,
        typer.Option(
            "--if-required",
            help="Reboot a machine only if a newer kernel is installed, /run/reboot-required "
            "exists, or etcd still uses a library that has been replaced.",
        ),
    ] = False,
    defrag: Annotated[
        bool,
        typer.Option(
            "--defrag", help="Defragment each member's database before etcd starts again."
        ),
    ] = False,
    wait_for: Annotated[
        str | None,
        typer.Option(
            metavar="COMMAND",
            help="Wait until this shell command succeeds as root: on the other machines before"
            " each reboot, and on the rebooted machine after it.",
        ),
    ] = None,
) -> None:
    """Reboot the members' machines, one after another, such as for a new kernel.

    Before each reboot, the other members must be able to commit writes, dpkg must have finished,
    and another member becomes the leader. The next reboot waits until the member is healthy again.
    After an interruption, `imagegen status` prints the command that continues the run.
    """
    if not ssh:
        raise typer.BadParameter(
            "--ssh is required, because imagegen reboots the machines over SSH"
        )
    command.check_ssh()
    loaded, options = command.load(members=member)
    with command.open_rollout(loaded, options) as rollout:
        print_problems(note_skipped_members(rollout.expected.cluster))
        print_problems(warn_of_side_effects(rollout, wait_for or ""))
        clock = partial(datetime.now, UTC)
        reboot_members(
            rollout,
            if_required=if_required,
            defragment=defrag,
            clock=clock,
            wait_for=wait_for or "",
        )
        print_remaining(rollout, affects_build=False)
    if command.dry_run:
        print_message(DRY_RUN)
