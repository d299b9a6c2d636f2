"""Print on the member's consoles, and above its login prompt."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from imagegen.on_member.common.contract import EtcdConfig
from imagegen.on_member.common.paths import exists, locate


def show_state(
    config: EtcdConfig, state: str, reason: str, hint: str, *, stays: bool = True
) -> None:
    """Print a state with its reason and hint. If it ``stays``, the login prompt repeats it."""
    line = f"{config['member']}: {state}: {reason}"
    if hint:
        line += f" ({hint})"
    tell(line, config["console"])
    with suppress(OSError):
        # agetty reads issue.d only beside /etc/issue. A file in /run ends with this boot.
        if stays and exists(locate(config, "etc/issue")):
            issue = locate(config, "run/imagegen-state")
            issue.parent.mkdir(exist_ok=True)
            issue.write_text(f"imagegen: {line}\n".replace("\\", "\\\\"))  # agetty's escape
            issue.chmod(0o644)
            locate(config, "etc/issue.d").mkdir(exist_ok=True)
            locate(config, "etc/issue.d/imagegen.issue").symlink_to(issue)


def tell(line: str, console: str = "/dev/console") -> None:
    """Print a line in the journal, on the console, and on the screen.

    In cloud images, the console is the serial port, even if the machine does not have one.
    """
    sys.stderr.write(f"imagegen: {line}\n")
    # Do not block: a serial console without a reader must not delay the boot.
    flags = os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_NONBLOCK
    for device in (console, console.replace("console", "tty0")):
        with suppress(OSError), os.fdopen(os.open(device, flags), "wb") as file:
            file.write(f"imagegen: {line}\n".encode())
