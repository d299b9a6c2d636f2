"""Change etcd's variables in /etc/default/etcd, and keep the old ones until etcd is healthy."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import ApplyConfig, SettingsConfig
from imagegen.on_member.common.environment import edit_environment, parse_environment
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.system import show_unit
from imagegen.on_member.scripts.script import announce


def list_changed_settings(config: SettingsConfig) -> dict[str, str]:
    """Return the new line of each variable that has to change. An empty line removes it."""
    return select_changes(read_variables(Path(config["settings"])), config["lines"])


def select_changes(variables: Mapping[str, str], lines: Mapping[str, str]) -> dict[str, str]:
    """Return the lines that give their variable another value. etcd ignores an empty one."""
    return {
        name: line
        for name, line in lines.items()
        if variables.get(name, "") != parse_environment(line).get(name, "")
    }


def compose_settings(path: Path, lines: Mapping[str, str]) -> str:
    """Return the content that a file would have with these lines."""
    text = edit_environment(path.read_text(errors="replace"), lines)
    if select_changes(parse_environment(text), lines):
        raise FailedError(f"{path} has a quote that is not closed", "correct it on the member")
    return text


def drop_settings(config: ApplyConfig, names: Collection[str]) -> ApplyConfig:
    """Return the configuration with which these variables stay as the member has them."""
    return {
        **config,
        "lines": {name: line for name, line in config["lines"].items() if name not in names},
        "environment": [item for item in config["environment"] if item.split("=")[0] not in names],
    }


def check_named_files(config: ApplyConfig) -> None:
    """Check that the files exist that the new settings name."""
    for name, path in config["named_files"].items():
        if not exists(Path(path)):
            raise FailedError(f"cannot set {name}: {path} does not exist, so etcd would not start")


def change_settings(config: SettingsConfig, changes: dict[str, str]) -> None:
    """Set and remove variables with one rename. Save the old settings first."""
    path, saved = Path(config["settings"]), Path(config["saved_settings"])
    old, status = path.read_bytes(), path.stat()
    access = status.st_mode & 0o777, (status.st_uid, status.st_gid)
    if not exists(saved):
        write_file(saved, old, *access)
    write_file(path, compose_settings(path, changes), *access)
    for name, line in changes.items():
        announce(config, f"set {line} in {path}" if line else f"removed {name} from {path}")


def drop_outdated_copy(config: ApplyConfig) -> None:
    """Delete the saved settings of an interrupted run if etcd is already running with newer ones.

    Restoring them could make etcd accept revoked clients again.
    """
    saved = Path(config["saved_settings"])
    if not exists(saved):
        return
    environment = read_etcd_environment().items()
    old, new = read_variables(saved).items(), read_variables(Path(config["settings"])).items()
    if environment and new - old <= environment and not (old - new) & environment:
        saved.unlink()


def read_etcd_environment() -> dict[str, str]:
    """Return the variables of the running etcd; none if it is stopped, or cannot be found."""
    return dict(entry.partition("=")[::2] for entry in read_etcd_process("environ"))


def read_etcd_process(name: str) -> list[str]:
    """Return the entries of a file in /proc for the running etcd, if there is one."""
    with suppress(FailedError, KeyError, OSError):
        unit = show_unit("etcd", "ActiveState", "MainPID")
        if unit["ActiveState"] == "active":
            text = Path("/proc", unit["MainPID"], name).read_text(errors="replace")
            return [entry for entry in text.split("\0") if entry]
    return []


def list_inactive_settings(config: ApplyConfig) -> list[str]:
    """Return the settings that the running etcd has with another value, whatever the file has."""
    if not config["environment"]:
        return []
    running = read_etcd_environment()
    if "ETCD_NAME" not in running:
        return []
    wanted = dict(entry.partition("=")[::2] for entry in config["environment"])
    return [name for name, value in wanted.items() if running.get(name, "") != value]


def read_variables(path: Path) -> dict[str, str]:
    """Return the variables in a file as they appear in the environment of a process."""
    return parse_environment(path.read_text(errors="replace"))


def report_unknown_settings(config: ApplyConfig) -> None:
    """Warn about variables that the member has and the spec does not."""
    path, known = config["settings"], config["known_settings"]
    for name in read_variables(Path(path)) if known else ():
        if name in known or not name.startswith("ETCD_"):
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
