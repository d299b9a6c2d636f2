"""``imagegen reclaim``: free space in the databases of a running cluster."""

from functools import partial
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.access import reach_cluster
from imagegen.cli.inputs import PKI, choose_caller, read_spec
from imagegen.day2.data.reclaim import reclaim_space


def reclaim(
    spec: parameters.Spec,
    keep: Annotated[
        int,
        typer.Option(
            "--keep-revisions", min=0, metavar="NUMBER", help="Keep this many old revisions."
        ),
    ] = 0,
    pki: parameters.Pki = PKI,
    through_ssh: parameters.ThroughSsh = False,
    user: parameters.User = None,
    password_file: parameters.PasswordFile = None,
) -> None:
    """Compact the history, defragment one member after another, and disarm the alarm NOSPACE.

    All keys keep their current values. Earlier values are deleted, so a client that watches from
    an old revision must read its keys again. A member does not answer while it defragments;
    another member becomes the leader before that.
    """
    caller = choose_caller(user, password_file)
    parsed = read_spec(spec)
    with reach_cluster(parsed, pki, caller, ssh=through_ssh) as who:
        reclaim_space(parsed, pki, keep=keep, who=who, say=partial(print, flush=True))
