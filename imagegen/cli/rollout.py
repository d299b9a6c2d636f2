"""Change members over SSH: show the plan and the progress, and ask before the first change."""

import json
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import typer
from rich.live import Live
from rich.text import Text

from imagegen.cli.access import add_override, keep_proof, open_access
from imagegen.cli.display.output import print_message
from imagegen.cli.display.screen import SCREEN
from imagegen.cli.display.terminal import escape_controls
from imagegen.client.client import CallerFactory, create_caller
from imagegen.cluster.cluster import Cluster
from imagegen.rollout.events import (
    CONNECTING,
    KINDS_VARIABLE,
    Effect,
    MemberEvent,
    Observer,
    Progress,
)
from imagegen.rollout.hosts import SshHosts, describe_owner
from imagegen.rollout.runner import Rollout
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.ssh.member_access import MemberAccess
from imagegen.store.renamed import check_not_renamed

_WARNING = "warning: "


def describe_interruption(busy: Sequence[str], hint: str) -> str:
    """Return the message for Ctrl-C, which names the members that were being changed."""
    running = (
        f"Any script or reboot already started on {busy[0]} will keep running. " if busy else ""
    )
    return (
        f"interrupted. {running}Members that were already updated keep their changes.\nhint: {hint}"
    )


def _describe(event: MemberEvent | None) -> str:
    """Return a member's state. The message of one that is done begins with that word itself."""
    if not event:
        return "waiting"
    if event.progress is Progress.DONE:
        return event.message
    return f"{event.progress:8} {event.message}"


class Display(Observer):
    """Asks before the first change, and shows the last message about each member."""

    def __init__(self, *, yes: bool, as_json: bool, dry_run: bool = False) -> None:
        self._is_confirmed, self._as_json, self._is_dry_run = yes, as_json, dry_run
        self._events: dict[str, MemberEvent | None] = {}
        self._failures: dict[str, MemberEvent] = {}
        self._warnings: list[MemberEvent] = []
        self._live: Live | None = None

    def say(self, text: str) -> None:
        """Print text for people, apart from the JSON."""
        print_message(text, file=sys.stderr if self._as_json else sys.stdout, flush=True)

    def show_order(self, names: Sequence[str], leader: str) -> None:
        """Print the order in which the members would be changed now."""
        if self._is_dry_run:
            order = "".join(f"\n  {name}{'  (leader)' if name == leader else ''}" for name in names)
        else:
            order = ",".join(f" {name}{' (leader)' if name == leader else ''}" for name in names)
        self.say(f"over SSH, one member at a time:{order}")

    def show_effects(self, effects: Mapping[str, Effect]) -> None:
        """Print which members restart or reboot, and which do not."""
        for effect in Effect:
            if names := [name for name in effects if effects[name] is effect]:
                self.say(effect.format(", ".join(names)))

    def show_removals(self, removals: Mapping[str, Sequence[str]]) -> None:
        """Print each setting and file that members would lose."""
        members_by_item: dict[str, list[str]] = {}
        for name, items in removals.items():
            for item in items:
                members_by_item.setdefault(item, []).append(name)
        for item, names in members_by_item.items():
            self.say(f"remove from {', '.join(names)}: {item}")

    def confirm(self) -> None:
        """Ask once, even if a command has several runs."""
        if not self._is_confirmed:
            typer.confirm("Continue?", abort=True, err=True)
        self._is_confirmed = True

    @contextmanager
    def watch(self, names: Sequence[str], hint: str) -> Iterator[None]:
        """Show the members' states. At the end, repeat warnings and say what is still running."""
        self._events = {name: self._failures.get(name) for name in names}
        try:
            with self._show_states():
                yield
        except KeyboardInterrupt:
            events = (event for event in self._events.values() if event)
            busy = [event.member for event in events if event.progress is Progress.RUNNING]
            print_message(f"\n{describe_interruption(busy, hint)}", file=sys.stderr)
            raise typer.Exit(130) from None
        finally:
            self._live = None
            for event in self._warnings:
                print_message(
                    f"warning: {event.member}: {event.message.removeprefix(_WARNING)}",
                    file=sys.stderr,
                )
            self._warnings.clear()

    def tell(self, event: MemberEvent) -> None:
        """Show a message about a member."""
        self._events[event.member] = event
        if event.message.startswith(_WARNING):
            self._warnings.append(event)
        if event.progress is Progress.FAILED:
            self._failures[event.member] = event
        if self._as_json:
            print(json.dumps(event.to_json()), file=sys.__stdout__, flush=True)
        elif self._live:
            self._live.update(self._format_states())
        elif os.environ.get(KINDS_VARIABLE) == "1":
            kind = f" [{event.kind}]" if event.kind else ""
            print_message(f"{event.member}: {event.message}{kind}", flush=True)
        elif event.message != CONNECTING:
            print_message(f"{event.member}: {event.message}", flush=True)

    def _format_states(self) -> Text:
        width = max(map(len, self._events))
        lines = (f"  {name:{width}}  {_describe(event)}" for name, event in self._events.items())
        return Text(escape_controls("\n".join(lines)), no_wrap=True, overflow="ellipsis")

    @contextmanager
    def _show_states(self) -> Iterator[None]:
        """Update the lines in place on a terminal. Otherwise print each state after a failure."""
        if sys.stdout.isatty() and not self._as_json:
            with SCREEN.show(Live(self._format_states())) as self._live:
                yield
            return
        try:
            yield
        except BaseException:
            states = (f"{n}: {e.progress if e else 'waiting'}" for n, e in self._events.items())
            print_message("; ".join(states), file=sys.stderr)
            raise


@contextmanager
def open_rollout(
    loaded: LoadedSpec,
    options: Options,
    who: CallerFactory = create_caller,
    *,
    yes: bool,
    as_json: bool,
) -> Iterator[Rollout]:
    """Open connections to the cluster, over SSH where its ports are unreachable from here."""
    session = Session(loaded, options)
    display = Display(yes=yes, as_json=as_json, dry_run=options.dry_run)
    check_not_renamed(loaded.spec, session.store)
    with (
        keep_proof(loaded.spec, options.pki, who) as who,
        open_hosts(session.cluster, options) as hosts,
    ):
        yield Rollout(session, hosts, add_override(who), display)


@contextmanager
def open_hosts(
    cluster: Cluster, options: Options, *, only_reads: bool = False
) -> Iterator[SshHosts]:
    """Yield the connections on which programs run as root. They log in when they are needed."""
    with (
        open_access(cluster.spec, options.pki) as access,
        create_hosts(cluster, options, access, only_reads=only_reads) as hosts,
    ):
        yield hosts


def create_hosts(
    cluster: Cluster, options: Options, access: MemberAccess, *, only_reads: bool = False
) -> SshHosts:
    """Return such connections for logins that may already be open."""
    user = os.environ.get("USER", str(os.getuid()))
    return SshHosts(cluster, access, owner=describe_owner(user, options.now, only_reads=only_reads))
