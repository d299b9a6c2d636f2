"""Give a member what the seed of an earlier version lacked, without a restart of etcd.

Only the command `apply` replaces the first-boot program, and it calls `migrate` before that. So
the other programs can expect the files of a new machine. Seeds have gained these parts:

0.2.0   `http_url` in member.json
0.5.0   install-etcd.sh and start-etcd.sh
0.8.0   seed.sh and its notes. Until then, a seed could leave directories as cloud-init's marks
0.9.0   the repairs of the image in seed.sh
0.12.0  an etcd that does not wait for a time server
0.13.0  proxies' passwords that only root can read

A seed without seed.sh can still be attached, so such a member also gets firstboot/old_seed.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import ApplyConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import CONFIG, exists, list_matching, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.system import run_systemctl
from imagegen.on_member.scripts.script import announce
from imagegen.on_member.scripts.settings import read_variables

#: The functions of seed.sh that repair an image, and what to do if one fails.
RISK_WITHOUT_REPAIR = {
    "hide_seed": "Check that only root can read the seed, which may contain private keys",
    "keep_network": "Keep the seed attached, or the member may lose its address at a reboot",
}
#: The commands that the first-boot program ran itself. It had installed etcd before any script ran.
FIRST_BOOT_SCRIPTS = {
    "install-etcd.sh": "# etcd was installed before this member had a script for that.\n",
    "start-etcd.sh": "systemctl start --no-block etcd.service\n",
}


def migrate(config: ApplyConfig) -> None:
    """Add what the member lacks. A member that lacks nothing does not change."""
    if exists(first_boot := locate(config, CONFIG.lstrip("/"))):
        add_http_url(first_boot)
        for name, text in FIRST_BOOT_SCRIPTS.items():
            if not exists(script := locate(config, f"usr/local/lib/imagegen/{name}")):
                write_file(script, text)
    for path in (first_boot, locate(config, "etc/apt/apt.conf.d/90cloud-init-aptproxy")):
        hide_proxy_password(config, path)
    if not config["waits_for_time_server"]:
        stop_waiting_for_time_server(config)


def add_http_url(path: Path) -> None:
    """Record that the member answers HTTP on its client port, as it did without this setting."""
    with suppress(ValueError, KeyError, TypeError):  # a damaged file must not block a repair
        settings = json.loads(path.read_text())
        if "http_url" not in settings:
            settings["http_url"] = settings["client_url"]
            write_file(path, json.dumps(settings, indent=1) + "\n", path.stat().st_mode & 0o777)


def hide_proxy_password(config: ApplyConfig, path: Path) -> None:
    """Let only root read a file, if it has the URL of a proxy with a password."""
    has_password = re.search(rb'(?i)proxy"?:? "\w+://[^/:@"]*:[^/"]+@', read_file(path))
    if has_password and path.stat().st_mode & 0o077:
        path.chmod(0o600)
        message = f"warning: all users could read a proxy's password in {path} until now"
        announce(config, f"{message}; change that password", kind="proxy-password")


def stop_waiting_for_time_server(config: ApplyConfig) -> None:
    """Let etcd start although systemd-time-wait-sync has no answer from a time server."""
    dropin = locate(config, "etc/systemd/system/etcd.service.d/10-imagegen.conf")
    before = read_file(dropin)
    after = before.replace(
        b"\nAfter=network-online.target time-sync.target\n",
        b"\nAfter=network-online.target time-set.target\n",
    )
    if after != before:
        write_file(dropin, after)
        run_systemctl("daemon-reload")
        announce(config, "etcd no longer waits for a time server when it starts")


def has_script_from_seed(config: ApplyConfig) -> bool:
    """Tell whether the seed has brought seed.sh. If `apply` adds it, old-seed is there before."""
    folder = locate(config, "usr/local/lib/imagegen")
    return exists(folder / "seed.sh") and not exists(folder / "old-seed")


def prepare_seed_script(config: ApplyConfig, script: str) -> None:
    """Write the notes. They must precede the script, which deletes files if it has none."""
    taken = locate(config, "etc/imagegen/seed")
    if not exists(taken):
        write_file(taken, f"{find_seed_id(config)}\n")
    if config["has_release"] and not exists(locate(config, "etc/imagegen-image.json")):
        write_file(locate(config, "etc/imagegen/own-unit"), "")
    settings = read_variables(Path(config["settings"]))
    data = settings.get("ETCD_DATA_DIR")
    if data and exists(Path(data, "member")):
        # Some operators remove the token from the settings once the cluster has formed.
        token = settings.get("ETCD_INITIAL_CLUSTER_TOKEN") or config["cluster_token"]
        identity = (f"ETCD_NAME={config['member']}", f"ETCD_INITIAL_CLUSTER_TOKEN={token}")
        shell = ("env", *identity, f"ETCD_DATA_DIR={data}", "sh", "-c", script, "sh")
        for function in ("note_start", "note_ready"):
            status, output = run_program(*shell, function)
            if status:
                raise FailedError(f"seed.sh {function}: {get_last_line(output)}")
    # Azure's datasource fails on a mark that is a directory.
    for mark in list_matching(locate(config, "var/lib/cloud/instance/sem"), "config_*"):
        if mark.is_dir():
            mark.rmdir()
            mark.touch()


def run_repairs(config: ApplyConfig, script: str) -> None:
    """Make the repairs that the script would otherwise make only at the next start of etcd.

    A failure is only a warning, because etcd's unit ignores it too.
    """
    for function, risk in RISK_WITHOUT_REPAIR.items():
        status, output = run_program("env", "sh", "-c", script, "sh", function)
        result = f"seed.sh {function}: {get_last_line(output)}"
        if status:
            announce(config, f"warning: {result}. {risk}", kind="image-not-repaired")
        elif output:
            announce(config, result)


def find_seed_id(config: ApplyConfig) -> str:
    """Return the instance-id in the member's seed. A platform may have given cloud-init another."""
    for path in (Path(CONFIG), locate(config, "var/lib/cloud/data/instance-id")):
        if match := re.search(rb"[\w.-]+-[0-9a-f]{16}-g[0-9r]+", read_file(path)):
            return match[0].decode()
    finished = list_matching(locate(config, "var/lib/imagegen"), "finished-*")
    finished.sort(key=lambda path: path.stat().st_mtime)
    return finished[-1].name.removeprefix("finished-") if finished else "unknown-g1"
