"""Render the commands that take imagegen's files off a machine."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable
from dataclasses import replace

from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.site_config import list_etcd_directories

#: These files belong to the machine, or may belong to its image.
_SHARED = (guest.HOSTS, guest.HOSTNAME, guest.ETCD_UNIT)
_OWN_DIRECTORIES = (posixpath.dirname(guest.CONFIG), posixpath.dirname(guest.PROGRAM))


def render_removal(sources: MachineSources, member_paths: Iterable[str]) -> str:
    """Return the commands that remove an installation, whichever spec it was made from."""
    return sources.seed_templates.render(
        "remove-files.sh.j2",
        guest=guest,
        paths=list_removed_paths(sources, member_paths),
        installs_etcd=sources.cluster.spec.install.mode != "preinstalled",
        is_existing=sources.is_existing,
        links=posixpath.dirname(guest.ETCD),
    )


def render_uninstall_script(sources: MachineSources, member_paths: Iterable[str]) -> str:
    """Return the script that hands a machine back to its owner."""
    spec = sources.cluster.spec
    return sources.templates.render(
        "uninstall.sh.j2",
        cluster=sources.cluster,
        member=sources.member,
        guest=guest,
        directories=list_etcd_directories(spec),
        disk=spec.data_disk,
        removal=render_removal(replace(sources, is_existing=True), member_paths),
    )


def list_removed_paths(sources: MachineSources, member_paths: Iterable[str]) -> list[str]:
    """Return the files of all features, and the state of first boot.

    The marks of finished first boots stay, so that an earlier seed cannot start an empty member.
    """
    files = [
        path
        for path in member_paths
        if path not in _SHARED and posixpath.dirname(path) not in _OWN_DIRECTORIES
    ]
    if sources.is_existing:  # the owner may have set up the spec's package source or disk by hand
        files = [p for p in files if not (p.startswith("/etc/apt/") or p.endswith(".mount"))]
    state = [guest.KEPT_DEFAULTS, guest.GATE, guest.PENDING, guest.RESULT]
    if sources.separates_programs:
        state.append(f"{guest.STATE_DIRECTORY}/programs-{sources.member.instance_id}")
    return [*files, *state, *_OWN_DIRECTORIES]
