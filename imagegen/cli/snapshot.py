"""``imagegen snapshot save``: save all data of a running cluster to a file."""

import sys
from pathlib import Path
from typing import Annotated

import typer

from imagegen.cli import parameters
from imagegen.cli.inputs import choose_caller, load_spec_and_options
from imagegen.cli.parameters import PKI


def save(
    spec: parameters.Spec,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File to write.")],
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="NAME",
            help="Save the data of this member; this works even without a quorum.",
        ),
    ] = None,
    pki: parameters.Pki = PKI,
    user: parameters.User = None,
    password_file: parameters.PasswordFile = None,
) -> None:
    """Save all data of the cluster to a file, and check the file.

    The snapshot comes from a member that is not the leader, if there is one. If authentication
    is enabled in etcd, pass a --user with the root role. The file contains everything that
    clients have written, but none of imagegen's private keys.
    """
    from imagegen.day2.snapshot import save_snapshot
    from imagegen.etcd.ids import format_id
    from imagegen.output.snapshot import read_storage_version

    loaded, _ = load_spec_and_options(spec, None)
    caller = choose_caller(user, password_file)
    saved = save_snapshot(loaded.spec, pki, file, name=source, who=caller)
    status, url = saved.source.status, saved.source.url
    cluster_id = format_id(status.cluster_id)
    names = ", ".join(saved.source.members) + (" (as recorded)" if saved.source.as_recorded else "")
    print(f"wrote {file}: {saved.snapshot.size} bytes, SHA-256 {saved.snapshot.sha256}")
    print(f"  source: {saved.source.name}, {url}, etcd {status.version}, cluster ID {cluster_id}")
    if version := read_storage_version(file):
        print(f"  can be restored with etcd {version.branch} or newer")
    if saved.source.alarms.is_bad:
        print(f"warning: the cluster has alarms: {saved.source.alarms.why}", file=sys.stderr)
    data, is_alone = saved.source.data, len(saved.source.members) == 1
    if data.is_bad:
        print(f"warning: {data.why}", file=sys.stderr)
    elif not (data.is_known or saved.source.as_recorded or is_alone):
        print(f"  the data of the members was not compared: {data.why}")
    print(f"  revision {status.revision} or later; members: {names}")
