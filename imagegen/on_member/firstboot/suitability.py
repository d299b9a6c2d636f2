"""Decide whether install.sh may make a member of this machine. This program only reads."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import FirstBootConfig, SuitabilityConfig
from imagegen.on_member.common.data import has_data
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import CONFIG, EXISTING, exists, list_matching, locate
from imagegen.on_member.common.system import show_unit
from imagegen.on_member.firstboot.storage_obstacles import (
    KEPT_BY_RESTORE,
    find_closed_directories,
    find_disk_obstacles,
    find_missing_mounts,
    find_used_directories,
)
from imagegen.on_member.firstboot.system_obstacles import (
    find_missing_addresses,
    find_other_commands,
    find_package_obstacles,
    find_used_ports,
    find_wrong_system,
)

ADOPT_HINT = (
    "to move that cluster to other machines, see `imagegen docs adopt`. If you no longer need it,"
    " remove it yourself, and run this again"
)
CHECK_SCRIPT = "check with `imagegen status SPEC` that you use the right script and the right store"
#: Where other installations keep their data: the packages, kubeadm and kubespray, k3s and RKE2.
USUAL_DATA = (
    "var/lib/etcd/member",
    "var/lib/etcd/*/member",
    "var/lib/rancher/*/server/db/etcd/member",
)


def judge_machine(config: SuitabilityConfig) -> tuple[str, list[Exception]]:
    """Return the state of this machine, and all obstacles to the installation."""
    member, present = config["member"], read_json(Path(CONFIG))
    missing: list[Exception] = [*find_missing_addresses(member)]
    if not is_installed(member, present):
        state, obstacles = judge_installation(config, present)
        # A waiting first boot may have started etcd meanwhile. The checks took it for another one.
        if not is_installed(member, present):
            return state, missing + obstacles
    return config["installed"], missing


def judge_installation(
    config: SuitabilityConfig, present: dict[str, Any]
) -> tuple[str, list[Exception]]:
    """Return the state and the obstacles of a machine on which this member has not started."""
    member = config["member"]
    data = list_data(member, present)
    # With the wrong script, the hints of all further checks would damage a member.
    if mistake := find_wrong_script(config, present, data):
        return "", [mistake]
    obstacles: list[Exception] = []
    for check in (
        find_other_etcd(config, present, data),
        find_other_files(config, present),
        find_other_commands(member),
        find_wrong_system(config),
        find_package_obstacles(member, is_repeated=was_member(config), has_etcd_data=bool(data)),
        find_used_ports(config, present),
        find_used_directories(member, present),
        find_missing_mounts(member),
        find_disk_obstacles(member, present),
        find_closed_directories(config),
    ):
        try:
            obstacles.extend(check)
        except (FailedError, OSError) as failure:
            obstacles.append(failure)
    if present and present != member:
        return config["outdated"], obstacles
    return "ready for the installation", obstacles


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


def was_member(config: SuitabilityConfig) -> bool:
    """Tell whether install.sh has run on this machine before."""
    return exists(locate(config["member"], EXISTING)) or exists(Path(config["removed_mark"]))


def list_data(member: FirstBootConfig, present: dict[str, Any]) -> list[Path]:
    """Return etcd's data, wherever this member or an earlier one on this machine would keep it."""
    usual = (path for pattern in USUAL_DATA for path in locate(member, "").glob(pattern))
    data = [path for path in usual if not path.parent.match(KEPT_BY_RESTORE)]
    for settings in filter(None, (dict(member), present)):
        data += list_matching(Path(str(settings["data_dir"])), "member")
        if settings["wal_dir"]:
            data += list_matching(Path(str(settings["wal_dir"])), "*.wal")
    return data


def find_wrong_script(
    config: SuitabilityConfig, present: dict[str, Any], data: list[Path]
) -> FailedError | None:
    """Return the evidence that this script is too old, or is for another cluster or machine."""
    member, running = config["member"], ""
    if present and data and list_etcd_processes(member):
        running = f"{present['member']} of cluster {present['cluster_id']} is running here"
    if present and has_newer_files(config, present):
        message = ", and ".join(
            filter(None, ("this machine has newer files than this script", running))
        )
        return FailedError(
            message, "build again with the newest copy of the store, and use the new script"
        )
    if running:
        return FailedError(
            f"{running}, but this script is for another member, of cluster {member['cluster_id']}",
            f"{CHECK_SCRIPT}. To retire the running member, see `imagegen docs existing uninstall`",
        )
    if exists(Path(member["finished"])):
        hint = "it can return only as a new member: see `imagegen docs existing uninstall`"
        return FailedError("this member has run before, and was uninstalled", hint)
    return None


def has_newer_files(config: SuitabilityConfig, present: dict[str, Any]) -> bool:
    """Tell whether the files of an earlier installation are newer than those of this script."""
    member, stamp = config["member"], Path(config["stamp_path"])
    last_change = stamp.read_text().partition("\n")[0] if exists(stamp) else ""
    is_same_cluster = present["cluster_id"] == member["cluster_id"]
    has_newer_change = is_same_cluster and last_change not in ("", *config["known_stamps"])
    is_replaced = member["member_id"] in present.get("earlier_ids", ())
    is_same_member = present["member"] == member["member"]
    return (has_newer_change and is_same_member) or is_replaced or exists(Path(member["finished"]))


def list_etcd_processes(member: FirstBootConfig) -> list[str]:
    """Return the ID of each etcd in this machine's own network. One in a pod does not conflict."""
    processes, folder = [], locate(member, "proc")
    for process in folder.glob("[0-9]*"):
        with suppress(OSError):  # it has just ended
            is_etcd = (process / "comm").read_bytes().strip() == b"etcd"
            if is_etcd and read_network(process) == read_network(folder / "self"):
                processes.append(process.name)
    return processes


def read_network(process: Path) -> str:
    """Return the name of a process's network namespace."""
    return (process / "ns/net").resolve().name


def find_other_etcd(
    config: SuitabilityConfig, present: dict[str, Any], data: list[Path]
) -> Iterator[FailedError]:
    """Yield the data, processes and installations of an etcd that this script must not replace."""
    member = config["member"]
    unit = show_unit(member["service"], "LoadState", "UnitFileState", "MainPID")
    # The etcd of a failed attempt may start again and again.
    processes = [
        pid for pid in list_etcd_processes(member) if not present or pid != unit["MainPID"]
    ]
    if data and (present or was_member(config)) and not processes:
        hint = f"{CHECK_SCRIPT}. If you no longer need that member, move this data away"
        yield FailedError(f"{data[0]} has the data of an earlier member", hint)
    elif data:
        yield FailedError(f"{data[0]} has the data of another etcd", ADOPT_HINT)
    if processes:
        yield FailedError("another etcd is running on this machine", ADOPT_HINT)
    if exists(manifest := locate(member, "etc/kubernetes/manifests/etcd.yaml")):
        yield FailedError(f"this machine already has {manifest}", ADOPT_HINT)
    if member["install"]["mode"] == "preinstalled" or has_own_etcd(config, present, unit):
        return
    if unit["LoadState"] != "not-found":
        yield FailedError(f"this machine already has a unit {member['service']}", ADOPT_HINT)
    elif program := shutil.which("etcd"):
        yield FailedError(f"this machine already has {program}", ADOPT_HINT)


def has_own_etcd(config: SuitabilityConfig, present: dict[str, Any], unit: dict[str, str]) -> bool:
    """Tell whether an earlier attempt has installed etcd. Its removal leaves a disabled package."""
    if not was_member(config):
        return False
    if present:
        return bool(present["install"]["mode"] != "preinstalled")
    return unit["UnitFileState"] == "disabled" or exists(locate(config["member"], EXISTING))


def find_other_files(config: SuitabilityConfig, present: dict[str, Any]) -> Iterator[FailedError]:
    """Yield the owner's files that the installation would replace."""
    member = config["member"]
    paths = [path for path in map(Path, config["paths"]) if is_occupied(path)]
    if member["install"]["mode"] == "preinstalled":  # the script keeps a copy of its settings
        paths = [path for path in paths if path != locate(member, "etc/default/etcd")]
    if was_member(config):
        paths = [path for path in paths if not is_from_imagegen(member, present, path)]
    if paths:
        yield FailedError(
            f"the installation would replace {', '.join(map(str, paths))}",
            "move these files away. If a cluster uses them, see `imagegen docs adopt`",
        )


def is_occupied(path: Path) -> bool:
    """Tell whether a path exists. A directory counts only if it has a complete file."""
    if path.is_dir():
        return any(entry.suffix != ".imagegen" for entry in path.iterdir())
    return os.path.lexists(path)


def is_from_imagegen(member: FirstBootConfig, present: dict[str, Any], path: Path) -> bool:
    """Tell whether an earlier installation, or a later change of it, has written a path."""
    if "imagegen" in str(path.relative_to(locate(member, ""))):
        return True
    if not present:
        return False
    releases = locate(member, "opt/etcd")
    has_release = present["install"].get("version") or (releases / "previous").is_symlink()
    if has_release and (
        path.resolve().is_relative_to(releases.resolve()) or path.name == "etcd.service"
    ):
        return True
    is_credential = path.parent == Path(present["tls"]["peer_key"]).parent
    return is_credential or str(path).removesuffix(".kept") in present["files"]


def report_judgement(config: SuitabilityConfig) -> None:
    """Print the machine's state, or exit with two lines for each obstacle."""
    try:
        state, obstacles = judge_machine(config)
    except (FailedError, OSError) as failure:
        obstacles = [failure]
    for obstacle in obstacles:
        hint = getattr(obstacle, "hint", "") or "fix this, and run the script again"
        print(f"imagegen: {config['member']['member']}: {obstacle}\nhint: {hint}", file=sys.stderr)
    if obstacles:
        sys.exit(1)
    print(state)


if __name__ == "__main__":
    with os.fdopen(3, "rb") as given:  # install.sh.j2 passes it there
        report_judgement(json.load(given))
