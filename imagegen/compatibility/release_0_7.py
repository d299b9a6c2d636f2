"""The values that changed templates of imagegen 0.7.0 read, and one argument of its API."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from enum import Enum, auto
from types import ModuleType, SimpleNamespace
from typing import Any


class Safeguards(Enum):
    """An argument of `render_node`. NONE leaves out seed.sh; the others have no effect."""

    ALL = auto()
    ESSENTIAL = auto()
    NONE = auto()


def add_old_values(
    name: str, text: str, values: Mapping[str, Any], guest: ModuleType
) -> dict[str, Any]:
    """Return the values for a user's template. ``guest`` is `imagegen.documents.guest`."""
    old: dict[str, Any] = {}
    if name == "bootcmd.sh.j2":
        old = _describe_bootcmd(values, guest)
    elif name in ("install.sh.j2", "uninstall.sh.j2", "purge-guard.cfg.j2", "remove-files.sh.j2"):
        old = {"guest": guest, "is_existing": True, "links": values["paths"].links}
    if name == "remove-files.sh.j2" and "paths.state" not in text:
        old["paths"] = [*values["files"], *values["directories"]]
    return {**values, **old}


def _describe_bootcmd(values: Mapping[str, Any], guest: ModuleType) -> dict[str, Any]:
    modules = "write_files write_files_deferred disk_setup mounts runcmd"
    modules += " package_update_upgrade_install power_state_change"
    return {
        "guest": SimpleNamespace(
            console=guest.CONSOLE,
            dropin=guest.ETCD_DROPIN,
            dropins=posixpath.dirname(guest.ETCD_DROPIN),
            any_finished=guest.get_finished_path("*"),
            gate=guest.GATE,
            result=guest.RESULT,
            settings=guest.ETCD_DEFAULTS,
        ),
        "finished": guest.get_finished_path(values["member"].instance_id),
        "marks": guest.MARKS,
        "keeps_member": True,
        # That template tells these marks from cloud-init's own, because they are directories.
        "skip_modules": f"[ -f {guest.MARKS}/config_write_files ] ||\n"
        f"  for module in {modules}; do mkdir -p {guest.MARKS}/config_$module; done",
        "removal": f"rm -f {guest.TAKEN}; sh {guest.SEED_SCRIPT} remove_files",
        "may_reboot": True,
        "synced": guest.TAKEN,
        "mark_synced": values["mark_taken"],
    }
