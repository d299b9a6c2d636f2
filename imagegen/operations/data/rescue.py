"""Save the data on the disk of a member whose etcd does not answer.

:mod:`imagegen.on_member.scripts.rescue` makes the snapshot. It reads all settings on the member, so
it also works if the store is lost or already belongs to a new cluster.
"""

import base64
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import field, replace
from pathlib import Path, PurePosixPath

from imagegen.base.problems import ImagegenError
from imagegen.base.transfer import report_pieces
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.launcher import (
    compose_change_config,
    render_launcher,
)
from imagegen.documents.output_names import RESCUE, SCRIPT
from imagegen.documents.templates import Templates
from imagegen.rollout.hosts import SshHosts
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.script_result import run_for_result
from imagegen.session.artifacts import Artifact, write_artifacts
from imagegen.session.rescues import Rescue, record_rescue
from imagegen.session.snapshot import Snapshot, write_snapshot
from imagegen.specification.model import Spec
from imagegen.ssh.member_access import MemberAccess
from imagegen.ssh.ssh_errors import SshError
from imagegen.store.former_members import list_addresses, list_former_records
from imagegen.store.identity import create_unbuilt_cluster
from imagegen.store.migration import read_stamps
from imagegen.store.record import ClusterRecord, MemberAdded
from imagegen.store.store import Store

_USAGE = (
    "It makes a snapshot from a copy of etcd's data directory, and does not change the member.",
    "The copy and the snapshot are written to /var/tmp. Set TMPDIR to use another directory.",
    "`apply.sh before-restore` reads the data that the last restore moved aside.",
)


@frozen
class RescueScript:
    """The script for the member with this name, which may have left the cluster."""

    cluster: Cluster
    name: str
    path: Path
    text: str = field(repr=False)


def write_rescue_script(spec: Spec, name: str, *, output: Path, pki: Path) -> RescueScript:
    """Write the script for a member of the spec, or for a former member that the store lists."""
    cluster = create_unbuilt_cluster(spec)
    names = {member.name for member in cluster.members}
    records = list(list_former_records(Store(pki, spec.cluster)))
    names |= set(list_addresses(records).values())
    if name not in names:
        hint = f"Specify one of: {', '.join(sorted(names))}"
        raise ImagegenError(f"--from: {name} is not a member", hint=hint)
    if records and records[0].is_adopted and not _was_added(name, records[0]):
        raise ImagegenError(
            "imagegen did not build this machine, and does not run scripts on it",
            where=name,
            hint="Stop etcd there, and keep a copy of its whole data directory",
        )
    # The script needs only the member's name.
    [member, *_] = cluster.members
    member = replace(member, plan=replace(member.plan, name=name))
    sources = MachineSources(cluster=cluster, member=member, templates=Templates())
    config = compose_change_config(cluster, member, command="")  # it does not leave a stamp
    with suppress(ImagegenError):  # a rescue also works with a damaged store
        config["stamp"]["known"] = read_stamps(pki / spec.cluster).list_ids(name)
    text = render_launcher(sources, "rescue", config, purpose="Rescue of data", usage=_USAGE)
    script = Artifact(path=PurePosixPath(name, SCRIPT), data=text.encode(), mode=0o700)
    write_artifacts([script], output / spec.cluster, RESCUE, force=True)
    return RescueScript(
        cluster=cluster, name=name, path=output / spec.cluster / RESCUE / script.path, text=text
    )


def _was_added(name: str, record: ClusterRecord) -> bool:
    return any(isinstance(event, MemberAdded) and event.name == name for event in record.events)


def fetch_rescued_snapshot(
    script: RescueScript,
    file: Path,
    access: MemberAccess,
    *,
    owner: str,
    say: Callable[[str], object],
    before_restore: bool = False,
) -> Snapshot:
    """Run the script over SSH, and move its snapshot to ``file``. ``owner`` locks the member."""
    name = script.name
    manually = f"Copy {script.path} to {name}, and run it there as root"
    with SshHosts(script.cluster, access, owner=owner) as hosts:
        if name not in hosts:
            raise ImagegenError("has no address in the spec", where=name, hint=manually)
        host = hosts[name]
        host.connect(say)
        arguments = ("before-restore",) if before_restore else ()
        result = run_for_result(
            host,
            ScriptFolder(path=script.path.parent, contents={SCRIPT: script.text.encode()}),
            lambda line, _kind: say(line),
            arguments=arguments,
        )
        if not (path := result.get("snapshot")):
            raise ImagegenError("the script did not produce a snapshot", where=name, hint=manually)
        with _name_copy_on_member(name, path):
            stamp = b"".join(host.read_file(guest.STAMP)).decode(errors="replace")
            crl_paths = (script.cluster.crl_path, script.cluster.peer_crl_path)
            crls = [base64.b64encode(b"".join(host.read_file(crl))).decode() for crl in crl_paths]
            pieces = report_pieces(host.read_file(path), say, time.monotonic)
            snapshot = write_snapshot(pieces, file, source=f"{name}:{path}")
        host.run(f"rm -- {shlex.quote(path)}")
    rescue = Rescue(member=name, size=snapshot.size, stamp=stamp, crls=tuple(filter(None, crls)))
    if position := result.get("position"):
        rescue = replace(rescue, **position)
    record_rescue(file, rescue)
    return snapshot


@contextmanager
def _name_copy_on_member(name: str, path: str) -> Iterator[None]:
    """Add to an error of the transfer that the rescue itself has succeeded."""
    try:
        yield
    except ImagegenError as error:
        [problem] = error.problems
        hint = (
            f"The rescued snapshot is still on {name}, in {path}. Copy it from there as root, or"
            " run this command again. Then delete that file, because it contains all data"
        )
        if isinstance(error, SshError) and problem.hint:
            hint += f". {problem.hint}"
        error.problems = (replace(problem, hint=hint),)
        raise
