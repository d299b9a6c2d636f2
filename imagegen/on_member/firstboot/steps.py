"""Take the steps of first boot, from a new machine to a healthy member."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.data import hand_over, has_data, has_separate_data
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.health import probe
from imagegen.on_member.common.kept_state import keep_state
from imagegen.on_member.common.own_keys import add_seed_keys
from imagegen.on_member.common.paths import CLOSED, exists, locate
from imagegen.on_member.common.processes import get_last_line
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.snapshot import take_snapshot
from imagegen.on_member.common.system import backoff, restart_program, run_systemctl, show_unit
from imagegen.on_member.firstboot.data_disk import prepare_data_disk
from imagegen.on_member.firstboot.datasource import ignore_missing_seed, is_seed_detachable
from imagegen.on_member.firstboot.disk_space import describe_small_disk
from imagegen.on_member.firstboot.first_users import is_closed, open_client_port
from imagegen.on_member.firstboot.install import install, run_seed_script
from imagegen.on_member.firstboot.keys import take_keys
from imagegen.on_member.firstboot.machine import (
    wait_for_addresses,
    wait_for_clock,
)
from imagegen.on_member.firstboot.peer_port import PeerPort
from imagegen.on_member.firstboot.scrub import scrub
from imagegen.on_member.firstboot.site_mounts import wait_for_mounts
from imagegen.on_member.firstboot.site_steps import wait_for_site
from imagegen.on_member.firstboot.start_check import is_refused


def run(config: FirstBootConfig, progress: Progress) -> None:
    """Continue first boot where it stopped, until this member is healthy or refused."""
    if exists(progress.finished):
        return
    if is_refused(config, progress):
        answer_until_data_returns(config, progress)
    progress.report("waiting", "first boot has started")
    ignore_missing_seed(config)
    steps = {
        # A member's program lacks the modules of steps that it does not need.
        "site": wait_for_site if "site_seconds" in config else None,
        "logins": check_ssh_keys if "adds_ssh_keys" in config else None,
        "address": wait_for_addresses,
        "clock": wait_for_clock,
        "mounts": wait_for_mounts if "mounts" in config else None,
        "install": install,
        # The disk is mounted before anything is created in the data directory, because the
        # directory would otherwise be on the root disk.
        "data_disk": prepare_data_disk if config["data_disk"] else None,
        "keys": take_keys if config["keys"]["secrets"] != "embed" else None,
        "snapshot": take_snapshot if config["snapshot"] else None,
        "hand_over": hand_over,
        "start": start,
        "follow": follow,
    }
    for name, step in steps.items():
        progress.enter(name)
        if step:
            step(config, progress)


def check_ssh_keys(config: FirstBootConfig, progress: Progress) -> None:
    """Add the spec's SSH keys that are missing. A failure does not stop first boot."""
    for failure in add_seed_keys(config):
        progress.say("waiting", f"cannot add the spec's SSH keys: {failure}; continuing")


def answer_until_data_returns(config: FirstBootConfig, progress: Progress) -> None:
    """Keep answering "no data" after a refusal, because other members may need it to start."""
    port = PeerPort(config, refused=progress.read()["reason"])
    while not has_data(config):
        port.open()
        time.sleep(ASK_EVERY)
    progress.report("waiting", f"{config['data_dir']} contains data again", final=True)
    restart_program()


def start(config: FirstBootConfig, progress: Progress) -> None:
    """Allow etcd to start, and start it without waiting, because it is ready only with a quorum."""
    service, gate = config["service"], Path(config["gate"])
    unit = show_unit(service, "LoadState", "ActiveState")
    if unit["LoadState"] != "loaded":
        raise FailedError(f"{service} is {unit['LoadState']}", f"run: systemctl status {service}")
    if unit["ActiveState"] in ("active", "activating"):
        if exists(gate):
            return
        run_systemctl("stop", service)  # etcd was started without imagegen's settings
    if "first_users" not in config:  # an earlier seed may have had `authentication`
        locate(config, CLOSED).unlink(missing_ok=True)
    # The file that allows etcd to start (the gate) is written last, in case of a power cut.
    os.sync()
    # Report this before etcd starts, because the start check then writes its own reports.
    progress.report("starting", f"{service} is starting")
    write_file(gate, "imagegen: etcd may start\n")
    script = locate(config, "usr/local/lib/imagegen/start-etcd.sh")
    status, output = run_seed_script(script)
    if status:
        raise FailedError(f"{script}: {get_last_line(output)}")
    os.sync()  # etcd must still be enabled after a power cut


def follow(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until this member is healthy in its cluster, or refused by the start check."""
    service = config["service"]
    for pause in backoff(1, 2 if "first_users" in config else 5):
        if exists(progress.finished):
            return
        if is_refused(config, progress):
            answer_until_data_returns(config, progress)
        if "first_users" in config and is_closed(config):
            try_opening(config, progress)
            time.sleep(1)
            continue
        try:
            reason, alarm = probe(config)
        except NotYetError as problem:
            # Do not replace the reports of the start check, which are more exact.
            if progress.read().get("step") != "start-check":
                unit = show_unit(service, "ActiveState", "Result", "ExecMainStatus")
                state = f"{service} is {unit['ActiveState']}"
                if unit["Result"] != "success":
                    state += f" ({unit['Result']}, exit status {unit['ExecMainStatus']})"
                hint = f"run: journalctl --unit={service}"
                progress.report("starting", f"{state}; {problem}", hint)
            time.sleep(pause)
        else:
            finish(config, progress, reason, alarm)
            return


def try_opening(config: FirstBootConfig, progress: Progress) -> None:
    """Take a closed etcd's next step, or report what it is waiting for."""
    progress.enter("authentication")
    reason, hint = "etcd has not had a quorum yet", ""
    try:
        is_ready = show_unit(config["service"], "ActiveState")["ActiveState"] == "active"
        if is_ready or not exists(locate(config, CLOSED)):
            open_client_port(config)
            progress.enter("follow")
            return
    except NotYetError as problem:
        reason = str(problem)
        hint = (
            f"fix that, or admit clients without authentication: run `rm /{CLOSED}` on each member,"
            " and then: imagegen auth apply SPEC"
        )
    progress.report("starting", f"etcd admits no client until authentication is on: {reason}", hint)


def finish(config: FirstBootConfig, progress: Progress, reason: str, alarm: str) -> None:
    """Take the last steps of a healthy member, and report it."""
    uptime = float(Path("/proc/uptime").read_text().split()[0])
    details: dict[str, Any] = {"uptime_seconds": uptime}
    hint = ""
    if has_separate_data(config):
        keep_state(config)
    if config["after_boot"] == "scrub":
        progress.enter("scrub")
        if scrub(config, progress) or is_seed_detachable(config):
            hint = "detach the seed: it contains private keys"
    if warning := describe_small_disk(config):
        reason += f"; {warning}"
    if alarm:
        details["alarm"] = alarm
        reason += f"; etcd has raised an alarm: {alarm}"
    progress.report("healthy", reason, hint, final=True, **details)
