"""Change etcd's variables in /etc/default/etcd, and keep the old ones until etcd is healthy."""

from __future__ import annotations

import re
from pathlib import Path

from imagegen.on_member.common.contract import ApplyConfig, SettingsConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.system import show_unit
from imagegen.on_member.scripts.script import announce

VARIABLE = re.compile(r"^(ETCD_[A-Z0-9_]*)=(.*)$", re.MULTILINE)
QUOTES = re.compile(r"""^['"]|['"]$""")


def list_changed_settings(config: SettingsConfig) -> dict[str, str]:
    """Return the new line of each variable that has to change. An empty line removes it."""
    lines = Path(config["settings"]).read_text().splitlines()
    return {
        name: new
        for name, new in config["lines"].items()
        if "\n".join(line for line in lines if line.startswith(f"{name}=")) != new
    }


def check_named_files(config: ApplyConfig) -> None:
    """Check that the files exist that the new settings name."""
    for name, path in config["named_files"].items():
        if not Path(path).exists():
            raise FailedError(f"cannot set {name}: {path} does not exist, so etcd would not start")


def change_settings(config: SettingsConfig, changes: dict[str, str]) -> None:
    """Set and remove variables with one rename. Save the old settings first."""
    path, saved = Path(config["settings"]), Path(config["saved_settings"])
    old, status = path.read_text(), path.stat()
    access = status.st_mode & 0o777, (status.st_uid, status.st_gid)
    if not saved.exists():
        write_file(saved, old, *access)
    kept = [line for line in old.splitlines() if line.partition("=")[0] not in changes]
    write_file(path, "\n".join((*kept, *filter(None, changes.values()), "")), *access)
    for name, line in changes.items():
        announce(config, f"set {line} in {path}" if line else f"removed {name} from {path}")


def drop_outdated_copy(config: ApplyConfig) -> None:
    """Delete the saved settings of an interrupted run if etcd is already running with newer ones.

    Restoring them could make etcd accept revoked clients again.
    """
    saved = Path(config["saved_settings"])
    if not saved.exists():
        return
    environment = read_etcd_environment()
    old, new = read_variables(saved), read_variables(Path(config["settings"]))
    if environment and new - old <= environment and not (old - new) & environment:
        saved.unlink()


def read_etcd_environment() -> set[str]:
    """Return each NAME=VALUE of the running etcd; none if it is stopped, or cannot be found."""
    try:
        unit = show_unit("etcd", "ActiveState", "MainPID")
        text = Path("/proc", unit["MainPID"], "environ").read_text(errors="replace")
    except (FailedError, KeyError, OSError):
        return set()
    return set(text.split("\0")) if unit["ActiveState"] == "active" else set()


def list_inactive_settings(config: ApplyConfig) -> list[str]:
    """Return the settings that the running etcd has with another value, whatever the file has."""
    if not config["environment"]:
        return []
    running = dict(entry.partition("=")[::2] for entry in read_etcd_environment())
    if "ETCD_NAME" not in running:
        return []
    wanted = dict(entry.partition("=")[::2] for entry in config["environment"])
    return [name for name, value in wanted.items() if running.get(name, "") != value]


def read_variables(path: Path) -> set[str]:
    """Return the variables in a file as they appear in the environment of a process."""
    variables = VARIABLE.findall(path.read_text())
    return {f"{name}={QUOTES.sub('', value)}" for name, value in variables}


def report_unknown_settings(config: ApplyConfig) -> None:
    """Warn about variables that the member has and the spec does not."""
    path, known = config["settings"], config["known_settings"]
    for name, _ in VARIABLE.findall(Path(path).read_text()) if known else ():
        if name in known:
            continue
        if name.endswith("_CRL_FILE"):
            advice = (
                "but the store lacks this CRL. Keep the setting, or etcd will accept revoked"
                " certificates. Revoke them in the store too: imagegen certs revoke SPEC --serial"
                " SERIAL"
            )
        else:
            advice = (
                "which is not in the spec. To unset it, delete that line and run: "
                "sh apply.sh restart"
            )
        announce(config, f"warning: {path} also sets {name}, {advice}", kind="unmanaged-setting")
