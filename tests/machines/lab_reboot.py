"""Reboot the machines of a running lab with `imagegen reboot`, while a client writes."""

import os
import subprocess
import sys
import time
from pathlib import Path

from imagegen.lab.lab import Lab, open_running_lab
from tests.harness.virtual.host import BootError, run
from tests.harness.writer import Writer


def reboot(home: Path) -> None:
    """Reboot all machines of the lab in ``home``. Each must boot again, and no write may fail."""
    lab = open_running_lab(home / "lab")
    addresses = [member["address"] for member in lab.members.values()]
    folder = home / "ssh"
    folder.mkdir(exist_ok=True)
    scan = ("ssh-keyscan", "-T60", "-t", "ed25519", *addresses)
    (folder / "known").write_text(run(*lab.lan.enter_command(*scan), timeout=300))
    (folder / "config").write_text(
        f"IdentityFile {home}/key\nUserKnownHostsFile {folder}/known\nUser debian\n"
    )
    (folder / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {folder}/config "$@"\n')
    (folder / "ssh").chmod(0o755)
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    before = _list_boots(lab, folder, addresses)
    log = folder / f"writes-{time.time():.0f}"
    [client] = (lab.output).glob("*/client")
    urls = [f"https://{address}:2379" for address in addresses]
    writer = subprocess.Popen(
        lab.lan.enter_command(
            *(sys.executable, "-m", "tests.harness.writer", str(client), str(log), *urls)
        )
    )
    try:
        command = lab.build_imagegen_command("reboot", "--ssh", "--yes")
        if subprocess.run(command, env=environment, check=False).returncode:
            raise BootError("the rolling reboot failed")
    finally:
        writer.terminate()
        writer.wait()
    writes = Writer(log).writes()
    print(writes)
    after = _list_boots(lab, folder, addresses)
    if set(before) & set(after):
        raise BootError("a machine has not booted again")
    if writes.failed or not writes.acknowledged:
        raise BootError("the cluster was not available")


def _list_boots(lab: Lab, folder: Path, addresses: list[str]) -> list[str]:
    """Return the boot ID of each machine."""
    command = ("cat", "/proc/sys/kernel/random/boot_id")
    ssh = str(folder / "ssh")
    return [run(*lab.lan.enter_command(ssh, a, *command), timeout=300) for a in addresses]
