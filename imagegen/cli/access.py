"""Decide how a command reaches its cluster."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import typer

from imagegen.base.problems import ImagegenError, create_note
from imagegen.cli.display.screen import SCREEN
from imagegen.cli.inputs import read_password
from imagegen.live.access.direct import RouteWitness
from imagegen.live.access.machines import list_machines
from imagegen.live.access.member_access import MemberAccess
from imagegen.live.client import CallerFactory, caller_as, create_caller
from imagegen.live.errors import NO_ROUTE_HINT
from imagegen.specification.model import Spec


def choose_caller(user: str | None, password_file: Path | None) -> CallerFactory:
    """Return a factory for the client that connects to a running cluster.

    Without ``user`` it uses the store's client certificate.
    """
    if user is not None:
        return caller_as(user, read_password(password_file))
    if password_file:
        raise typer.BadParameter("--password-file requires --user")
    return create_caller


def open_access(spec: Spec, pki: Path) -> MemberAccess:
    """Return the connections to a cluster's machines. They log in when they are first needed."""
    return MemberAccess(list_machines(spec, pki), SCREEN)


@contextmanager
def reach_cluster(
    spec: Spec, pki: Path, who: CallerFactory = create_caller, *, ssh: bool
) -> Iterator[CallerFactory]:
    """Yield a factory for clients. With ``ssh`` or a jump host, they do not need a route."""
    if ssh or spec.ssh.jump_host:
        with open_access(spec, pki) as access:
            yield access.route(who)
        return
    witness = RouteWitness()
    try:
        yield lambda store: replace(who(store), dial=witness.dial)
    except ImagegenError as error:
        if witness.lacks_route:
            message = "imagegen could not reach any member, so the cluster's state is unknown"
            error.problems += (create_note(spec.cluster, message, NO_ROUTE_HINT, kind="no-route"),)
        raise


@contextmanager
def reach_members(
    spec: Spec, pki: Path, who: CallerFactory, *, ssh: bool
) -> Iterator[CallerFactory]:
    """Like :func:`reach_cluster`, but also read the members' stamps if the spec has an SSH user."""
    if ssh or spec.ssh.jump_host or not spec.ssh.user:
        with reach_cluster(spec, pki, who, ssh=ssh) as routed:
            yield routed
        return
    with open_access(spec, pki) as access, reach_cluster(spec, pki, who, ssh=False) as direct:
        yield lambda store: replace(direct(store), run_on_members=access.run_on_members)
