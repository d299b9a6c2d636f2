"""The `runcmd` of imagegen 0.6.0 and 0.7.0.

Their stores have one digest for imagegen's commands and the site's. So only these versions' own
commands can show that the site's have not changed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

_UNIT = "imagegen-firstboot.service"
_START_TIMERS = "systemctl enable --now --no-reload "
_MARK_SYNCED = "sync; touch /var/lib/cloud/instance/synced"
_HOLD = re.compile(r"# An update of an idle package.*\n.*\n")


def list_older_forms(runcmd: Sequence[Any], site_count: int) -> Iterator[list[Any]]:
    """Yield what those versions may have written. The last ``site_count`` commands are a site's."""
    end = len(runcmd) - site_count
    own, site = list(map(str, runcmd[:end])), runcmd[end:]
    is_guarded = f"systemctl enable {_UNIT}" in own
    for form in _list_guarded_forms(own) if is_guarded else _list_plain_forms(own):
        yield [*form, *site]


def _list_guarded_forms(own: Sequence[str]) -> Iterator[list[str]]:
    start_timers = [command for command in own if command.startswith(_START_TIMERS)]
    timers = "".join(start_timers).removeprefix(_START_TIMERS).split()
    jobs = [timer.replace(".timer", ".service") for timer in timers]
    units = " ".join((_UNIT, "etcd.service", *timers, *jobs))
    commands = [
        f"if systemctl show -p NeedDaemonReload {units} | grep -q yes; then\n"
        "  systemctl daemon-reload\nfi\n",
        f"systemctl enable --no-reload {_UNIT}",
        f"systemctl restart --no-block {_UNIT}",
        *start_timers,
    ]
    yield commands
    yield [*commands, _MARK_SYNCED]


def _list_plain_forms(own: Sequence[str]) -> Iterator[list[str]]:
    if "fi" in own:  # the commands that make all others run only once
        own = [command for command in own[2:] if command != "fi"]
    own = [_HOLD.sub("", command) for command in own]
    mark = "command -v etcd &&"
    yield [command for command in own if not command.startswith(mark)]
    yield [re.sub(f"^{mark} (.*)", rf"{mark}\n  \1\n", command) for command in own]
