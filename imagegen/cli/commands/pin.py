"""``imagegen pin``: pin local etcd archives or packages by SHA-256."""

from pathlib import Path
from typing import Annotated

import typer

from imagegen.base.problems import ImagegenError, Problem, raise_errors
from imagegen.session.pinned_files import PinnedFile, format_install_section, pin_file


def pin(
    files: Annotated[
        list[Path],
        typer.Argument(
            metavar="FILE...",
            help="Debian packages or etcd release archives, with their original file names.",
        ),
    ],
    bundle: Annotated[
        bool,
        typer.Option(
            "--bundle",
            help="Include the archives in the seeds, for members that cannot reach a mirror.",
        ),
    ] = False,
) -> None:
    """Print the `install` section that pins these files by SHA-256.

    If the spec already has `install`, merge the output into it, and keep your other settings.

    Download release archives from https://github.com/etcd-io/etcd/releases. A pin only guarantees
    that members install the file you have here. Check that the file is genuine: compare its
    digest with the one published by the etcd project.
    """
    pinned: list[PinnedFile] = []
    problems: list[Problem] = []
    for path in files:
        try:
            pinned.append(pin_file(path))
        except ImagegenError as error:
            problems += error.problems
    raise_errors(problems)
    print(format_install_section(pinned, bundle=bundle), end="")
