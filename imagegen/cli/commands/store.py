"""``imagegen store``: back up, restore and roll back the store of CAs and keys."""

import json
import os
import stat
import sys
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Annotated

import typer

from imagegen.base.files import warn_of_exposed_file
from imagegen.base.problems import create_warning
from imagegen.base.wording import format_count
from imagegen.cli import parameters
from imagegen.cli.display.output import DRY_RUN, print_message, print_problems, print_table
from imagegen.cli.git import NOT_IGNORED, would_git_add
from imagegen.cli.hints import REBUILD
from imagegen.cli.inputs import (
    PIPE,
    PKI,
    parse_now,
    read_passphrase,
    read_secret_file,
    read_spec,
)
from imagegen.etcd.ids import format_id
from imagegen.pki.model import Pki
from imagegen.session.load import load_specs
from imagegen.session.options import Options
from imagegen.store.backup import restore_backup, write_backup
from imagegen.store.history import Generation, list_generations, restore_generation
from imagegen.store.passphrase import change_passphrase, find_present_passphrase
from imagegen.store.store import Store

FileArgument = Annotated[Path, typer.Argument(metavar="FILE", help="Backup file, or - for a pipe.")]
COLUMNS = ("GENERATION", "CREATED", "CLUSTER ID", "CHANGES")


def history(
    spec: parameters.Spec, pki: parameters.Pki = PKI, as_json: parameters.Json = False
) -> None:
    """List the generations (saved states) of a store. See also `imagegen store use`."""
    generations = list_generations(Store(pki, read_spec(spec).cluster))
    if as_json:
        print(json.dumps([generation.to_json() for generation in generations], indent=2))
    else:
        print_table(COLUMNS, map(_format_row, generations))


def _format_row(generation: Generation) -> tuple[str, ...]:
    remark = "  (in use)" if generation.current else ""
    if not generation.has_keys:
        remark = "  (without its private keys)"
    return (
        str(generation.number),
        f"{generation.created:%Y-%m-%d %H:%M}",
        "?" if generation.cluster_id is None else format_id(generation.cluster_id),
        "; ".join(generation.changes) + remark,
    )


def use(
    number: Annotated[
        int,
        typer.Argument(
            metavar="N", help="Generation number, as shown by `imagegen store history`."
        ),
    ],
    spec: parameters.Spec,
    dry_run: parameters.DryRun = False,
    pki: parameters.Pki = PKI,
    now: parameters.Now = None,
    ca_passphrase_file: parameters.PassphraseFile = None,
    ca_signer: parameters.CaSigner = None,
) -> None:
    """Go back to an older generation of a store, such as after a mistaken --new-cluster.

    This copies the old state to a new generation, so you can undo it. Revoked certificates stay
    revoked, and the store keeps what it has recorded about the running cluster.
    """

    passphrase = read_passphrase(ca_passphrase_file)

    def add_keys(keys: Pki) -> Pki:
        if all(authority.can_sign for authority in keys.authorities):
            return keys
        options = Options(now=parse_now(now), passphrase=passphrase, ca_signer=ca_signer)
        [loaded] = load_specs([spec], options, for_seeds=False)
        return loaded.imported.add_keys(keys) if loaded.imported else keys

    store = Store(pki, read_spec(spec).cluster)
    result = restore_generation(
        store,
        number,
        now=parse_now(now),
        passphrase=passphrase,
        dry_run=dry_run,
        add_keys=add_keys,
    )
    print_problems(result.warnings)
    cluster_id = format_id(result.record.cluster_id)
    print_message(
        f"{store.path}: back to generation {result.restored_generation}, cluster ID {cluster_id}"
    )
    if dry_run:
        print_message(DRY_RUN)
        return
    if result.previous_generation:
        undo = f"imagegen store use {result.previous_generation} SPEC"
        print_message(f"To undo this: {undo}")
    print_message("Check the cluster: imagegen status SPEC")
    print_message(f"Then update the clients' files, and any seeds that you have kept: {REBUILD}")


def backup(
    file: FileArgument,
    pki: parameters.Pki = PKI,
    spec: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="Include this spec; repeatable. Default: search the current directory, its"
            " subdirectories, and the parent of the --pki directory.",
        ),
    ] = None,
    with_ca_keys: Annotated[
        bool, typer.Option("--with-ca-keys", help="Also include the keys of imported CAs.")
    ] = False,
) -> None:
    """Back up the stores and specs of all clusters to one file, and verify it.

    The file also has the files that the specs name, such as imported certificates. It contains
    private keys, including those of the CAs that imagegen has created. `tar xzf` unpacks it.
    """
    if file == PIPE and sys.stdout.isatty():
        raise typer.BadParameter("cannot write a backup to a terminal", param_hint="FILE")
    result = write_backup(
        pki,
        file,
        directory=Path(),
        specs=spec or (),
        with_ca_keys=with_ca_keys,
        pipe=sys.stdout.buffer if file == PIPE else None,
    )
    if file == PIPE and sys.stderr.isatty() and stat.S_ISFIFO(os.fstat(1).st_mode):
        # The next program of the pipe, such as age, may be asking for a passphrase.
        if result.warnings:
            print_message(file=sys.stderr)
            print_problems(result.warnings)
            print_message(
                "If the next program has asked a question, answer it now.", file=sys.stderr
            )
        return
    print_problems(result.warnings)
    if file != PIPE:
        print_problems(warn_of_exposed_file(file))
    if file != PIPE and would_git_add(file):
        hint = f"Move it out of the repository, because it has CA keys: mv -- {quote(str(file))} ~/"
        print_problems([create_warning(str(file), NOT_IGNORED, hint)])
    say = partial(print_message, file=sys.stderr if file == PIPE else sys.stdout)
    say(f"wrote {file}: {result.size:,} bytes, SHA-256 {result.sha256}")
    say(f"clusters: {', '.join(result.clusters)}")
    if result.spec_files:
        say(f"specs and their files: {', '.join(map(str, result.spec_files))}")
    say("The file contains private keys: protect it as carefully as the store itself.")


def restore(
    file: FileArgument,
    pki: parameters.Pki = PKI,
    directory: Annotated[
        Path,
        typer.Option(help="Directory to restore the specs to, along with the files they refer to."),
    ] = Path(),
) -> None:
    """Restore missing stores and specs from a backup. Existing stores and files are not changed.

    If a spec or one of its files differs from the backup, the backup's version is written beside
    it. Exit status 1 means that an existing store differs from the backup.
    """
    result = restore_backup(Path("/dev/stdin") if file == PIPE else file, pki, directory=directory)
    spec_files = result.spec_files
    for path in (*(pki / cluster for cluster in result.restored), *spec_files.written):
        print_message(f"{path}: restored")
    for path in (*(pki / cluster for cluster in result.unchanged), *spec_files.unchanged):
        print_message(f"{path}: already there, identical to the backup")
    if result.restored and not spec_files.written and not spec_files.unchanged:
        print_message(
            "This backup does not contain a spec. Use the spec that built the cluster: a new one "
            "from `imagegen init` lacks the cluster's clients and settings."
        )
    for cluster in result.restored:  # the file system may have ignored the keys' modes
        print_problems(Store(pki, cluster).load_existing().warnings)
    print_problems((*spec_files.warnings, *result.problems))
    if result.problems:
        raise typer.Exit(1)


def passphrase(
    spec: parameters.Spec,
    new_passphrase_file: Annotated[
        Path | None,
        typer.Option(help="File containing the new passphrase. Default: prompt for it."),
    ] = None,
    remove: Annotated[bool, typer.Option("--remove", help="Decrypt the keys.")] = False,
    pki: parameters.Pki = PKI,
    ca_passphrase_file: parameters.PassphraseFile = None,
) -> None:
    """Set, change or remove the passphrase of the CA keys, in all generations of a store.

    On a terminal, this asks for the present passphrase first. If the command is interrupted, run
    it again with the same passphrases. The keys of members and clients are never encrypted.
    """
    if remove and new_passphrase_file:
        raise typer.BadParameter("--remove cannot be combined with --new-passphrase-file")
    store = Store(pki, read_spec(spec).cluster)
    old = find_present_passphrase(store, read_passphrase(ca_passphrase_file))
    new = None if remove else _read_new_passphrase(new_passphrase_file)
    change = change_passphrase(store, old=old, new=new)
    print_problems(change.warnings)
    keys = format_count(len(change.files), "CA key file")
    print_message(f"{store.path}: {'decrypted' if remove else 'encrypted'} {keys}")
    print_message(
        "This change does not affect existing backups. Create a new backup: imagegen store backup"
        " FILE"
    )
    if not remove and would_git_add(store.path / "key"):
        message = "is in a git work tree, and earlier commits keep the CA keys as they were"
        hint = "If others can read those commits, replace the CAs: `imagegen certs rotate-ca SPEC`"
        print_problems([create_warning(str(store.path), message, hint)])


def _read_new_passphrase(file: Path | None) -> bytes | None:
    is_typed = file == PIPE and sys.stdin.isatty()  # a typing error would lock the keys
    if file and not is_typed:
        return read_secret_file(file).decode()
    if not sys.stdin.isatty():
        raise typer.BadParameter("without a terminal, pass --new-passphrase-file or --remove")
    return str(typer.prompt("New passphrase", hide_input=True, confirmation_prompt=True)).encode()
