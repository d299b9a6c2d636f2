"""Change members over SSH: show the plan and the progress, and ask before the first change.

Commands import this module only with --ssh, because it needs the code for running clusters.
"""

import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import typer
from rich.live import Live
from rich.text import Text

from imagegen.cli.output import print_message
from imagegen.cli.parameters import format_rebuild
from imagegen.cli.terminal import escape_controls
from imagegen.cluster.cluster import Cluster
from imagegen.day2.resume import UnfinishedRun
from imagegen.day2.rollout.runner import Event, Progress, Rollout
from imagegen.day2.rollout.ssh import SshHosts, describe_owner, list_secrets
from imagegen.documents.output_names import SCRIPT
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options
from imagegen.live.client import CallerFactory, create_caller
from imagegen.live.expected import ExpectedCluster
from imagegen.store.identity import determine_identity

_WARNING = "warning: "


def describe_interruption(busy: Sequence[str]) -> str:
    """Return the message for Ctrl-C, which names the members that were being changed."""
    running = f"A script or reboot that has started on {busy[0]} continues there. " if busy else ""
    return (
        f"interrupted. {running}Finished members keep their changes.\n"
        "hint: to see the result, run `imagegen status SPEC`. To continue, run this command again"
    )


class InteractiveRollout(Rollout):
    """A rollout that shows the last message about each member."""

    def __init__(
        self,
        expected: ExpectedCluster,
        hosts: SshHosts,
        who: CallerFactory,
        *,
        yes: bool,
        as_json: bool,
    ) -> None:
        super().__init__(expected, hosts, who, self._show)
        self._is_confirmed, self._as_json = yes, as_json
        self._events: dict[str, Event | None] = {}
        self._failures: dict[str, Event] = {}
        self._warnings: list[Event] = []
        self._live: Live | None = None

    def run_scripts(
        self, directory: Path, names: Sequence[str], *arguments: str, files: Sequence[Path] = ()
    ) -> None:
        """Run the script in each member's folder, next to copies of ``files``.

        Then delete this machine's copies of secrets there. With the argument `restart`, members
        that an interrupted run has restarted do not restart again.
        """
        if not names:  # all members are adopted
            return
        force = os.environ.get("IMAGEGEN_FORCE")
        command = (*((f"IMAGEGEN_FORCE={force}",) if force else ()), "sh", SCRIPT)

        def run(name: str, own_arguments: Sequence[str] = arguments) -> bool:
            return self.run_script(name, directory, (*command, *own_arguments), files)

        if "restart" in arguments:
            self.change_once(
                names, run, "restart", self.read_etcd_start, partial(run, own_arguments=())
            )
        else:
            self.change_members(names, run)
        for secret in (path for name in names for path in list_secrets(directory / name)):
            secret.unlink()

    def change_once(
        self,
        names: Sequence[str],
        change: Callable[[str], bool],
        action: str,
        read_mark: Callable[[str], str],
        instead: Callable[[str], bool] = lambda _: True,
    ) -> None:
        """Change members like `change_members`, and continue an interrupted run of this action.

        Call ``instead`` for each member that the interrupted run has already changed.
        """
        connected, run = self._begin(names), UnfinishedRun(self.expected.store_path, action)
        finished = run.begin({name: read_mark(name) for name in connected}, datetime.now(UTC))

        def change_unfinished(name: str) -> bool:
            if name in finished:
                self.report(name, f"had its {action} in the interrupted run")
            return (instead if name in finished else change)(name)

        with self._show_progress():
            self.run(connected, change_unfinished)
        run.finish()

    def change_members(
        self, names: Sequence[str], change: Callable[[str], bool], *, healthy_within: float = 0
    ) -> None:
        """Show the order, ask before the first change, and change one member after another."""
        connected = self._begin(names)
        with self._show_progress():
            self.run(connected, change, healthy_within=healthy_within)

    def show_order(self, names: Sequence[str]) -> None:
        """Print the order in which the members would be changed now."""
        order = self.sort(names, view := self.probe())
        leader = view.get_name(view.leader)
        lines = [f"  {name}{'  (leader)' if name == leader else ''}" for name in order]
        text = "\n".join(("over SSH, one member at a time:", *lines))
        print_message(text, file=sys.stderr if self._as_json else sys.stdout, flush=True)

    def _begin(self, names: Sequence[str]) -> list[str]:
        """Ask before the first change, and return the members that can be changed."""
        self.show_order(names)
        if not self._is_confirmed:
            typer.confirm("Continue?", abort=True, err=True)
        self._is_confirmed = True
        connected = self.connect(names)
        self._events = dict.fromkeys(member.name for member in self.expected.cluster.members)
        self._events |= self._failures
        return connected

    @contextmanager
    def _show_progress(self) -> Iterator[None]:
        """Show the members' states. At the end, repeat warnings and say what is still running."""
        try:
            with self._show_states():
                yield
        except KeyboardInterrupt:
            events = (event for event in self._events.values() if event)
            busy = [event.member for event in events if event.progress is Progress.RUNNING]
            print_message(f"\n{describe_interruption(busy)}", file=sys.stderr)
            raise typer.Exit(130) from None
        finally:
            self._live = None
            for event in self._warnings:
                print_message(
                    f"warning: {event.member}: {event.message.removeprefix(_WARNING)}",
                    file=sys.stderr,
                )
            self._warnings.clear()

    def _show(self, event: Event) -> None:
        self._events[event.member] = event
        if event.message.startswith(_WARNING):
            self._warnings.append(event)
        if event.progress is Progress.FAILED:
            self._failures[event.member] = event
        if self._as_json:
            print(json.dumps(event.to_json()), file=sys.__stdout__, flush=True)
        elif self._live:
            self._live.update(self._format_states())
        else:
            print_message(f"{event.member}: {event.message}", flush=True)

    def _format_states(self) -> Text:
        width = max(map(len, self._events))
        lines = (
            f"  {name:{width}}  {f'{event.progress:8} {event.message}' if event else 'waiting'}"
            for name, event in self._events.items()
        )
        return Text(escape_controls("\n".join(lines)), no_wrap=True, overflow="ellipsis")

    @contextmanager
    def _show_states(self) -> Iterator[None]:
        """Update the lines in place on a terminal. Otherwise print each state after a failure."""
        if sys.stdout.isatty() and not self._as_json:
            with Live(self._format_states()) as self._live:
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
) -> Iterator[InteractiveRollout]:
    """Open connections to the cluster, over SSH where its ports are unreachable from here."""
    expected = ExpectedCluster.load(loaded.spec, options.pki)
    # Leave out members of the spec that the cluster does not have yet.
    identity = determine_identity(loaded.spec, expected.record, now=options.now)
    expected = replace(expected, cluster=Cluster(spec=loaded.spec, identity=identity))
    owner = describe_owner(os.environ.get("USER", str(os.getuid())), options.now)
    with SshHosts(expected.cluster, owner=owner, interactive=sys.stdin.isatty()) as hosts:
        hosts.forward_ports(
            partial(print_message, file=sys.stderr if as_json else sys.stdout, flush=True)
        )
        yield InteractiveRollout(expected, hosts, who, yes=yes, as_json=as_json)


def print_rebuild(spec: Path, options: Options) -> None:
    """Print how to rebuild the seeds after the members have changed."""
    print_message("Next: rebuild the seeds, so that new machines get the same changes:")
    print_message(f"  {format_rebuild(spec, options)}")
