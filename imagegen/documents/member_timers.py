"""Render systemd timers for the members, with the jobs that they start.

`TIMER_FILES` has the paths of all their files. First boot enables the timers of the spec, and
`imagegen apply` changes them on running members, without a restart of etcd.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import TYPE_CHECKING, Any

from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.backup_files import collect_backup_secrets, render_backup_files
from imagegen.documents.guest_paths import TIMER_FILES, GuestPath
from imagegen.documents.readback import parse_unit
from imagegen.documents.templates import Templates

if TYPE_CHECKING:
    from imagegen.pki.model import Pki


def render_renewal_files(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates
) -> dict[str, str]:
    """Return the files with which a member fetches new certificates and reports expiry dates."""
    plan, paths = cluster.spec.renewal, cluster.credential_paths
    assert plan  # tells mypy that the spec has the section `renewal`
    server = {"path": paths.server, "key": paths.server_key, "ca": paths.ca}
    peer = {"path": paths.peer, "key": paths.peer_key, "ca": paths.peer_ca}
    config: dict[str, Any] = {
        "cluster": cluster.name,
        "member": member.name,
        "url": plan.url and f"{plan.url.rstrip('/')}/{cluster.name}",
        # On the web server, files have the same names as in imagegen's store.
        "certificates": {
            f"members/{member.name}/{role}.pem": peer if role == "peer" else server
            for role in pki.roles
        },
        "crls": {
            path.rpartition("/")[2]: {"path": path, "ca": ca}
            for path, ca in ((cluster.crl_path, paths.ca), (cluster.peer_crl_path, paths.peer_ca))
        },
        # The certificate and key to use for each URL when a member tests new files.
        "own_urls": {cluster.own_http_url(member): server, member.own_peer_url: peer},
        "other_urls": [
            {cluster.http_url(other) or other.client_url: server, other.peer_url: peer}
            for other in cluster.members
            if other != member
        ],
        "metrics": guest.METRICS,
    }
    files = {
        guest.RENEWAL_PROGRAM: templates.text("renew.py"),
        guest.RENEWAL_CONFIG: json.dumps(config, indent=1) + "\n",
    }
    written = {path.rpartition("/")[0] for path in (paths.server, paths.peer, cluster.crl_path)}
    context = {"guest": guest, "directories": [*sorted(written), guest.METRICS]}
    units = {
        guest.RENEWAL_SERVICE: {"Service/ExecStart": guest.RENEWAL_PROGRAM},
        guest.RENEWAL_TIMER: {"Install/WantedBy": "timers.target"},
    }
    for path, required in units.items():
        name = f"{path.rpartition('/')[2]}.j2"
        files[path] = templates.render_checked(name, parse_unit, required, **context)
    if plan.url:
        files[guest.RENEWAL_DROPIN] = templates.render("etcd-renewal.conf.j2")
    return files


#: The function for each section in `TIMER_FILES`. It returns the files by their paths.
RENDERERS = {"backup": render_backup_files, "renewal": render_renewal_files}


@frozen
class MemberTimers:
    """The timers of one member: their files with contents, and paths that must not exist.

    ``secrets`` are files that a script must not contain.
    """

    files: Sequence[tuple[GuestPath, str]]
    secrets: Mapping[str, str] = field(repr=False)
    obsolete: Sequence[str]

    @property
    def units(self) -> list[str]:
        """Return the names of the timers to enable."""
        return guest.list_timers(file.path for file, _ in self.files)


def render_timer_files(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates
) -> dict[str, str]:
    """Return the files of the timers that the spec asks for, by their paths."""
    contents: dict[str, str] = {}
    for section, render in RENDERERS.items():
        if getattr(cluster.spec, section):
            contents |= render(cluster, member, pki, templates)
    return contents


def prepare_member_timers(
    cluster: Cluster, member: Member, pki: Pki, templates: Templates
) -> MemberTimers:
    """Return what a running member needs to have the timers of the spec, and no others."""
    contents = render_timer_files(cluster, member, pki, templates)
    secrets = collect_backup_secrets(cluster, pki)
    files = [file for section in TIMER_FILES.values() for file in section]
    obsolete = [file.path for file in files if file.path not in contents | secrets]
    # Also delete the metrics of removed timers. Otherwise Prometheus would raise alerts for old
    # values.
    obsolete += [
        f"{guest.METRICS}/imagegen_{section}.prom"
        for section in TIMER_FILES
        if not getattr(cluster.spec, section)
    ]
    return MemberTimers(
        files=[(file, contents[file.path]) for file in files if file.path in contents],
        secrets=secrets,
        obsolete=obsolete,
    )
