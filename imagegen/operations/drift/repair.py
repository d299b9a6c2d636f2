"""Turn the differences of a member into the work of `imagegen apply`."""

from collections.abc import Sequence
from dataclasses import replace

from imagegen.cluster.cluster import Cluster
from imagegen.documents.member_files import Requires, list_member_files
from imagegen.operations.drift.difference import APPLY, REMOVE_UNKNOWN, Difference, DifferenceKind
from imagegen.pki.model import Role
from imagegen.rollout.member_update import MemberUpdate

_REMOVED = (DifferenceKind.UNKNOWN_SETTING, DifferenceKind.UNWANTED_FILE)
_READ_AT_START = (DifferenceKind.SETTING, DifferenceKind.UNKNOWN_SETTING, DifferenceKind.RESTART)
_INSTALLED = (
    DifferenceKind.CERTIFICATE,
    DifferenceKind.KEY,
    DifferenceKind.CA,
    DifferenceKind.UNKNOWN_CA,
    DifferenceKind.CRL,
    DifferenceKind.FILE,
)


def is_repaired(difference: Difference, *, remove_unknown: bool) -> bool:
    """Tell whether `imagegen apply` removes a difference."""
    return difference.remedy == APPLY or (remove_unknown and difference.remedy == REMOVE_UNKNOWN)


def list_restarting_members(cluster: Cluster, repairs: Sequence[Difference]) -> list[str]:
    """Return the members whose etcd has to restart for these repairs."""
    paths = {file.path for file in list_member_files(cluster) if file.requires is Requires.RESTART}
    names = (
        item.member
        for item in repairs
        if item.kind in _READ_AT_START
        or (item.kind in _INSTALLED and item.subject in paths)
        or Role.PEER in _list_revoked_ports(cluster, [item])
    )
    return list(dict.fromkeys(names))


def _list_revoked_ports(cluster: Cluster, repairs: Sequence[Difference]) -> list[Role]:
    """Return the ports that have accepted connections with an outdated CRL."""
    outdated = {
        item.subject
        for item in repairs
        if item.kind is DifferenceKind.CRL and item.has_other_content
    }
    paths = {Role.SERVER: cluster.crl_path, Role.PEER: cluster.peer_crl_path}
    return [port for port, path in paths.items() if path in outdated]


def add_repairs(update: MemberUpdate, repairs: Sequence[Difference]) -> MemberUpdate:
    """Return the update that also removes these differences of its member."""

    def select(*kinds: DifferenceKind) -> list[str]:
        return [difference.subject for difference in repairs if difference.kind in kinds]

    unset = [name for name in select(DifferenceKind.SETTING) if not update.settings.get(name)]
    removed = dict.fromkeys((*unset, *select(DifferenceKind.UNKNOWN_SETTING)), "")
    files = list(list_member_files(update.sources.cluster))
    paths = select(*_INSTALLED)
    # A script installs a key only together with its certificate.
    paths += [file.path for file in files if file.key in paths]
    return replace(
        update,
        settings={**update.settings, **removed},
        repaired_paths=paths,
        wrong_permissions=[
            file for file in files if file.path in select(DifferenceKind.PERMISSIONS)
        ],
        revoked_ports=_list_revoked_ports(update.sources.cluster, repairs),
        must_restart=bool(select(DifferenceKind.RESTART)),
        removals=(*unset, *select(*_REMOVED)),
    )
