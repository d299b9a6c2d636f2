"""The entry point of the command line, and how it reports errors."""

import gc
import os
import sys
from io import TextIOWrapper
from pathlib import Path
from typing import Annotated

import typer

from imagegen._version import __version__
from imagegen.base.commit import describe_commit
from imagegen.base.problems import ImagegenError, Problem
from imagegen.cli.command_list import COMMANDS, HEADINGS
from imagegen.cli.debug import DEBUG_HELP, enable_debug_log
from imagegen.cli.display.output import print_problems
from imagegen.cli.groups import make_group_class

app = typer.Typer(
    name="imagegen",
    cls=make_group_class(COMMANDS, headings=HEADINGS),
    help="Build cloud-init seeds for etcd clusters from YAML specs, and maintain the clusters.",
    epilog="Start with: imagegen docs getting-started",
    no_args_is_help=True,
    pretty_exceptions_enable=False,  # Typer's tracebacks show local variables, such as keys
    rich_markup_mode=None,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def main() -> None:
    """Run the command line, as the ``imagegen`` program does."""
    _open_closed_streams()
    try:
        try:
            app()
        finally:
            gc.freeze()  # Python then skips a slow garbage collection at exit
            sys.stdout.flush()
    except ImagegenError as error:
        print_problems(error.problems)
        sys.exit(1)
    except OSError as error:
        if error.filename is not None:
            print_problems([Problem(where=str(error.filename), what=str(error.strerror))])
            sys.exit(1)
        # Python would report the same error again when it closes standard output at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        if not isinstance(error, BrokenPipeError):  # `| head` closes the pipe on purpose
            print(f"error: cannot write the output: {error.strerror}", file=sys.stderr)
        sys.exit(1)


def _open_closed_streams() -> None:
    """Connect closed standard streams to /dev/null.

    Otherwise the next files that are opened, such as a store's, would get their descriptors.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, Path(os.devnull).open(mode, encoding="utf-8"))  # noqa: SIM115  # stays
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="surrogateescape")  # file names need not be valid UTF-8


def _print_version(requested: bool) -> None:
    if requested:
        source = describe_commit()
        print(f"imagegen {__version__}{f' ({source})' if source else ''}")
        raise typer.Exit


@app.callback()
def imagegen(
    version: Annotated[
        bool,
        typer.Option(
            "--version",
            callback=_print_version,
            is_eager=True,
            help="Show the version and the commit.",
        ),
    ] = False,
    debug: Annotated[
        bool, typer.Option("--debug", callback=enable_debug_log, help=DEBUG_HELP)
    ] = False,
) -> None:
    """Declare the options that precede a command."""
