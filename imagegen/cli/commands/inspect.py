"""``imagegen inspect``: show what is on a seed."""

import hashlib
import json
import sys
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.display.output import print_message, print_notes
from imagegen.inspection.member_documents import MemberDocuments
from imagegen.inspection.seed.cloud_init_runner import ask_cloud_init
from imagegen.inspection.seed.inspect import inspect_source, read_seed_file
from imagegen.inspection.seed.source import parse_source, read_source, read_stream


def inspect(
    seed: Annotated[
        Path,
        typer.Argument(
            metavar="SEED",
            help="Seed made by any tool: an ISO 9660 or FAT image, a directory or a single "
            "document. Use - for standard input.",
            allow_dash=True,
        ),
    ],
    show_file: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="Print only this file: a file on the seed, or an entry in write_files. Files with"
            " private keys are not printed.",
        ),
    ] = None,
    as_json: parameters.Json = False,
    with_cloud_init: Annotated[
        bool,
        typer.Option(
            "--with-cloud-init", help="Also check the seed with the locally installed cloud-init."
        ),
    ] = False,
) -> None:
    """Show what is on a seed, and whether cloud-init would accept it.

    The seed may be for NoCloud, or a config drive. The syntax of its commands is checked, but not
    the effects of commands, packages and URLs. Exit status 1 means that cloud-init would reject
    the seed, or could not start one of its scripts.
    """
    name = "standard input"
    source = (
        parse_source(read_stream(sys.stdin.buffer, source=name), source=name)
        if str(seed) == "-"
        else read_source(seed)
    )
    if show_file is not None:
        _print_file(show_file, read_seed_file(source, show_file), as_json)
        return
    report = inspect_source(source)
    documents = MemberDocuments.read(source.source, source.documents.get("user-data") or b"")
    late = documents.check_deadline(datetime.now(UTC))
    report = replace(report, problems=(*report.problems, *late))
    verdict = None
    if with_cloud_init:
        verdict = ask_cloud_init(source)
    if as_json:
        extra = {"cloud_init": asdict(verdict)} if verdict else {}
        print(json.dumps(report.to_json() | extra, indent=2))
    else:
        print_message("\n".join([*report.lines(), *(verdict.to_lines() if verdict else [])]))
    if not report.accepted:
        raise typer.Exit(1)


def _print_file(path: str, content: bytes, as_json: bool) -> None:
    """Print a file's content to standard output, and its digest to standard error."""
    digest = hashlib.sha256(content).hexdigest()
    if as_json:
        text = content.decode(errors="replace")
        details = {"path": path, "size": len(content), "sha256": digest, "content": text}
        print(json.dumps(details, indent=2))
    else:
        sys.stdout.buffer.write(content)
        sys.stdout.flush()
        print_notes([f"{path}: {len(content)} bytes, sha256 {digest}"])
