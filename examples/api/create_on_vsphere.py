"""Clone the missing members of a cluster from a template with cloud-init and open-vm-tools.

Needs `pip install pyvmomi requests`, and the account in VSPHERE_USER and VSPHERE_PASSWORD.
"""

import argparse
import base64
import os
import shlex
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import requests
from pyVim.connect import SmartConnect
from pyVmomi import vim, vmodl

from imagegen import ImagegenError, MemberSeed, Options, build_seeds

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("spec")
parser.add_argument("--vcenter", required=True)
parser.add_argument("--ca-file", help="vCenter's CA")
parser.add_argument("--datacenter", required=True)
parser.add_argument("--datastore", required=True)
parser.add_argument("--template", required=True, help="with one disk, and the members' networks")
parser.add_argument("--hosts", required=True, nargs="+", help="one for each member")
site = parser.parse_args()
FOLDER = f"[{site.datastore}] imagegen"
Device, Change = vim.vm.device, vim.vm.device.VirtualDeviceSpec
#: The commands that delete this run's uploads. They are printed after an error.
removals: list[str] = []


def list_objects(api: vim.ServiceInstance, parent: Any, kind: type) -> dict[str, Any]:
    """Return the objects of one kind by their names."""
    view = api.content.viewManager.CreateContainerView(parent, [kind], recursive=True)
    return {item.name: item for item in view.view}


def find(api: vim.ServiceInstance, parent: Any, kind: type, name: str) -> Any:
    """Return an object that must exist."""
    return list_objects(api, parent, kind).get(name) or sys.exit(f"error: {name} is not in vCenter")


def upload_iso(api: vim.ServiceInstance, name: str, content: bytes) -> None:
    """Upload an ISO to the folder in which remove-keys.sh looks for it."""
    place = ("-dc", site.datacenter, "-ds", site.datastore, f"imagegen/{name}")
    removals.append(shlex.join(("govc", "datastore.rm", "-f", *place)))
    requests.put(
        f"https://{site.vcenter}/folder/imagegen/{name}",
        params={"dcPath": site.datacenter, "dsName": site.datastore},
        headers={"Cookie": api._stub.cookie},
        data=content,
        verify=site.ca_file or True,
        timeout=600,
    ).raise_for_status()


def list_changes(devices: list[Any], member: MemberSeed) -> Iterator[Change]:
    """Yield the changes to a template's devices."""
    nics = [device for device in devices if isinstance(device, Device.VirtualEthernetCard)]
    disks = [device for device in devices if isinstance(device, Device.VirtualDisk)]
    if len(disks) != 1 or len(nics) != len(member.macs):
        sys.exit(f"error: {member.name} needs a template with 1 disk and {len(member.macs)} NIC(s)")
    for nic, mac in zip(nics, member.macs, strict=True):
        nic.addressType, nic.macAddress = "manual", mac
        yield Change(operation="edit", device=nic)
    root, size = disks[0], member.disk_gib << 30
    if root.capacityInBytes < size:
        root.capacityInBytes, root.capacityInKB = size, size >> 10
        yield Change(operation="edit", device=root)
    if member.has_data_disk:
        disk = Device.VirtualDisk(key=-1, capacityInKB=size >> 10)
        disk.controllerKey, disk.unitNumber = root.controllerKey, root.unitNumber + 1
        disk.backing = Device.VirtualDisk.FlatVer2BackingInfo(diskMode="persistent")
        yield Change(operation="add", fileOperation="create", device=disk)
    controllers = [item.key for item in devices if isinstance(item, Device.VirtualIDEController)]
    used = {(device.controllerKey, device.unitNumber) for device in devices}
    free = [(key, unit) for key in controllers for unit in (0, 1) if (key, unit) not in used]
    for index, name in enumerate(member.isos):
        drive = Device.VirtualCdrom(key=-2 - index)
        drive.controllerKey, drive.unitNumber = free[index]
        drive.backing = Device.VirtualCdrom.IsoBackingInfo(fileName=f"{FOLDER}/{name}")
        drive.connectable = Device.VirtualDevice.ConnectInfo(startConnected=True)
        yield Change(operation="add", device=drive)


def create_vm(api: vim.ServiceInstance, datacenter: Any, host: Any, member: MemberSeed) -> None:
    """Clone, configure and start a VM in one task, which an interruption cannot leave half done."""
    template = find(api, datacenter, vim.VirtualMachine, site.template)
    datastore = find(api, datacenter, vim.Datastore, site.datastore)
    config = vim.vm.ConfigSpec(
        numCPUs=member.cores,
        numCoresPerSocket=member.cores,
        memoryMB=member.memory_mib,
        deviceChange=list(list_changes(template.config.hardware.device, member)),
        extraConfig=[vim.option.OptionValue(key=k, value=v) for k, v in member.guestinfo.items()],
        vAppConfigRemoved=True,  # cloud-init before 25.1 would prefer it to guestinfo
    )
    with suppress(vim.fault.FileAlreadyExists):
        api.content.fileManager.MakeDirectory(FOLDER, datacenter, createParentDirectories=True)
    for name, content in member.isos.items():
        upload_iso(api, name, content)
    place = vim.vm.RelocateSpec(host=host, pool=host.parent.resourcePool, datastore=datastore)
    clone = vim.vm.CloneSpec(location=place, config=config, powerOn=True)
    task = template.Clone(folder=datacenter.vmFolder, name=member.name, spec=clone)
    while task.info.state in ("queued", "running"):
        time.sleep(1)
    if task.info.error:
        raise task.info.error


def is_running(api: vim.ServiceInstance, vm: vim.VirtualMachine) -> bool:
    """Tell whether a VM is powered on. Ask only for that, not for all of its runtime state."""
    query = vmodl.query.PropertyCollector
    state = query.PropertySpec(type=vim.VirtualMachine, pathSet=["runtime.powerState"])
    selection = query.FilterSpec(objectSet=[query.ObjectSpec(obj=vm)], propSet=[state])
    [answer] = api.content.propertyCollector.RetrieveContents([selection])
    return answer.propSet[0].val == "poweredOn"


def check_vm(api: vim.ServiceInstance, vm: vim.VirtualMachine, member: MemberSeed) -> None:
    """Warn if an existing VM may not be this member. It is kept, because it may have data."""
    settings = {item.key: item.value for item in vm.config.extraConfig} if vm.config else {}
    metadata = settings.get("guestinfo.metadata", "")
    with suppress(ValueError):  # another tool may have used another encoding
        metadata = base64.b64decode(metadata).decode()
    if member.instance_id not in metadata:
        problem = f"was not created for the instance-id {member.instance_id}"
    elif not is_running(api, vm):
        problem = "is not running, and keeps its earlier seed. If it has been a member, start it"
    else:
        return
    print(
        f"warning: {member.name} {problem}. For a new VM, shut this one down, disable its"
        " autostart, rename it, and run this program again",
        file=sys.stderr,
    )


def main() -> None:
    """Build the seeds, and create a VM for each member that lacks one."""
    user, password = os.environ.get("VSPHERE_USER", ""), os.environ.get("VSPHERE_PASSWORD", "")
    tls = ssl.create_default_context(cafile=site.ca_file)
    api = SmartConnect(host=site.vcenter, user=user, pwd=password, sslContext=tls)
    datacenter = find(api, api.content.rootFolder, vim.Datacenter, site.datacenter)
    hosts = [find(api, datacenter, vim.HostSystem, name) for name in site.hosts]
    existing = list_objects(api, datacenter, vim.VirtualMachine)
    options = Options(now=datetime.now(UTC), passphrase=os.environb.get(b"IMAGEGEN_CA_PASSPHRASE"))
    seeds = build_seeds(site.spec, options, target="vsphere", existing_vms=existing)
    for warning in seeds.warnings:
        print(warning, file=sys.stderr)
    for number, member in enumerate(seeds.members):
        if member.name in existing:
            print(f"{member.name}: exists")
            check_vm(api, existing[member.name], member)
            continue
        create_vm(api, datacenter, hosts[number % len(hosts)], member)
        print(f"{member.name}: started", flush=True)
        for step in member.waits_for:
            print(f"{member.name}: waits for {step}")


try:
    main()
    removals.clear()
except (ImagegenError, OSError) as error:
    sys.exit(str(error))
except vmodl.MethodFault as fault:
    sys.exit(f"error: {fault.msg or type(fault).__name__}")
finally:
    if removals:
        advice = "These uploads may contain private keys. Unless a VM uses them, delete them:"
        print(advice, *removals, sep="\n", file=sys.stderr)
