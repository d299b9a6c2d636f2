"""Code that all scripts share: arguments, the check of the machine, and output."""

from __future__ import annotations

import errno
import json
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import ScriptConfig, ScriptResult
from imagegen.on_member.common.environment import parse_environment
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.paths import EXISTING, exists, locate

#: The file descriptor on which the launcher passes the configuration (launcher.sh.j2).
CONFIG_DESCRIPTOR = 3
STOP_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def run_script(command: Callable[[Any, Path, bool], ScriptResult], option: str = "") -> int:
    """Run a script's command, print the error that ends it, and return the exit status.

    The command gets the configuration, the script's directory, and whether the operator has passed
    the script's only argument, ``option``. Its result is printed only if imagegen asks for it.
    """
    folder, *arguments = sys.argv[1:]
    if arguments not in ([], [option]):
        sys.stderr.write(f"usage: sh apply.sh{f' [{option}]' if option else ''}\n")
        return 2
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    os.umask(0o022)  # etcd's user has to read what the script installs
    # The programs of a release are linked there, and sudo may have left it out of PATH.
    os.environ["PATH"] = f"/usr/local/bin:{os.environ.get('PATH', os.defpath)}"
    with os.fdopen(CONFIG_DESCRIPTOR, "rb") as file:
        config = json.load(file)
    try:
        check_machine(config)
        result = command(config, Path(folder).absolute(), bool(arguments))
    except (FailedError, NotYetError, OSError) as failure:
        hint, kind = getattr(failure, "hint", ""), getattr(failure, "kind", "")
        if getattr(failure, "errno", None) == errno.ENOSPC:
            hint = "free some space on this member: `df -h` shows which disk is full"
        with suppress(OSError):
            sys.stderr.write(f"imagegen: {config['member']}: {failure}{format_kind(kind)}\n")
            sys.stderr.write(f"hint: {hint}\n" if hint else "")
        result = {"state": "failed", "error": str(failure), "hint": hint, "kind": kind}
    if os.environ.get("IMAGEGEN_RESULT"):
        with suppress(OSError):
            print("imagegen-result", json.dumps(result), flush=True)
    return int(result["state"] == "failed")


def check_machine(config: ScriptConfig) -> None:
    """Check that this machine is the member that the script was made for."""
    member, host = config["member"], os.uname().nodename.partition(".")[0]
    if os.geteuid():
        raise FailedError("this script must run as root")
    settings = Path(config["settings"])
    if host != member and not exists(settings):
        raise FailedError(
            f"{member} is not installed on this machine, whose host name is {host}",
            "check the member's address. For a machine that exists, see `imagegen docs existing`",
            kind="wrong-machine",
        )
    if host != member and not exists(locate(config, EXISTING)):
        raise FailedError(
            f"this script is for {member}, but this machine's host name is {host}",
            f"run it on {member}. If this is {member}, rename it: hostnamectl hostname {member}",
            kind="wrong-machine",
        )
    text = settings.read_text(errors="replace")
    if parse_environment(text).get("ETCD_NAME") != member:
        raise FailedError(f"ETCD_NAME in {settings} is not {member}", kind="wrong-machine")
    # In an adopted cluster, the machine of an old member can have the same names.
    if config.get("token", "") not in text:
        raise FailedError(
            f"this is an old member's machine: {settings} has a different cluster token",
            "run this script on the new machine",
            kind="wrong-machine",
        )


def is_plain_member(config: ScriptConfig) -> bool:
    """Tell whether etcd starts without the first-boot program here, whatever the spec says now."""
    program = "usr/local/lib/imagegen/firstboot"
    dropin = locate(config, "etc/systemd/system/etcd.service.d/10-imagegen.conf")
    if exists(dropin):
        return program not in dropin.read_text(errors="replace")
    return not exists(locate(config, program))


def stop(number: int, _: object) -> None:
    """Raise SystemExit after a signal, so that temporary files and settings are removed."""
    for other in STOP_SIGNALS:
        signal.signal(other, signal.SIG_IGN)
    raise SystemExit(f"imagegen: stopped by {signal.Signals(number).name}; run this script again")


def is_forced() -> bool:
    """Tell whether the operator has switched off the checks of the other members."""
    return os.environ.get("IMAGEGEN_FORCE") == "1"


def format_kind(kind: str) -> str:
    """Return the end of a line that names its kind, if a program has asked for kinds."""
    if kind and os.environ.get("IMAGEGEN_KINDS") == "1":
        return f" [{kind}]"
    return ""


def say(text: str, kind: str = "") -> None:
    """Print a line for the operator. Ignore the error if the SSH connection was closed."""
    with suppress(OSError):
        print(f"imagegen: {text}{format_kind(kind)}", flush=True)


def announce(config: ScriptConfig, text: str, kind: str = "") -> None:
    """Print a line with the name of the member."""
    say(f"{config['member']}: {text}", kind)
