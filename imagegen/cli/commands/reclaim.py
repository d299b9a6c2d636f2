"""``imagegen reclaim``: free space in the databases of a running cluster."""

from functools import partial
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.access import choose_caller, reach_cluster
from imagegen.cli.inputs import PKI, load_spec_and_options, read_spec
from imagegen.cli.rollout import open_rollout
from imagegen.day2.data.reclaim import reclaim_over_ssh, reclaim_space


def reclaim(
    spec: parameters.Spec,
    keep: Annotated[
        int,
        typer.Option(
            "--keep-revisions", min=0, metavar="NUMBER", help="Keep this many old revisions."
        ),
    ] = 0,
    pki: parameters.Pki = PKI,
    through_ssh: Annotated[
        bool,
        typer.Option(
            "--ssh", help="Lock the members over SSH, and reach etcd that way if there is no route."
        ),
    ] = False,
    _yes: parameters.NeedlessYes = False,
    user: parameters.User = None,
    password_file: parameters.PasswordFile = None,
) -> None:
    """Compact the history, defragment one member after another, and disarm the alarm NOSPACE.

    All keys keep their current values. Earlier values are deleted, so a client that watches from
    an old revision must read its keys again. A member does not answer while it defragments;
    another member becomes the leader before that.
    """
    caller = choose_caller(user, password_file)
    say = partial(print, flush=True)
    if through_ssh:
        loaded, options = load_spec_and_options(spec, None, pki=pki)
        with open_rollout(loaded, options, caller, yes=True, as_json=False) as rollout:
            reclaim_over_ssh(rollout, keep=keep, say=say)
        return
    parsed = read_spec(spec)
    with reach_cluster(parsed, pki, caller, ssh=False) as who:
        reclaim_space(parsed, pki, keep=keep, who=who, say=say)
