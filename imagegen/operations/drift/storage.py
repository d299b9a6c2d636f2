"""Compare a member's data disk and directories with its units and with the spec."""

import shlex
from collections.abc import Iterator

from imagegen.documents import guest
from imagegen.documents.contents import render_etcd_dropin
from imagegen.on_member.common.hazards import DIRECTORIES, list_lost_mounts
from imagegen.operations.drift.difference import Difference, DifferenceKind, MemberPair

#: What to do instead of copying a unit, if `has_other_storage`.
KEEP_STORAGE = (
    "keep the member's file, and put its `data_disk` and its directories back into the spec. Other"
    " storage needs a new machine: see `imagegen docs maintenance members`"
)


def find_forgotten_mounts(pair: MemberPair) -> Iterator[Difference]:
    """Report a data disk that etcd's unit no longer requires. Nothing else mounts it."""
    for point in pair.state.report["forgotten_mounts"]:
        lines = shlex.join(("[Unit]", f"RequiresMountsFor={point}"))
        command = (
            f"printf '\\n%s\\n' {lines} | sudo tee -a {guest.ETCD_DROPIN}"
            " && sudo systemctl daemon-reload && sudo systemctl start --no-block etcd"
        )
        what = "has etcd's data, but would not be mounted at the next boot, so etcd could not start"
        yield pair.differ(DifferenceKind.MOUNT, point, what, f"run this on the member: `{command}`")


def has_other_storage(pair: MemberPair) -> bool:
    """Tell whether the units of a new machine would cut this member off from its data."""
    present = pair.state.read(guest.ETCD_DROPIN).decode(errors="replace")
    saved = pair.state.settings
    return bool(
        list_lost_mounts(present, render_etcd_dropin(pair.sources))
        or (pair.state.report["forgotten_mounts"] and not pair.sources.cluster.spec.data_disk)
        or any(saved.get(name) != pair.settings.get(name) for name in DIRECTORIES)
    )
