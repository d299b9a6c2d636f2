"""Install files and settings on a running member, and restart etcd if they require it.

    sh apply.sh            install what the member lacks; a repeated run skips the rest
    sh apply.sh restart    the same, and restart etcd in any case

The configuration has a part of the member's list of files. Nothing changes before all checks have
passed, and each file is replaced by one rename, so the script can be interrupted at any time.
"""

from __future__ import annotations

import hashlib
import os
import pwd
import shutil
import sys
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from imagegen.on_member.common.certificates import install_certificate
from imagegen.on_member.common.contract import ApplyConfig, FileEntry, ScriptResult
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_path, write_file
from imagegen.on_member.common.openssl import read_field
from imagegen.on_member.common.paths import EXISTING, exists, locate
from imagegen.on_member.common.system import run_systemctl
from imagegen.on_member.scripts.acceptance import PeeringChange
from imagegen.on_member.scripts.backup_client import drop_other_client
from imagegen.on_member.scripts.migration import (
    has_script_from_seed,
    migrate,
    prepare_seed_script,
    run_repairs,
)
from imagegen.on_member.scripts.new_files import (
    NewFile,
    check_new_cas,
    check_new_files,
    stage_credentials,
)
from imagegen.on_member.scripts.open_connections import end_connections
from imagegen.on_member.scripts.packages import hold_idle_package
from imagegen.on_member.scripts.postponed import drop_restart, is_first_pass, postpone_empty_crl
from imagegen.on_member.scripts.questions import (
    check_health,
    check_served_certificate,
    has_any_quorum,
    wait_until,
)
from imagegen.on_member.scripts.restart import Restart, is_etcd_waiting
from imagegen.on_member.scripts.script import announce, is_plain_member, run_script
from imagegen.on_member.scripts.settings import (
    change_settings,
    check_named_files,
    drop_outdated_copy,
    list_changed_settings,
    list_inactive_settings,
    report_unknown_settings,
)
from imagegen.on_member.scripts.spec_ahead import adapt_to_member, find_old_client_url
from imagegen.on_member.scripts.stamp import check_stamp, leave_stamp
from imagegen.on_member.scripts.state_copy import update_kept_state
from imagegen.on_member.scripts.timers import update_timers


def apply(config: ApplyConfig, folder: Path, always_restart: bool) -> ScriptResult:
    """Check the new files, install them, restart etcd if necessary, and check the result."""
    check_stamp(config)
    if not shutil.which("openssl"):
        raise FailedError("openssl is not installed")
    config = adapt_to_member(config)
    lacks_settings = False
    if is_first_pass():
        lacks_settings = bool(list_changed_settings(config) or list_inactive_settings(config))
        config = drop_restart(config)
    files = [NewFile(choose_form(config, entry), folder) for entry in config["files"]]
    files = drop_other_client(config, files)
    with TemporaryDirectory() as scratch:
        staged = stage_credentials(files, Path(scratch))
        # The script connects to the members with its new files, even before they are installed.
        tls = {use: staged.get(path, path) for use, path in config["tls"].items()}
        restart, peering = Restart(config, tls, files), PeeringChange(config, tls)
        may_restart = always_restart or config["restarts"]

        check_named_files(config)
        check_new_files(files, staged, config["member"], may_go_back=peering.repairs_link)
        if not config.get("restores_credentials"):
            check_new_cas(config, files, tls)
        peering.check()
        must_restart = always_restart or config["must_restart"] or any(map(needs_restart, files))
        if config["permissions"] and restart.is_stopped:  # etcd may now be able to read its files
            must_restart = True
        if not (must_restart or restart.is_due):
            config = postpone_empty_crl(config, restart)
        settings = list_changed_settings(config)
        must_restart = must_restart or bool(settings or list_inactive_settings(config))
        if must_restart or (may_restart and restart.is_due):
            restart.check()

        leave_stamp(config)
        if must_restart:
            restart.request()
        migrate(config)
        correct_permissions(config)
        install_new_files(config, files)
        end_connections(config, files, restart)
        repair_image(config, files)
        if config["lines"]:
            drop_outdated_copy(config)
        if settings:
            change_settings(config, settings)
        update_kept_state(config, config["stamp"]["known"])
        report_unknown_settings(config)
        is_back = not (may_restart and restart.is_due) or restart.run()
        if not (is_back and check_result(config, files, tls, peering, needs_health=may_restart)):
            waiting = "is waiting for the other members: run their scripts now, then rerun this one"
            announce(config, f"etcd {waiting}", kind="waiting-for-members")
            return {"state": "waiting"}
    update_timers(config)
    if config["has_release"]:
        hold_idle_package(config)
    old_client_url = find_old_client_url(config)
    warn_of_leftovers(config, old_client_url)
    is_unfinished = is_first_pass() and (lacks_settings or restart.is_due)
    leave_stamp(config, is_done=not is_unfinished)
    update_kept_state(config, config["stamp"]["known"])
    announce(config, "done")
    paths = (*(str(file.path) for file in files), *config["obsolete"])
    digests = {path: read_digest(Path(path)) for path in paths}
    return {
        "state": "done",
        "lines": config["lines"],
        "digests": digests,
        "programs": config["programs"],
        "old_client_url": old_client_url,
        "needs_restart": is_unfinished,
    }


def warn_of_leftovers(config: ApplyConfig, old_client_url: str) -> None:
    """Name what the running etcd still has from before this script."""
    if inactive := list_inactive_settings(config):
        message = f"warning: etcd does not use the new {', '.join(inactive)}"
        announce(config, f"{message}; to see why, run: systemctl cat etcd", kind="inactive-setting")
    if old_client_url:
        message = f"warning: etcd still serves clients at {old_client_url}"
        remedy = f"to move it to {config['client_url']}, run: imagegen apply SPEC --ssh"
        announce(config, f"{message}; {remedy}", kind="unapplied")


def choose_form(config: ApplyConfig, entry: FileEntry) -> FileEntry:
    """Return the file for this kind of member, which may differ from the spec's `first_boot`."""
    if "content_if_plain" in entry and is_plain_member(config):
        return {**entry, "content": entry["content_if_plain"]}
    return entry


def read_digest(path: Path) -> str:
    """Return the SHA-256 of a file, or an empty text if it does not exist."""
    return hashlib.sha256(path.read_bytes()).hexdigest() if exists(path) else ""


def needs_restart(file: NewFile) -> bool:
    """Tell whether etcd has to restart. After a new key, this closes the old connections."""
    return file.is_new and (file.requires == "restart" or file.kind == "key")


def correct_permissions(config: ApplyConfig) -> None:
    """Give files their owner and their mode again."""
    for entry in config["permissions"]:
        user, descriptor = pwd.getpwnam(entry["owner"]), open_path(entry["path"])
        os.fchown(descriptor, user.pw_uid, user.pw_gid)
        os.fchmod(descriptor, int(entry["mode"], 8))
        os.close(descriptor)
        announce(config, f"gave {entry['path']} to {entry['owner']}, with mode {entry['mode']}")


def install_new_files(config: ApplyConfig, files: Sequence[NewFile]) -> None:
    """Install the files that differ from those of the member."""
    keys = {str(file.path): file for file in files if file.kind == "key" and file.is_new}
    for file in files:
        if file.content is None or file.kind == "key" or is_unused(config, file):
            continue
        key = keys.get(file.entry["key"]) if file.kind == "certificate" else None
        if not key and not file.is_new:
            announce(config, f"{file.path} is already in place", kind="unchanged")
            continue
        if file.path.name == "seed.sh" and not exists(file.path):
            prepare_seed_script(config, file.content.decode())
        if file.kind == "certificate":
            new_key = key.content if key and key.content else b""
            if key and not exists(key.path):  # there is no pair to keep valid meanwhile
                write_file(key.path, new_key, key.mode, find_owner(config, key))
            install_certificate(file.path, file.content, Path(file.entry["key"]), new_key)
        else:
            write_file(file.path, file.content, file.mode, find_owner(config, file))
        if "/etcd.service" in str(file.path):
            run_systemctl("daemon-reload")
        for replaced in filter(None, (key, file)):
            announce(config, f"replaced {replaced.path}")


def repair_image(config: ApplyConfig, files: Iterable[NewFile]) -> None:
    """Let the new seed.sh correct the faults of the machine's image, without a restart of etcd."""
    for file in files:
        if file.path.name == "seed.sh" and file.content and not is_unused(config, file):
            run_repairs(config, file.content.decode())


def is_unused(config: ApplyConfig, file: NewFile) -> bool:
    """Tell whether this kind of member does not get a file."""
    if file.entry.get("only_from_old_seed") and has_script_from_seed(config):
        return True
    if file.entry.get("only_if_guarded"):
        return is_plain_member(config)
    if file.entry.get("only_from_seed"):
        return exists(locate(config, EXISTING))
    return bool(file.entry.get("only_replace")) and not exists(file.path)


def find_owner(config: ApplyConfig, file: NewFile) -> tuple[int, int]:
    """Return the user and the group of a file. etcd's files get those of its private keys."""
    if file.entry["owner"] == "root:root":
        return 0, 0
    for key in map(Path, (config["tls"]["client_key"], config["tls"]["peer_key"])):
        if exists(key):
            return key.stat().st_uid, key.stat().st_gid
    user = pwd.getpwnam(file.entry["owner"].partition(":")[0])
    return user.pw_uid, user.pw_gid


def check_result(
    config: ApplyConfig,
    files: Sequence[NewFile],
    tls: dict[str, str],
    peering: PeeringChange,
    *,
    needs_health: bool,
) -> bool:
    """Check that etcd works with the new files. Return False if the others need theirs first.

    An etcd that has started without a quorum does not answer on its client port.
    """
    try:
        wait_until_served(config, files, tls)
        check = partial(check_health, tls, config["http_url"])
        if needs_health and (trouble := wait_until(check, 20)):
            raise FailedError(f"etcd is unhealthy: {trouble}", "check its log")
    except FailedError:
        others = [other["peer_url"] for other in config["others"]]
        if others and not has_any_quorum(tls, (config["peer_url"], *others)):
            return False
        # It may also need just one member, such as a leader whose certificate has expired.
        if peering.rejects_peer() or (others and is_etcd_waiting(config, tls)):
            return False
        raise
    return True


def wait_until_served(config: ApplyConfig, files: Iterable[NewFile], tls: dict[str, str]) -> None:
    """Wait until etcd presents each new certificate."""
    for file in files:
        certificate = file.content or b""
        for role, url in file.entry.get("urls", {}).items():
            check = partial(check_served_certificate, tls, role, url, certificate)
            if trouble := wait_until(check, 30):
                hint = "run: imagegen status SPEC"
                raise FailedError(f"{url} does not use {file.path}: {trouble}", hint)
            announce(config, f"{url} uses {file.path}, serial={read_field(certificate, '-serial')}")


if __name__ == "__main__":
    sys.exit(run_script(apply, "restart"))
