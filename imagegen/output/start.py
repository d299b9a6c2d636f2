"""Read the snapshot that a new cluster starts from, and choose how much to raise its revision."""

from __future__ import annotations

from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options, Start
from imagegen.inputs.snapshot import read_snapshot
from imagegen.output.session import Session
from imagegen.specification.software import Software

#: More revisions than a cluster writes between a snapshot and its restore.
DEFAULT_BUMP = 1_000_000_000


def read_start(
    loaded: LoadedSpec, options: Options, path: Path, bump_revision: int | None
) -> Start:
    """Return the start from a snapshot. For Kubernetes, the revision is raised by default.

    Otherwise the API server would omit new objects from lists and watches until etcd reaches the
    revision that the server last saw.
    """
    can_bump = loaded.spec.etcd_version.minor >= 5
    if bump_revision and not can_bump:
        raise ImagegenError(
            "--bump-revision: etcd 3.4 cannot raise the revision of a snapshot",
            hint="if members run a newer etcd, set `distribution` or `etcd.version` in the spec",
        )
    if bump_revision is None:
        bump_revision = (
            DEFAULT_BUMP if can_bump and serves_kubernetes(Session(loaded, options)) else 0
        )
    return Start(snapshot=read_snapshot(path), bump_revision=bump_revision)


def serves_kubernetes(session: Session) -> bool:
    """Tell whether this or an earlier build is for kubeadm, or the spec has an API server."""
    has_client = any("kube-apiserver" in (c.for_, c.name) for c in session.spec.clients)
    return has_client or Software.KUBEADM in session.served
