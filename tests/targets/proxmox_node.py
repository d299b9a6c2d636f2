"""A substitute for qm on one node of a Proxmox VE cluster. It imports nothing of the tests.

As in /etc/pve, each machine is a file in $WORK/pve/nodes/NODE/qemu-server, and qm sees only those
of its own $NODE. $WORK/told records each command that changes something. The command in $FAILING
fails. The rules and the errors are those of qemu-server 9.2.
"""

import json
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path


class BootDiskError(Exception):
    """A running machine was asked to release a drive of its boot order."""


def locate(work: Path, vmid: str, node: str = "pve1") -> Path:
    return work / f"pve/nodes/{node}/qemu-server/{vmid}.conf"


def load(file: Path) -> dict[str, str]:
    return dict(line.split(": ", 1) for line in file.read_text().splitlines())


def save(file: Path, settings: Mapping[str, object]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(f"{key}: {value}\n" for key, value in sorted(settings.items())))


def change_settings(machine: dict, changes: Mapping[str, str], *, is_running: bool) -> None:
    """Apply the changes. Each CD that is set joins the boot order, if the machine has one."""
    boot = changes.get("boot", machine.get("boot", ""))
    order = boot.removeprefix("order=").split(";") if boot.startswith("order=") else []
    for key, value in changes.items():
        if key == "delete":
            for name in value.split(","):
                if is_running and name in order:
                    raise BootDiskError(f"{name}: hotplug problem - can't unplug bootdisk '{name}'")
                del machine[name]
                order = [device for device in order if device != name]
        else:
            machine[key] = value
            if order and key not in order and "media=cdrom" in value and "cloudinit" not in value:
                order.append(key)
    if order:
        machine["boot"] = f"order={';'.join(order)}"


def parse_options(arguments: list[str]) -> dict[str, str]:
    options: dict[str, str] = {}
    for option, value in zip(arguments[::2], arguments[1::2], strict=True):
        key = option.removeprefix("--")
        options[key] = f"{options[key]},{value}" if key in options else value
    if re.match(r"[\w-]+:\d+[A-Z]", disk := options.get("virtio1", "")):
        sys.exit(f"unable to parse volume name '{disk}'")
    efi_disk = options.get("efidisk0", "")
    for option in ("efitype", "pre-enrolled-keys"):
        if "import-from=" in efi_disk and f",{option}=" not in efi_disk:
            sys.exit(f"400 efidisk0: an imported disk needs {option}")
    return options


def print_list(folder: Path) -> None:
    print("      VMID NAME                 STATUS     MEM(MB)    BOOTDISK(GB) PID")
    for file in sorted(folder.glob("*.conf")):
        print(f"{file.stem:>10} {load(file)['name']:<20} stopped    1024               8.00 0")


def create(work: Path, file: Path, options: dict[str, str]) -> None:
    for other in work.glob(f"pve/nodes/*/*/{file.name}"):
        sys.exit(f"VM {file.stem} already exists on node '{other.parts[-3]}'")
    disk = f"local-lvm:vm-{file.stem}-disk-0,size={os.environ.get('IMAGE_SIZE', '3G')}"
    save(file, options | {"virtio0": disk})


def change(file: Path, command: str, arguments: list[str]) -> None:
    machine, running = load(file), file.with_suffix(".pid")
    if command == "start":
        running.touch()
    elif command == "resize":
        disk, size = arguments
        machine[disk] = re.sub("size=[^,]*", f"size={size}", machine[disk])
    elif command == "set":
        try:
            change_settings(machine, parse_options(arguments), is_running=running.exists())
        except BootDiskError as error:
            sys.exit(f"400 {error}")
    save(file, machine)


def main(command: str, *arguments: str) -> None:
    work, node = Path(os.environ["WORK"]), os.environ.get("NODE", "pve1")
    if command == os.environ.get("FAILING"):
        sys.exit(f"{command} failed")
    if command == "list":
        print_list(locate(work, "", node).parent)
        return
    vmid, *rest = arguments[1:] if command == "cloudinit" else arguments
    file = locate(work, vmid, node)
    if command != "create" and not file.exists():
        sys.exit(f"Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist")
    if command == "config":
        print(file.read_text(), end="")
    elif command != "status":
        if command == "create":
            create(work, file, parse_options(rest))
        else:
            change(file, command, rest)
        with (work / "told").open("a") as told:
            told.write(json.dumps([command, *arguments]) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
