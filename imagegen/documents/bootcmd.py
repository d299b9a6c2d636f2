"""Render the command that decides at each boot whether cloud-init may write the seed's files.

A seed gives only the first state. Once its member has run, cloud-init must not write the files
again, even after `cloud-init clean` or with a new instance-id from the platform. Any other seed,
such as one with a new `generation`, is applied. On a machine without data, it first removes what an
earlier seed has left.

cloud-init does not sync its files or check them again. A power cut within half a minute can leave
empty files, and marks that say they are complete. First boot has a result only after all files are
on the disk. Until then, the command removes the marks at each boot. A reboot that the site has
planned leaves a mark of its own.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from types import SimpleNamespace

from imagegen.documents import guest
from imagegen.documents.cloud_init_marks import MARK_SYNCED, MARKS, SKIP_MODULES, SYNCED
from imagegen.documents.contents import MachineSources
from imagegen.documents.member_files import list_member_paths
from imagegen.documents.node_documents import Safeguards
from imagegen.documents.removal import render_removal
from imagegen.documents.site_config import EARLY_REBOOTS, has_late_steps

_PATHS = SimpleNamespace(
    console=guest.CONSOLE,
    dropin=guest.ETCD_DROPIN,
    dropins=posixpath.dirname(guest.ETCD_DROPIN),
    any_finished=guest.get_finished_path("*"),
    gate=guest.GATE,
    result=guest.RESULT,
    settings=guest.ETCD_DEFAULTS,
)


def render_bootcmd(sources: MachineSources, private: Sequence[str] = ()) -> str:
    """Return the command. It creates the ``private`` files, empty and with mode 0600."""
    spec, member = sources.cluster.spec, sources.member
    reboots_early = not spec.is_plain and any(map(spec.extra_user_data.get, EARLY_REBOOTS))
    removal = ""
    if sources.safeguards is Safeguards.ALL:
        removal = render_removal(sources, list_member_paths(sources.cluster))
    return sources.seed_templates.render(
        "bootcmd.sh.j2",
        member=member,
        is_plain=spec.is_plain,
        guest=_PATHS,
        finished=guest.get_finished_path(member.instance_id),
        marks=MARKS,
        keeps_member=sources.safeguards is not Safeguards.NONE,
        skip_modules=SKIP_MODULES,
        removal=removal,
        private=private,
        may_reboot=reboots_early or has_late_steps(spec),
        reboots_early=reboots_early,
        synced=SYNCED,
        mark_synced=MARK_SYNCED,
    )
