"""Return to the program and the units that etcd had before an upgrade."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.system import get_etcd_version, parse_version, run_systemctl
from imagegen.on_member.scripts.etcd_unit import Etcd
from imagegen.on_member.scripts.upgrade_files import PACKAGED


def keep_units(etcd: Etcd) -> None:
    """Save etcd's unit and its drop-in. A member with the package has only the drop-in."""
    paths = (etcd.unit, Path(etcd.config["dropin"]))
    texts = {str(path): path.read_text(errors="replace") for path in paths if exists(path)}
    write_file(Path(etcd.config["kept_units"]), json.dumps(texts))


def is_packaged(release: str) -> bool:
    """Tell whether the package still has this release. A new package may not even start."""
    with suppress(FailedError):
        return get_etcd_version(PACKAGED) == parse_version(release)
    return False


def undo_switch(etcd: Etcd, release: str, previous: str | None) -> None:
    """Use this release from the next start on, with the saved units if it has run with them."""
    kept = Path(etcd.config["kept_units"])
    texts: dict[str, str] = json.loads(kept.read_text()) if exists(kept) else {}
    had_package = bool(texts) and str(etcd.unit) not in texts
    if had_package and is_packaged(release):
        etcd.select_package()
        etcd.record_previous(previous)
    else:
        etcd.select_release(release, before=previous)
        if had_package:  # apt has replaced the program, and its copy needs a release's units
            return
    for path, text in texts.items():
        write_file(Path(path), text)
    run_systemctl("daemon-reload")
