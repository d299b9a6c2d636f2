"""``imagegen reclaim``: free space in the databases of a running cluster."""

from functools import partial
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.cluster_invocation import ClusterInvocation
from imagegen.cli.inputs import read_spec
from imagegen.cli.invocation import takes
from imagegen.operations.data.reclaim import reclaim_over_ssh, reclaim_space


@takes("pki", "through_ssh", "_yes", "user", "password_file")
def reclaim(
    command: ClusterInvocation,
    keep: Annotated[
        int,
        typer.Option(
            "--keep-revisions", min=0, metavar="NUMBER", help="Keep this many old revisions."
        ),
    ] = 0,
    through_ssh: Annotated[
        bool,
        typer.Option(
            "--ssh", help="Lock the members over SSH, and reach etcd that way if there is no route."
        ),
    ] = False,
    _yes: parameters.NeedlessYes = False,
) -> None:
    """Compact the history, defragment one member after another, and disarm the alarm NOSPACE.

    All keys keep their current values. Earlier values are deleted, so a client that watches from
    an old revision must read its keys again. A member does not answer while it defragments;
    another member becomes the leader before that.
    """
    say = partial(print, flush=True)
    if through_ssh:
        loaded, options = command.load()
        with command.open_rollout(loaded, options, asks=False) as rollout:
            reclaim_over_ssh(rollout, keep=keep, say=say)
        return
    parsed = read_spec(command.spec)
    with command.reach_cluster(parsed) as who:
        reclaim_space(parsed, command.pki, keep=keep, who=who, say=say)
