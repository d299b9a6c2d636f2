"""``imagegen snapshot``: save all data of a cluster to a file."""

import os
import shlex
import sys
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from imagegen.base.files import warn_of_exposed_file
from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError
from imagegen.cli import parameters
from imagegen.cli.access import choose_caller, open_access, reach_cluster
from imagegen.cli.display.output import print_message, print_problems, print_table
from imagegen.cli.hints import BY_HAND
from imagegen.cli.inputs import OUT, PKI, read_spec
from imagegen.etcd.ids import format_id
from imagegen.operations.data.rescue import fetch_rescued_snapshot, write_rescue_script
from imagegen.operations.data.snapshot import save_snapshot
from imagegen.rollout.hosts import describe_owner
from imagegen.session.rescues import list_rescues
from imagegen.session.snapshot import read_storage_version

SnapshotFile = Annotated[Path, typer.Argument(metavar="FILE", help="File to write.")]


def save(
    spec: parameters.Spec,
    file: SnapshotFile,
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="NAME",
            help="Member to take the snapshot from: a name, or the address of a former member."
            " The member must be reachable; quorum is not required.",
        ),
    ] = None,
    pki: parameters.Pki = PKI,
    through_ssh: parameters.ThroughSsh = False,
    user: parameters.User = None,
    password_file: parameters.PasswordFile = None,
) -> None:
    """Save all data of the cluster to a file, and check the file.

    The snapshot comes from a member that is not the leader, if there is one. The file contains
    everything that clients have written, but none of imagegen's private keys.
    """
    parsed = read_spec(spec)
    caller = choose_caller(user, password_file)
    with reach_cluster(parsed, pki, caller, ssh=through_ssh) as who:
        saved = save_snapshot(
            parsed,
            pki,
            file,
            name=source,
            who=who,
            say=partial(print_message, file=sys.stderr),
        )
    status, url = saved.source.status, saved.source.url
    cluster_id = format_id(status.cluster_id)
    names = ", ".join(saved.source.members) + (" (as recorded)" if saved.source.as_recorded else "")
    print_message(f"wrote {file}: {saved.snapshot.size} bytes, SHA-256 {saved.snapshot.sha256}")
    print_message(
        f"  source: {saved.source.name}, {url}, etcd {status.version}, cluster ID {cluster_id}"
    )
    if version := read_storage_version(file):
        print_message(f"  can be restored with etcd {version.branch} or newer")
    if saved.source.alarms.is_bad:
        print_message(
            f"warning: the cluster has alarms: {saved.source.alarms.why}", file=sys.stderr
        )
    data, is_alone = saved.source.data, len(saved.source.members) == 1
    if data.is_bad:
        print_message(f"warning: {data.why}", file=sys.stderr)
    elif not (data.is_known or saved.source.as_recorded or is_alone):
        print_message(f"  the members' data was not compared: {data.why}")
    print_message(f"  revision {status.revision} or later; members: {names}")
    print_problems(warn_of_exposed_file(file))


def rescue(
    spec: parameters.Spec,
    file: SnapshotFile,
    source: Annotated[
        str, typer.Option("--from", metavar="NAME", help="Save the data of this member.")
    ],
    ssh: Annotated[
        bool, typer.Option("--ssh", help="Run the rescue script over SSH, and fetch the snapshot.")
    ] = False,
    _yes: parameters.NeedlessYes = False,
    before_restore: Annotated[
        bool,
        typer.Option("--before-restore", help="Save the data that the last restore moved aside."),
    ] = False,
    output: parameters.Output = OUT,
    pki: parameters.Pki = PKI,
) -> None:
    """Save the data on the disk of a member whose etcd is stopped or does not answer.

    This writes a script that makes a snapshot from a copy of the member's data directory. The
    snapshot has every write on that disk, including those that are only in the WAL. The script
    does not change the member's data, and needs neither a quorum nor the store. It fails if the
    result is damaged or has no keys. With --ssh, imagegen compares the files that you rescue from
    several members into one directory, and says which one to use.
    """
    if exists(file):
        raise ImagegenError(
            "already exists", where=str(file), hint="choose another file", kind="file-exists"
        )
    script = write_rescue_script(read_spec(spec), source, output=output, pki=pki)
    if ssh:
        owner = describe_owner(os.environ.get("USER", str(os.getuid())), datetime.now(UTC))
        with open_access(script.cluster.spec, pki) as access:
            snapshot = fetch_rescued_snapshot(
                script,
                file,
                access,
                owner=owner,
                say=print_message,
                before_restore=before_restore,
            )
        print_message(f"wrote {file}: {snapshot.size} bytes, SHA-256 {snapshot.sha256}")
        print_problems(warn_of_exposed_file(file))
        _print_rescues(file)
        return
    print_message(f"""wrote {script.path}; the data is not saved yet

Next, run this command again with --ssh, or follow these steps:
  1. Copy the script to {source}'s machine.
  2. Run it there: sudo sh {script.path.name}{" before-restore" if before_restore else ""}
     {BY_HAND}
     The script prints the snapshot's path, and the term and index of the last Raft entry.
  3. Copy the snapshot to {shlex.quote(str(file))} on this machine. Delete the member's copy.""")


def _print_rescues(file: Path) -> None:
    """Print which file to use, if the directory has several rescues of this cluster."""
    if len(rescues := list_rescues(file)) > 1:
        rows = ((str(p), r.member, str(r.term), str(r.index)) for p, r in rescues.items())
        print_table(("FILE", "MEMBER", "TERM", "INDEX"), rows)
        print_message(f"Use {next(iter(rescues))}, which has the newest log.")
