"""Create the missing members of a cluster on Proxmox VE 8 or newer, with only an API token.

Needs `pip install proxmoxer requests`, and PROXMOX_TOKEN='USER@REALM!NAME=SECRET'.
Uploading the image as a volume of type import needs Proxmox VE 8.4.
"""

import argparse
import io
import os
import re
import ssl
import sys
from datetime import UTC, datetime
from typing import Any

from proxmoxer import ProxmoxAPI, ResourceException
from proxmoxer.tools import Tasks
from requests.adapters import HTTPAdapter

from imagegen import ImagegenError, MemberSeed, Options, build_seeds

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("spec")
parser.add_argument("--host", required=True, help="HOST or HOST:PORT of the API")
parser.add_argument("--ca-file", help="the API's CA, such as a copy of pve-root-ca.pem")
parser.add_argument("--nodes", required=True, nargs="+", help="one for each member")
parser.add_argument("--image", required=True, help="a volume, such as local:import/debian.qcow2")
parser.add_argument("--storage", default="local-lvm", help="for disks")
parser.add_argument("--iso-storage", default="local")
parser.add_argument(
    "--bridges",
    nargs="+",
    default=["vmbr0"],
    help="one for each NIC, such as vmbr0,tag=20 for a VLAN",
)
site = parser.parse_args()
#: The commands that delete this run's uploads. They are printed after an error.
removals: list[str] = []


class ProxmoxTls(HTTPAdapter):
    """Check the chain and the name, but accept a CA without the extension for key usage.

    Proxmox VE created such CAs until April 2026. Python 3.13 and newer reject them by default.
    """

    def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
        """Use this check for all connections."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # requests adds the CAs
        context.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN  # without VERIFY_X509_STRICT
        super().init_poolmanager(*arguments, **options, ssl_context=context)


def connect() -> ProxmoxAPI:
    """Return the API, whose certificate is checked."""
    token = re.fullmatch(r"(.+)!(.+)=(.+)", os.environ.get("PROXMOX_TOKEN", ""))
    if not token:
        sys.exit("error: set PROXMOX_TOKEN to USER@REALM!NAME=SECRET")
    login = {"user": token[1], "token_name": token[2], "token_value": token[3]}
    api = ProxmoxAPI(site.host, **login, verify_ssl=site.ca_file or True, timeout=120)
    api._store["session"].mount("https://", ProxmoxTls())
    return api


def wait(api: ProxmoxAPI, task: str) -> None:
    """Wait until a task has succeeded."""
    status = Tasks.blocking_status(api, task, timeout=3600) or {"exitstatus": "still running"}
    if not status["exitstatus"].startswith(("OK", "WARNINGS")):
        sys.exit(f"error: {task}: {status['exitstatus']}")


def list_vms(api: ProxmoxAPI) -> dict[str, tuple[str, int]]:
    """Return the node and the ID of each VM by its name."""
    if "VM.Audit" not in api.access.permissions.get(path="/vms").get("/vms", {}):
        sys.exit("error: the token and its user need VM.Audit on /vms, to see which VMs exist")
    states = {node["node"]: node["status"] for node in api.nodes.get()}
    online = {node for node, state in states.items() if state == "online"}
    for node in states.keys() - online:
        print(f"warning: {node} is offline; a member there counts as missing", file=sys.stderr)
    vms = [(node, vm) for node in {*online, *site.nodes} for vm in api.nodes(node).qemu.get()]
    if any(vm.get("lock") == "create" for _, vm in vms):
        sys.exit(
            "error: a VM is still being created, and does not have a name yet; try again later"
        )
    return {vm.get("name"): (node, vm["vmid"]) for node, vm in vms}


def check_image(api: ProxmoxAPI, node: str) -> None:
    """Stop if the image is the disk of a template on another node, which cannot be imported."""
    owner = re.search(r"[:/](?:base|vm)-(\d+)-disk-[^/]*$", site.image)
    if owner and all(str(vm["vmid"]) != owner[1] for vm in api.nodes(node).qemu.get()):
        sys.exit(
            f"error: {site.image} belongs to VM {owner[1]}, which is not on {node}. Migrate that"
            f" template to {node} and run this program again, or use a volume of type import"
        )


def prepare_settings(api: ProxmoxAPI, node: str, member: MemberSeed) -> dict[str, Any]:
    """Upload a member's ISOs, and return the VM's settings that follow from the spec."""
    settings: dict[str, Any] = {"cores": member.cores, "memory": member.memory_mib}
    if member.has_data_disk:
        serial = member.data_disk_serial or "data"
        settings["virtio1"] = f"{site.storage}:{member.disk_gib},serial={serial}"
    for index, mac in enumerate(member.macs):
        settings[f"net{index}"] = f"virtio={mac},bridge={site.bridges[index]}"
    for index, (file_name, content) in enumerate(member.isos.items(), start=1):
        file, volume = io.BytesIO(content), f"{site.iso_storage}:iso/{file_name}"
        file.name = file_name
        task = api.nodes(node).storage(site.iso_storage).upload.post(content="iso", filename=file)
        removals.append(f"pvesm free {volume}  # on {node}")
        wait(api, task)
        settings[f"scsi{index}"] = f"{volume},media=cdrom"
    return settings


def create_vm(api: ProxmoxAPI, node: str, member: MemberSeed, name: str) -> int:
    """Create a member's VM, and return its ID."""
    check_image(api, node)
    settings = prepare_settings(api, node, member)
    root = {"virtio0": f"{site.storage}:0,import-from={site.image}", "boot": "order=virtio0"}
    system = {"cpu": "host", "ostype": "l26", "scsihw": "virtio-scsi-pci", "serial0": "socket"}
    labels = {"name": name, "description": f"instance-id: {member.instance_id}"}
    vmid = int(api.cluster.nextid.get())
    wait(api, api.nodes(node).qemu.post(vmid=vmid, **labels, **system, **root, **settings))
    return vmid


def update_vm(api: ProxmoxAPI, node: str, vmid: int, member: MemberSeed) -> None:
    """Give an unfinished VM this build's ISOs and settings. Its disks may have data, and stay."""
    vm = api.nodes(node).qemu(vmid)
    if vm.status.current.get()["status"] == "running":
        print(f"warning: VM {vmid} has already started, and keeps its seed", file=sys.stderr)
        return
    print(f"warning: using VM {vmid} of an earlier run, with its disks", file=sys.stderr)
    old, settings = vm.config.get(), prepare_settings(api, node, member)
    if "virtio1" in old and "virtio1" in settings:
        disk = re.sub(r",serial=[^,]*", "", old["virtio1"])
        settings["virtio1"] = f"{disk},serial={member.data_disk_serial or 'data'}"
    isos = [key for key, value in old.items() if f":iso/{member.upload_name('')}" in str(value)]
    if unused := [key for key in isos if key not in settings]:
        settings["delete"] = ",".join(unused)
    vm.config.put(**settings)
    # That request adds the CDs to the boot order, and a running VM cannot release a boot disk.
    if order := re.search("order=([^,]+)", old.get("boot", "")):
        devices = [name for name in order[1].split(";") if name not in isos]
        vm.config.put(boot=f"order={';'.join(devices)}")


def check_vms(api: ProxmoxAPI, vms: dict[str, tuple[str, int]], member: MemberSeed) -> None:
    """Warn of VMs for an earlier member with this name. They stay, because they may have data."""
    pattern = rf"{re.escape(member.name)}-[0-9a-f]{{16}}-g\w+"
    for name, (node, vmid) in vms.items():
        if name == member.name:
            description = api.nodes(node).qemu(vmid).config.get().get("description", "")
            earlier = re.search(f"instance-id: ({pattern})", description)
            advice = "For a new VM, shut this one down, disable its autostart, rename it,"
            advice += " and run this program again"
        else:
            earlier = re.fullmatch(rf"({pattern})\.unfinished", name or "")
            advice = "Keep it stopped, because it has the same ISOs as the member's new VM"
        if earlier and earlier[1] != member.instance_id:
            problem = f"was not created for the instance-id {member.instance_id}"
            print(f"warning: {name} (VM {vmid}) {problem}. {advice}", file=sys.stderr)


def finish_vm(api: ProxmoxAPI, node: str, vmid: int, member: MemberSeed) -> None:
    """Enlarge the disk, start the VM, and give it the member's name."""
    vm = api.nodes(node).qemu(vmid)
    state = vm.status.current.get()
    if state["maxdisk"] < member.disk_gib << 30:
        wait(api, vm.resize.put(disk="virtio0", size=f"{member.disk_gib}G"))
    if state["status"] != "running":
        wait(api, vm.status.start.post())
    vm.config.put(name=member.name, onboot=1)


def main() -> None:
    """Build the seeds, and create a VM for each member that lacks one."""
    api = connect()
    vms = list_vms(api)
    options = Options(now=datetime.now(UTC), passphrase=os.environb.get(b"IMAGEGEN_CA_PASSPHRASE"))
    seeds = build_seeds(site.spec, options, target="nocloud-iso", existing_vms=vms)
    for warning in seeds.warnings:
        print(warning, file=sys.stderr)
    for number, member in enumerate(seeds.members):
        check_vms(api, vms, member)
        if member.name in vms:
            print(f"{member.name}: exists")
            continue
        if len(site.bridges) < len(member.macs):
            sys.exit(f"error: {member.name} has {len(member.macs)} NICs; pass as many --bridges")
        # By this name, the next run finds a VM whose creation was interrupted.
        draft, node = f"{member.instance_id}.unfinished", site.nodes[number % len(site.nodes)]
        if draft in vms:
            node, vmid = vms[draft]
            update_vm(api, node, vmid, member)
        else:
            vmid = create_vm(api, node, member, draft)
        finish_vm(api, node, vmid, member)
        print(f"{member.name}: started as VM {vmid} on {node}", flush=True)
        for step in member.waits_for:
            print(f"{member.name}: waits for {step}")


try:
    main()
    removals.clear()
except (ImagegenError, ResourceException, OSError) as error:
    sys.exit(str(error))
finally:
    if removals:
        advice = "These uploads may contain private keys. Unless a VM uses them, delete them:"
        print(advice, *removals, sep="\n", file=sys.stderr)
