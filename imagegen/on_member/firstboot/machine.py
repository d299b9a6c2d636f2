"""Check the machine before first boot changes it: its addresses and its clock."""

from __future__ import annotations

import time

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.system import parse_time
from imagegen.on_member.firstboot.addresses import (
    describe_missing_addresses,
    suggest_address_repair,
)


def wait_for_addresses(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until an interface has each advertised address, because etcd binds to them."""
    while reason := describe_missing_addresses(config):
        progress.report("waiting", reason, suggest_address_repair())
        time.sleep(ASK_EVERY)


def wait_for_clock(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until the certificates are valid; they are backdated, so this is rarely necessary."""
    not_before = parse_time(config["not_before"])
    while time.time() < not_before:
        now = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
        reason = f"certificates are not valid before {config['not_before']}; the clock shows {now}"
        progress.report("waiting", reason, "set the clock of this machine or its host")
        time.sleep(ASK_EVERY)
