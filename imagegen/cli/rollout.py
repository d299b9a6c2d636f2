"""Change members over SSH: show the plan and the progress, and ask before the first change.

Commands import this module only with --ssh, because it needs the code for running clusters.
"""

import json
import os
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import typer
from rich.live import Live
from rich.text import Text

from imagegen.cli.parameters import format_rebuild
from imagegen.cluster.cluster import Cluster
from imagegen.day2.rollout import Event, Rollout
from imagegen.day2.ssh import SshHosts, list_secrets
from imagegen.documents.output_names import SCRIPT
from imagegen.live.client import CallerFactory, create_caller
from imagegen.live.expected import ExpectedCluster
from imagegen.output.load import LoadedSpec
from imagegen.output.options import Options
from imagegen.store.identity import determine_identity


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
        self._live: Live | None = None

    def run_scripts(
        self, directory: Path, names: Sequence[str], *arguments: str, files: Sequence[Path] = ()
    ) -> None:
        """Run the script in each member's folder, next to copies of ``files``.

        Then delete this machine's copies of secrets there.
        """
        force = os.environ.get("IMAGEGEN_FORCE")
        command = (*((f"IMAGEGEN_FORCE={force}",) if force else ()), "sh", SCRIPT, *arguments)
        self.change_members(names, lambda name: self.run_script(name, directory, command, files))
        for secret in (path for name in names for path in list_secrets(directory / name)):
            secret.unlink()

    def change_members(self, names: Sequence[str], change: Callable[[str], bool]) -> None:
        """Show the order, ask before the first change, and change one member after another."""
        order = self.sort(names, view := self.probe())
        leader = view.get_name(view.leader)
        lines = [f"  {name}{'  (leader)' if name == leader else ''}" for name in order]
        text = "\n".join(("over SSH, one member at a time:", *lines))
        print(text, file=sys.stderr if self._as_json else sys.stdout, flush=True)
        if not self._is_confirmed:
            typer.confirm("Continue?", abort=True, err=True)
        self._is_confirmed = True
        self._events = dict.fromkeys(member.name for member in self.expected.cluster.members)
        connected = self.connect(names)
        with self._show_states():
            self.run(connected, change)

    def _show(self, event: Event) -> None:
        self._events[event.member] = event
        if self._as_json:
            print(json.dumps(event.to_json()), file=sys.__stdout__, flush=True)
        elif self._live:
            self._live.update(self._format_states())
        else:
            print(f"{event.member}: {event.message}", flush=True)

    def _format_states(self) -> Text:
        width = max(map(len, self._events))
        lines = (
            f"  {name:{width}}  {f'{event.progress:8} {event.message}' if event else 'waiting'}"
            for name, event in self._events.items()
        )
        return Text("\n".join(lines), no_wrap=True, overflow="ellipsis")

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
            print("; ".join(states), file=sys.stderr)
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
    user = os.environ.get("USER", os.getuid())
    owner = f"{user}@{socket.gethostname()} since {options.now:%Y-%m-%d %H:%M:%SZ}"
    with SshHosts(expected.cluster, owner=owner, interactive=sys.stdin.isatty()) as hosts:
        hosts.forward_ports()
        yield InteractiveRollout(expected, hosts, who, yes=yes, as_json=as_json)


def print_rebuild(spec: Path, options: Options) -> None:
    """Print how to rebuild the seeds after the members have changed."""
    print("Next: rebuild the seeds, so that new machines get the same changes:")
    print(f"  {format_rebuild(spec, options)}")
