"""Decide whether install.sh may make a member of this machine. This program only reads."""

from __future__ import annotations

import errno
import json
import os
import shutil
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import FirstBootConfig, SuitabilityConfig
from imagegen.on_member.common.data import has_data
from imagegen.on_member.common.environment import parse_environment
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import CONFIG, EXISTING, exists, list_matching, locate
from imagegen.on_member.common.release import find_pinned_file
from imagegen.on_member.common.system import show_unit
from imagegen.on_member.firstboot.machine import describe_missing_addresses

ADOPT_HINT = (
    "to move that cluster to other machines, see `imagegen docs adopt`. If you no longer need it,"
    " remove it yourself, and run this again"
)
#: Where other installations keep their data: the packages, kubeadm and kubespray, k3s and RKE2.
USUAL_DATA = (
    "var/lib/etcd/member",
    "var/lib/etcd/*/member",
    "var/lib/rancher/*/server/db/etcd/member",
)


def judge_machine(config: SuitabilityConfig) -> str:
    """Return the state of a machine that is fit, or raise FailedError."""
    member, present = config["member"], read_json(Path(CONFIG))
    if reason := describe_missing_addresses(member):
        raise FailedError(reason, "correct the member's address in the spec, or use its machine")
    if is_installed(member, present):
        return config["installed"]
    check_no_data(member, present)
    check_system(config)
    if is_running("etcd"):
        raise FailedError("another etcd is running on this machine", ADOPT_HINT)
    if exists(locate(member, EXISTING)):
        check_earlier_attempt(config, present)
    else:
        check_untouched(config)
    # The first boot of an earlier attempt answers on its peer port.
    for host, port in config["listeners"]:
        if port not in present.get("peer_listen", ()) and is_in_use(host, port):
            hint = "stop the program that `ss -ltnp` shows, or choose other ports under `etcd`"
            raise FailedError(f"port {port} of {host} is in use", hint)
    return "ready for the installation"


def read_json(path: Path) -> dict[str, Any]:
    """Return the object in a file, or an empty one."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        return dict(json.loads(path.read_text()))
    return {}


def is_installed(member: FirstBootConfig, present: dict[str, Any]) -> bool:
    """Tell whether this member has started here. Refuse if it has lost its data since then."""
    is_same_seed = present.get("instance_id") == member["instance_id"]
    if not is_same_seed and present.get("member_id") != member["member_id"]:
        return False
    if has_data({"data_dir": present["data_dir"], "wal_dir": present["wal_dir"]}):
        return True
    result = read_json(Path(member["state_dir"], "result.json"))
    is_own_result = result.get("instance_id") == present["instance_id"]
    if exists(Path(present["finished"])) or (is_own_result and result["state"] == "refused"):
        raise FailedError(
            f"this member has run before, but {present['data_dir']} does not have its data",
            "check its disk, and run `imagegen status SPEC`",
        )
    # A machine that has booted from this member's seed is still in its first boot.
    return not exists(locate(member, EXISTING))


def check_no_data(member: FirstBootConfig, present: dict[str, Any]) -> None:
    """Refuse etcd data, wherever this member or an earlier one on this machine would keep it."""
    found = [path for pattern in USUAL_DATA for path in locate(member, "").glob(pattern)]
    for settings in filter(None, (dict(member), present)):
        found += list_matching(Path(str(settings["data_dir"])), "member")
        if settings["wal_dir"]:
            found += list_matching(Path(str(settings["wal_dir"])), "*.wal")
    if found and present:
        raise FailedError(
            f"{found[0]} has the data of member {present['member_id']} of {present['cluster']}",
            "if you no longer need that member, stop its etcd, and move this data away",
        )
    if found:
        raise FailedError(f"{found[0]} has the data of another etcd", ADOPT_HINT)


def check_system(config: SuitabilityConfig) -> None:
    """Check the distribution, and that the spec's etcd is available for this machine."""
    member = config["member"]
    release = parse_environment(locate(member, "etc/os-release").read_text())
    name = release.get("VERSION_CODENAME", "an unknown system")  # Debian testing has no number
    if "VERSION_ID" in release:
        name = f"{release.get('ID')}-{release['VERSION_ID']}"
    if not {name, name.partition(".")[0]} & set(config["systems"]):
        expected = " or ".join(system for system in config["systems"] if "-" in system)
        hint = "set `distribution` in the spec, and build again"
        raise FailedError(f"this machine runs {name}, but the spec is for {expected}", hint)
    if member["install"].get("files"):
        find_pinned_file(member)
    if member["install"]["mode"] == "preinstalled" and not shutil.which("etcd"):
        raise FailedError("etcd is not installed", "change install.mode in the spec")


def is_running(name: str) -> bool:
    """Tell whether a program is running, also in a container."""
    for path in Path("/proc").glob("[0-9]*/comm"):
        with suppress(OSError):  # it has just ended
            if path.read_bytes().strip() == name.encode():
                return True
    return False


def check_earlier_attempt(config: SuitabilityConfig, present: dict[str, Any]) -> None:
    """Refuse to replace the files of an earlier installation with older ones."""
    member, stamp = config["member"], Path(config["stamp_path"])
    if not present:
        return
    last_change = stamp.read_text().partition("\n")[0] if exists(stamp) else ""
    is_same_cluster = present["cluster_id"] == member["cluster_id"]
    has_newer_change = is_same_cluster and last_change not in ("", *config["known_stamps"])
    is_replaced = member["member_id"] in present.get("earlier_ids", ())
    is_same_member = present["member"] == member["member"]
    if (has_newer_change and is_same_member) or is_replaced or exists(Path(member["finished"])):
        hint = "build again with the newest copy of the store, and use the new script"
        raise FailedError("this machine has newer files than this script", hint)


def check_untouched(config: SuitabilityConfig) -> None:
    """Refuse another installation of etcd, and directories whose content etcd would take over."""
    if trace := next(list_etcd_traces(config), None):
        raise FailedError(f"this machine already has {trace}", ADOPT_HINT)
    member = config["member"]
    mount_point = (member["data_disk"] or {}).get("mount_point")
    for directory in filter(None, (member["data_dir"], member["wal_dir"], mount_point)):
        if any(path.name != "lost+found" for path in list_matching(Path(directory), "*")):
            raise FailedError(f"{directory} is not empty", "choose another directory in the spec")


def list_etcd_traces(config: SuitabilityConfig) -> Iterator[str]:
    """Yield the programs and files of an etcd that this script has not installed."""
    member = config["member"]
    paths = [*config["paths"], str(locate(member, "etc/kubernetes/manifests/etcd.yaml"))]
    if member["install"]["mode"] == "preinstalled":  # it comes with its unit and its defaults
        paths = [path for path in paths if "/systemd/" not in path and "/default/" not in path]
    elif show_unit(member["service"], "LoadState")["LoadState"] != "not-found":
        yield f"a unit {member['service']}"
    elif program := shutil.which("etcd"):
        yield program
    yield from filter(os.path.lexists, paths)


def is_in_use(host: str, port: int) -> bool:
    """Tell whether another program listens where etcd has to."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


if __name__ == "__main__":
    with os.fdopen(3, "rb") as given:  # install.sh.j2 passes it there
        check = json.load(given)
    try:
        print(judge_machine(check))
    except (FailedError, OSError) as failure:
        remedy = getattr(failure, "hint", "") or "fix this, and run the script again"
        sys.exit(f"imagegen: {check['member']['member']}: {failure}\nhint: {remedy}")
