"""A lab: virtual machines that boot the seeds of one cluster, isolated from this machine.

lab/
    lab.json     the cluster, and the ID of a process in the lab's namespaces
    keeper       a lock file that is locked while the lab runs
    out/, pki/   the build output and a copy of the store, which protects the original from changes
    machines/NAME/
"""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from imagegen.base.files import make_private_directory, replace_file, write_new_file
from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError
from imagegen.base.strays import recognize_stray
from imagegen.base.values import frozen
from imagegen.builder.build import BuiltCluster, build_cluster
from imagegen.cluster.cluster import Member
from imagegen.cluster.hardware import (
    assign_mac_addresses,
    get_data_disk_serial,
    size_machine,
    suggest_virtio_device,
)
from imagegen.documents.env_file import parse_env
from imagegen.documents.output_names import BUNDLE_DISC, CLIENT, KEYS_DISC, MEMBERS, SEED, SERVED
from imagegen.documents.plain_config import check_plain_support
from imagegen.lab import virtualization
from imagegen.lab.debian_image import list_needed_programs
from imagegen.lab.machine import (
    VirtualMachine,
    list_disk_options,
    list_hardware_options,
    list_seed_options,
)
from imagegen.lab.namespaces import KEEPER, open_namespaces
from imagegen.lab.network import (
    BRIDGE,
    FORWARDER,
    LabNetwork,
    choose_lab_address,
    list_ip_commands,
    require_tun_device,
)
from imagegen.lab.programs import require_programs
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.specification.distributions import get_cloud_init_version
from imagegen.specification.model import MemberSpec, Spec
from imagegen.specification.nics import uses_dhcp
from imagegen.specification.setting_types import Address
from imagegen.targets.nocloud import NOCLOUD_TAKES_URL

LAB_FILE = "lab.json"
#: Port of the web server that serves the seeds.
_PORT = 8080
#: Programs that every lab needs, besides QEMU.
PROGRAMS = ("ip", "nsenter", "qemu-img", "setpriv", "unshare")


@frozen
class LabOptions:
    """The machines of a lab."""

    #: A cloud image of a distribution. It is not modified.
    image: Path
    #: Members of the spec to start; if empty, all.
    members: tuple[str, ...] = ()
    #: Memory of each machine, in MiB.
    memory: int = 1024
    #: CPU architecture of the image: amd64 or arm64.
    architecture: str = virtualization.OWN
    #: How the seed is attached; see :data:`~imagegen.lab.machine.BUSES`.
    bus: str = "virtio"
    #: Whether machines download their seeds from a web server instead of reading a disk.
    http: bool = False
    #: Whether machines can connect to the networks of this machine.
    has_outbound_access: bool = True


class Lab:
    """A running lab."""

    def __init__(self, directory: Path) -> None:
        description = json.loads((directory / LAB_FILE).read_text())
        self.directory = directory
        #: The root directory of the build output.
        self.output = directory / "out"
        self.spec = Path(description["spec"])
        #: The network in which the lab's programs run.
        self.lan = LabNetwork(description["process"])
        #: The address and the client URL of each member, in the order of the spec.
        self.members: dict[str, dict[str, str]] = description["members"]
        self.machines = [
            VirtualMachine(directory / "machines" / name, self.lan) for name in self.members
        ]
        self._client = self.output / str(description["cluster"]) / CLIENT

    def get_machine(self, name: str) -> VirtualMachine:
        """Return the machine of a member."""
        for machine in self.machines:
            if machine.name == name:
                return machine
        names = ", ".join(self.members)
        raise ImagegenError(
            f"the lab does not have a machine named {name!r}", hint=f"machines: {names}"
        )

    def build_imagegen_command(self, command: str, *rest: str) -> tuple[str, ...]:
        """Return the command line that runs an imagegen command for the lab's cluster."""
        imagegen = (sys.executable, "-m", "imagegen", *command.split(), str(self.spec))
        return self.lan.enter_command(*imagegen, *rest, "--pki", str(self.directory / "pki"))

    def fetch_status(self) -> dict[str, Any]:
        """Return the output of ``imagegen status --json``."""
        command = self.build_imagegen_command("status", "--json")
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if not result.stdout:
            raise ImagegenError(result.stderr.strip())
        status: dict[str, Any] = json.loads(result.stdout)
        return status

    def build_etcdctl_command(self, *arguments: str, at: str | None = None) -> tuple[str, ...]:
        """Return the command line that runs etcdctl for the cluster, or for one member."""
        environment = parse_env((self._client / "etcdctl.env").read_text(encoding="utf-8"))
        # The lab has neither the names nor the load balancer of `client_endpoints`.
        names = [at] if at else self.members
        environment["ETCDCTL_ENDPOINTS"] = ",".join(self.members[n]["client_url"] for n in names)
        settings = (f"{name}={value}" for name, value in environment.items())
        return self.lan.enter_command(
            "env", "--chdir", str(self._client), *settings, "etcdctl", *arguments
        )


def open_running_lab(directory: Path) -> Lab:
    """Open the running lab in a directory."""
    if not _is_running(directory):
        raise ImagegenError(
            "no lab is running here", where=str(directory), hint="imagegen lab up SPEC"
        )
    return Lab(directory.resolve())


def _is_running(directory: Path) -> bool:
    """Return whether a lab is running in a directory: its process then holds a lock."""
    with suppress(FileNotFoundError), (directory / KEEPER).open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def remove_lab(directory: Path) -> None:
    """Stop the lab in a directory if it is running, and delete the directory.

    A directory that does not belong to a lab is not changed.
    """
    if exists(directory) and not exists(directory / KEEPER):
        hint = "choose another directory with --directory, or delete this one if you do not need it"
        raise ImagegenError("is not a lab directory", where=str(directory), hint=hint)
    with suppress(FileNotFoundError, ValueError, ProcessLookupError):
        if _is_running(directory):
            os.kill(int((directory / KEEPER).read_text()), signal.SIGKILL)
    while _is_running(directory):
        time.sleep(0.05)
    shutil.rmtree(directory, ignore_errors=True)


def check_lab_requirements(spec: Spec, lab_options: LabOptions, directory: Path) -> None:
    """Check the requirements of a lab, except for its image, which may not exist yet."""
    if _is_running(directory):
        raise ImagegenError(
            "a lab is already running here", where=str(directory), hint="imagegen lab down"
        )
    check_plain_support(spec, "imagegen lab")
    if not spec.family.has_apt:
        raise ImagegenError(
            f"the lab does not support {spec.distribution}",
            where=f"{spec.cluster}: distribution",
            hint="try a copy of the spec with `distribution: debian-13`, or attach the seeds of"
            " `imagegen build` to your own machines",
        )
    outbound = ("pasta", "nft", "sysctl") if lab_options.has_outbound_access else ()
    dhcp = ("dnsmasq",) if any(_uses_dhcp(spec, member) for member in spec.members) else ()
    if spec.data_disk and (device := suggest_virtio_device(spec.data_disk)):
        raise ImagegenError(
            f"lab machines have virtio disks, so {spec.data_disk.device} does not exist on them",
            where="data_disk.device",
            hint=f"for the lab, use {device}",
        )
    qemu = virtualization.KINDS[lab_options.architecture].qemu
    for_image = list_needed_programs(lab_options.image)
    require_programs((*PROGRAMS, qemu, *outbound, *dhcp, *for_image))
    require_tun_device()


@contextmanager
def start_lab(
    loaded: LoadedSpec, options: Options, lab_options: LabOptions, directory: Path
) -> Iterator[Lab]:
    """Start a lab and its machines. The lab keeps running if the ``with`` block succeeds.

    It is removed after an error, or if this process is killed. Its machines get exactly the seeds
    that a build with these ``options`` writes for target nocloud-iso.
    """
    check_lab_requirements(loaded.spec, lab_options, directory)
    qemu = virtualization.build_qemu_command(lab_options.architecture)
    remove_lab(directory)
    make_private_directory(directory)
    directory = directory.resolve()
    write_new_file(directory / KEEPER, b"", durable=False)
    try:
        options = replace(options, output=directory / "out", targets=("nocloud-iso",))
        if lab_options.http:
            url = f"http://{choose_lab_address(loaded.spec).ip}:{_PORT}"
            payload = replace(options.payload, seed_url=url)
            options = replace(options, targets=("nocloud-dir",), payload=payload)
        built = build_cluster(loaded, options)
        shutil.copytree(
            options.pki / built.cluster.name,
            directory / "pki" / built.cluster.name,
            ignore=lambda _, names: list(filter(recognize_stray, names)),
        )
        with open_namespaces(
            directory, FORWARDER if lab_options.has_outbound_access else (), keep_running=True
        ) as process:
            lab = _create_lab(directory, built, loaded.path, process, qemu, lab_options)
            for machine in lab.machines:
                machine.power_on()
            yield lab
    except BaseException:
        remove_lab(directory)
        raise


def _create_lab(
    directory: Path,
    built: BuiltCluster,
    spec: Path,
    process: int,
    qemu: Sequence[str],
    lab_options: LabOptions,
) -> Lab:
    cluster = built.cluster
    members = {member.name: member for member in cluster.members}
    if unknown := set(lab_options.members) - set(members):
        raise ImagegenError(f"{', '.join(sorted(unknown))}: not in the spec", where=str(spec))
    selected = [members[name] for name in lab_options.members or members]
    description = {
        "cluster": cluster.name,
        "spec": str(spec.resolve()),
        "process": process,
        "members": {
            member.name: {"address": str(member.plan.address), "client_url": member.client_url}
            for member in selected
        },
    }
    replace_file(directory / LAB_FILE, json.dumps(description, indent=1).encode())
    lab = Lab(directory)
    commands = list(list_ip_commands(cluster))
    nics: dict[str, dict[str, str]] = {}  # MAC addresses by member and tap device
    leases: dict[str, Address] = {}
    for index, member in enumerate(selected):
        macs = assign_mac_addresses(cluster, member)
        nics[member.name] = {f"m{index}c{number}": mac for number, mac in enumerate(macs)}
        for tap in nics[member.name]:
            commands += [f"tuntap add {tap} mode tap", f"link set {tap} master {BRIDGE} up"]
        if _uses_dhcp(cluster.spec, member.plan):
            leases[macs[0]] = member.plan.address
    lab.lan.run_ip_commands(commands)
    if leases:
        lab.lan.serve_dhcp(leases)
    if lab_options.has_outbound_access:
        lab.lan.allow_outbound(cluster.spec.install)
    if lab_options.http:
        lab.lan.serve_files(built.directory / SERVED, _PORT)
    serial = get_data_disk_serial(cluster)
    for member in selected:
        machine = lab.get_machine(member.name)
        folder = built.directory / MEMBERS / member.name
        command = [*qemu, "-name", member.name, "-m", str(lab_options.memory)]
        command += list_hardware_options(nics[member.name], lab_options.architecture)
        disks: dict[str, Path | None] = {"disk": lab_options.image.resolve()}
        if serial is not None:  # a second disk is /dev/vdb, unless it has a serial number
            disks["data"] = None
            command += list_disk_options("data", "data.qcow2", f"serial={serial}")
        if lab_options.http:
            command += _list_http_options(built, member)
        else:
            command += list_seed_options(folder / SEED, lab_options.bus)
        for iso in filter(exists, (folder / KEYS_DISC, built.directory / BUNDLE_DISC)):
            command += ["-drive", f"if=virtio,format=raw,readonly=on,file={iso}"]
        machine.create(command, disks, size_machine(cluster.spec).disk_gib)
    return lab


def _list_http_options(built: BuiltCluster, member: Member) -> Iterator[str]:
    """Yield QEMU's options that pass the URL of the seed to cloud-init, through SMBIOS."""
    arguments = (built.directory / SERVED / member.name / "boot-arguments").read_text()
    current, legacy = (line for line in arguments.splitlines() if line.startswith("-smbios"))
    is_legacy = get_cloud_init_version(built.cluster.spec.distribution) < NOCLOUD_TAKES_URL
    yield from (legacy if is_legacy else current).split()


def _uses_dhcp(spec: Spec, member: MemberSpec) -> bool:
    is_dynamic = uses_dhcp(spec.network, member)
    if is_dynamic and member.address.version == 6:
        hint = "for the lab, use static addresses: network: {prefix: 64}"
        raise ImagegenError("labs do not support DHCP for IPv6", where=member.name, hint=hint)
    return is_dynamic
