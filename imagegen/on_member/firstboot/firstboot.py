"""Turn a new machine into a healthy member of its etcd cluster.

    firstboot run           imagegen-firstboot.service: install etcd, give it its keys, start it
    firstboot start-check   ExecCondition of etcd.service: check whether etcd may start
    firstboot fetch SOURCE SHA256 DIRECTORY
                            in install-etcd.sh: wait for a release or a package, and check it
    firstboot keep-state    after each renewal: copy the public files to the data's disk
    firstboot take-crl      ExecStartPost of etcd.service: take a revocation that was missed
    firstboot without NAME  on a waiting member: continue without NAME, which will never start

All commands read /etc/imagegen/member.json and record their progress in
result.json. ``run`` is idempotent: after a reboot it continues where it stopped,
until the member is healthy or refused.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import traceback
from pathlib import Path

from imagegen.on_member.common.console import tell
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.data import has_separate_data
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.kept_state import keep_state
from imagegen.on_member.common.paths import CONFIG
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.common.release import fetch_pinned
from imagegen.on_member.common.start_errors import FAILED, REFUSED, RefusedError, StrangeDataError
from imagegen.on_member.firstboot.consent import skip_member
from imagegen.on_member.firstboot.missed_crl import take_missed_crl
from imagegen.on_member.firstboot.start_check import start_check
from imagegen.on_member.firstboot.steps import run

UNIT = "imagegen-firstboot.service"


def update_public_files(config: FirstBootConfig, *, takes_crl: bool) -> int:
    """Copy the public files to the data's disk. With ``takes_crl``, do that only for a new CRL."""
    if takes_crl:
        if not (os.environ.get("ETCD_CLIENT_CRL_FILE") and take_missed_crl(config)):
            return 0
        tell("took the CRL of a revocation that this member had missed")
    if has_separate_data(config):
        keep_state(config)
    return 0


def main() -> int:
    """Run one command, and record the error that ends it."""
    parser = argparse.ArgumentParser()
    commands = ("run", "start-check", "fetch", "keep-state", "take-crl", "without")
    parser.add_argument("command", choices=commands)
    parser.add_argument("words", nargs="*")
    parser.add_argument("--config", type=Path, default=CONFIG)
    arguments = parser.parse_intermixed_args()
    try:
        config = json.loads(arguments.config.read_text())
    except (OSError, ValueError) as problem:
        # A power cut can damage this file.
        hint = "reboot with the seed attached so cloud-init can rewrite it"
        tell(f"cannot read {arguments.config}: {problem} ({hint})")
        return FAILED
    # etcd's user has to read the installed files, but a caller may have set umask 077.
    os.umask(0o022)
    if arguments.command == "without":
        if len(arguments.words) != 1:
            parser.error("without needs a member's name")
        return skip_member(config, arguments.words[0])
    if arguments.command in ("keep-state", "take-crl"):
        return update_public_files(config, takes_crl=arguments.command == "take-crl")
    try:
        if arguments.command == "run":
            progress = Progress(config, "address")
            run(config, progress)
        elif arguments.command == "fetch":
            progress = Progress(config, "install")
            fetch_pinned(config, progress, *arguments.words)
        else:
            progress = Progress(config, "start-check")
            start_check(config, progress)
    except RefusedError as refusal:
        # This file allows etcd to start. Without it, systemd also skips etcd at later boots.
        Path(config["gate"]).unlink(missing_ok=True)
        progress.report("refused", str(refusal), refusal.hint, final=True)
        # First boot, which ends when the member is healthy, has to answer the other members.
        run_program("systemctl", "start", "--no-block", UNIT)
        return REFUSED
    except StrangeDataError as refusal:
        # Keep the file that allows etcd to start: the right disk may be attached next time.
        progress.report("refused", str(refusal), refusal.hint)
        return REFUSED
    except FailedError as failure:
        progress.report("failed", str(failure), failure.hint)
        return FAILED
    except Exception as bug:
        traceback.print_exc()
        progress.report("failed", f"unexpected error: {bug!r}")
        return FAILED
    return 0


if __name__ == "__main__":
    status = main()
    sys.stdout.flush()
    # sys.exit would release OpenSSL while a thread may still answer a caller.
    os._exit(status)
