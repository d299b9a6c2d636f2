"""Boot one member as hypervisors do, with a static address and without DHCP."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

from tests.harness.virtual.cloud_image import add_file
from tests.harness.virtual.host import run
from tests.harness.virtual.scripted import script_first_member
from tests.harness.virtual.testbed import Testbed, example
from tests.targets.vcenter import DATASTORE, EXAMPLE, run_with_vcenter

from .lifecycle import boot_twice, build_for

#: The files on Proxmox VE's ISO, by the names that `qm --cicustom` has for their snippets.
_SNIPPETS = {"user": "user-data", "meta": "meta-data", "network": "network-config"}


def boot_config_drive(testbed: Testbed) -> str:
    """Start from the config drive, which has the keys, and reboot without it."""
    with build_for(testbed, "config-drive", example(1)) as cluster:
        (member,) = cluster.members
        member.machine.seed = (
            cluster.output / "members" / member.name / "config-drive/config-drive.iso"
        )
        member.machine.bus = "ide"
        return boot_twice(cluster, "ConfigDrive", keeps_data_source=False)


def boot_proxmox(testbed: Testbed) -> str:
    """Start from an ISO of the snippets on a SCSI drive, and reboot without it."""
    with build_for(testbed, "proxmox", example(1)) as cluster:
        (member,) = cluster.members
        snippets = cluster.output / "members" / member.name / "proxmox"
        member.machine.seed = _create_proxmox_iso(snippets, testbed.work / "cloudinit.iso")
        member.machine.bus = "scsi"
        return boot_twice(cluster, "NoCloud", keeps_data_source=False)


def _create_proxmox_iso(snippets: Path, iso: Path) -> Path:
    """Create the ISO with the files and the options of Proxmox VE (QemuServer/Cloudinit.pm)."""
    folder = iso.with_suffix("")
    folder.mkdir()
    (folder / "vendor-data").touch()
    for kind, name in _SNIPPETS.items():
        (snippet,) = snippets.glob(f"*.{kind}.yaml")
        shutil.copy(snippet, folder / name)
    run(
        "genisoimage",
        "-quiet",
        "-iso-level",
        "3",
        "-R",
        "-V",
        "cidata",
        "-o",
        str(iso),
        str(folder),
    )
    return iso


def boot_vsphere(testbed: Testbed) -> str:
    """Start from what the example program gives vCenter. vmware-rpctool reads it from QEMU."""
    tool = Path(__file__).with_name("vmware_rpctool.sh").read_text()
    image = add_file(testbed.image, "/usr/bin/vmware-rpctool", tool, mode=0o755)
    with build_for(replace(testbed, image=image), "vsphere", example(1)) as cluster:
        (member,) = cluster.members
        values, member.machine.keys = _pass_through_vcenter(cluster.folder, member.name)
        # systemd-detect-virt believes the firmware only if the CPU does not name a hypervisor.
        options = ["-cpu", f"{testbed.image.release.architecture.cpu},hypervisor=off"]
        options += ["-smbios", "type=1,manufacturer=VMware,, Inc.,product=VMware Virtual Platform"]
        for key, value in values.items():
            options += ["-fw_cfg", f"name=opt/{key},string={value}"]
        member.machine.options = options
        return boot_twice(cluster, "VMware", keeps_data_source=True)


def _pass_through_vcenter(folder: Path, name: str) -> tuple[dict[str, str], Path]:
    """Run the example against the simulator. Return a VM's guestinfo, and the ISO in its drive."""
    run_with_vcenter(
        folder,
        f"{EXAMPLE} --ca-file vcsim.pem spec.yaml",
        f"govc vm.info -e -json {name} >vm.json",
        f"iso=$(govc device.info -json -vm {name} 'cdrom-*' | grep -om 1 '[^ ]*[.]iso')",
        f'govc datastore.download -ds {DATASTORE} "$iso" inserted.iso',
    )
    (machine,) = json.loads((folder / "vm.json").read_text())["virtualMachines"]
    settings = {item["key"]: item["value"] for item in machine["config"]["extraConfig"]}
    guestinfo = {key: value for key, value in settings.items() if key.startswith("guestinfo.")}
    return guestinfo, folder / "inserted.iso"


def boot_qemu(testbed: Testbed) -> str:
    """Start with run.sh, and again after keys.iso was deleted."""
    cluster = build_for(testbed, "qemu", example(1), "--secrets", "split")
    (member,) = cluster.members
    folder = cluster.output / "members" / member.name
    script_first_member(cluster)
    with cluster:
        return boot_twice(
            cluster,
            "NoCloud",
            keeps_data_source=True,
            remove_keys=lambda _: (folder / "keys.iso").unlink(),
        )
