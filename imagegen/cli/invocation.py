"""The options that commands share, as one value that also loads the spec.

    @takes("dry_run", "pki")
    def remove(command: Invocation, name: parameters.MemberName) -> None:

This declares ``remove SPEC NAME --dry-run --pki DIR``. Other shared options keep their defaults.
"""

import inspect
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import wraps
from typing import Any

import typer

from imagegen.base.values import frozen
from imagegen.cli import parameters
from imagegen.cli.display.output import print_problems
from imagegen.cli.groups import at_command_end, running_parameters
from imagegen.cli.inputs import OUT, PKI, parse_now, read_passphrase, warn_of_seed_errors
from imagegen.cli.store_reminder import StoreWatch
from imagegen.session.artifacts import warn_of_exposed_output
from imagegen.session.load import LoadedSpec, load_specs
from imagegen.session.options import Options
from imagegen.store.store import Store

type CommandFunction = Callable[..., None]

#: The options of commands that connect to etcd, that write scripts, and that sign certificates.
CONNECTING = ("pki", "through_ssh", "user", "password_file")
WRITING = ("directory", "pki", "output", "templates", "now")
SIGNING = ("ca_passphrase_file", "ca_signer")


@frozen
class Invocation:
    """The shared options of the running command."""

    spec: parameters.Spec
    ssh: parameters.Ssh = False
    through_ssh: parameters.ThroughSsh = False
    yes: parameters.Yes = False
    as_json: parameters.JsonEvents = False
    dry_run: parameters.DryRun = False
    directory: parameters.ScriptsDirectory = None
    pki: parameters.Pki = PKI
    output: parameters.Output = OUT
    target: parameters.Targets = None
    secrets: parameters.KeyDelivery = None
    templates: parameters.Templates = None
    reissue: parameters.Reissue = False
    now: parameters.Now = None
    ca_passphrase_file: parameters.PassphraseFile = None
    ca_signer: parameters.CaSigner = None
    user: parameters.User = None
    password_file: parameters.PasswordFile = None

    def check_ssh(self) -> None:
        """Report options that cannot work, before anything is done."""
        if self.as_json and not self.ssh:
            raise typer.BadParameter("--json requires --ssh")
        if self.ssh:
            self.check_can_ask()

    def check_can_ask(self) -> None:
        """Refuse a run over SSH whose question nobody could answer."""
        if not (self.yes or self.dry_run or sys.stdin.isatty()):
            raise typer.BadParameter("without a terminal, --ssh requires --yes")

    def load(
        self, *, members: Iterable[str] | None = None, for_seeds: bool = False
    ) -> tuple[LoadedSpec, Options]:
        """Read the spec, and return it with the options of this run.

        Warnings that are errors for new seeds are printed here, because not every command prints
        the warnings about its spec. If the command then changes keys or IDs, it ends with a
        reminder. It also ends with a warning if its output cannot be private.
        """
        options = Options(
            passphrase=read_passphrase(self.ca_passphrase_file),
            ca_signer=self.ca_signer,
            now=parse_now(self.now),
            output=self.output,
            pki=self.pki,
            templates=self.templates,
            members=tuple(dict.fromkeys(members or ())),
            targets=tuple(self.target) if self.target else None,
            secrets=self.secrets,
            reissue=self.reissue,
            dry_run=self.dry_run,
        )
        [loaded] = load_specs([self.spec], options, for_seeds=for_seeds)
        StoreWatch(Store(self.pki, loaded.spec.cluster))
        if "output" in running_parameters and not self.dry_run:
            directory = self.directory or self.output / loaded.spec.cluster
            at_command_end.callback(lambda: print_problems(warn_of_exposed_output(directory)))
        warn_of_seed_errors(loaded.problems)
        unprinted = tuple(problem for problem in loaded.problems if not problem.blocks_seeds)
        return replace(loaded, problems=unprinted), options


def takes(*names: str) -> Callable[[CommandFunction], CommandFunction]:
    """Give a command SPEC and these options, in this order. Its first parameter gets their values.

    The command's own parameters come first, unless ``names`` has them. It may declare a shared
    option itself, to give it another help text.
    """
    shared = inspect.signature(Invocation).parameters

    def declare(function: CommandFunction) -> CommandFunction:
        first, *rest = inspect.signature(function).parameters.values()
        own = {parameter.name: parameter for parameter in rest}
        order = ("spec", *(name for name in own if name not in names), *names)
        declared = {**shared, **own}
        signature = inspect.Signature([declared[name].replace(kind=first.kind) for name in order])

        @wraps(function)
        def run(*arguments: Any, **options: Any) -> None:
            given = signature.bind(*arguments, **options)
            given.apply_defaults()
            values = given.arguments
            command = first.annotation(**{name: values[name] for name in order if name in shared})
            function(command, **{name: values[name] for name in own})

        vars(run)["__signature__"] = signature
        run.__annotations__ = {name: declared[name].annotation for name in order}
        return run

    return declare
