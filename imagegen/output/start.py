"""Read the snapshot that a new cluster starts from, and choose how much to raise its revision."""

from __future__ import annotations

from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.documents.output_names import CLIENT, Software
from imagegen.inputs.options import Options, Start
from imagegen.inputs.snapshot import read_snapshot
from imagegen.specification.model import Spec

#: More revisions than a cluster writes between a snapshot and its restore.
DEFAULT_BUMP = 1_000_000_000


def read_start(spec: Spec, options: Options, path: Path, bump_revision: int | None) -> Start:
    """Return the start from a snapshot. For Kubernetes, the revision is raised by default.

    Otherwise the API server would omit new objects from lists and watches until etcd reaches the
    revision that the server last saw.
    """
    can_bump = spec.etcd_version.minor >= 5
    if bump_revision and not can_bump:
        raise ImagegenError(
            "--bump-revision: etcd 3.4 cannot raise the revision of a snapshot",
            hint="if members run a newer etcd, set `distribution` or `etcd.version` in the spec",
        )
    if bump_revision is None:
        bump_revision = DEFAULT_BUMP if can_bump and serves_kubernetes(spec, options) else 0
    return Start(snapshot=read_snapshot(path), bump_revision=bump_revision)


def serves_kubernetes(spec: Spec, options: Options) -> bool:
    """Tell whether this or an earlier build is for kubeadm, or the spec has an API server."""
    was_served = (options.output / spec.cluster / CLIENT / Software.KUBEADM).is_dir()
    has_client = any(client.for_ == "kube-apiserver" for client in spec.clients)
    return Software.KUBEADM in options.served or was_served or has_client
