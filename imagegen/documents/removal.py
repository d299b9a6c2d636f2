"""Render the commands that take imagegen's files off a machine."""

from __future__ import annotations

import posixpath

from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.member_files import list_member_files

#: These files belong to the machine, or may belong to its image.
_SHARED = (guest.HOSTS, guest.HOSTNAME, guest.ETCD_UNIT)
_OWN_DIRECTORIES = (posixpath.dirname(guest.CONFIG), posixpath.dirname(guest.PROGRAM))


def render_removal(sources: MachineSources) -> str:
    """Return the commands that remove an installation, whichever spec it was made from."""
    return sources.seed_templates.render(
        "remove-files.sh.j2",
        paths=_list_paths(sources),
        installs_etcd=sources.cluster.spec.install.mode != "preinstalled",
        config=guest.CONFIG,
        etcd_unit=guest.ETCD_UNIT,
        releases=guest.RELEASES,
        links=posixpath.dirname(guest.ETCD),
    )


def _list_paths(sources: MachineSources) -> list[str]:
    """Return the files of all features, and the state of first boot.

    The marks of finished first boots stay, so that an earlier seed cannot start an empty member.
    """
    files = [
        file.path
        for file in list_member_files(sources.cluster)
        if file.path not in _SHARED and posixpath.dirname(file.path) not in _OWN_DIRECTORIES
    ]
    state = [guest.KEPT_DEFAULTS, guest.GATE, guest.PENDING, guest.RESULT]
    if sources.separates_programs:
        state.append(f"{guest.STATE_DIRECTORY}/programs-{sources.member.instance_id}")
    return [*files, *state, *_OWN_DIRECTORIES]
