"""imagegen lab: start, inspect and stop real QEMU machines.

Instead of Linux they run a boot sector that prints a message like those of first boot.
"""

import errno
import json
import os
import platform
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from socket import AF_UNIX, socket
from threading import Timer
from unittest.mock import MagicMock, Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.cli.commands.lab import DrillName
from imagegen.lab import debian_image, drills, virtualization
from imagegen.lab.drills import DRILLS, DrillResult, DrillStep
from imagegen.lab.lab import LabOptions, check_lab_requirements, open_running_lab, remove_lab
from imagegen.lab.machine import VirtualMachine
from imagegen.lab.network import LabNetwork
from imagegen.specification.read import parse_spec
from tests.conftest import require_program
from tests.harness.waiting import eventually
from tests.helpers.command import Run
from tests.helpers.quotations import not_prose
from tests.lab.requirements import require_lab_network

SPEC = """\
cluster: small
members:
  - {name: a, address: 10.240.0.11, mac: "52:54:00:00:00:11"}
network: {prefix: 24, gateway: 10.240.0.1}
"""
#: Boot code that prints the text after it on the first serial port, up to a zero byte, and halts.
PRINT_TEXT = bytes.fromhex("fc31c08ed8be217cac84c0741188c4bafd03eca82074fb88e0b2f8eeebeaf4ebfd")


def create_disk(text: str) -> bytes:
    """Create a bootable disk that prints a text."""
    sector = PRINT_TEXT + text.encode() + b"\0"
    return (sector.ljust(510, b"\0") + b"\x55\xaa").ljust(2**20, b"\0")


def list_processes(lab: Path) -> list[Path]:
    """Return the processes in a lab's network namespace, as directories of /proc."""
    first = json.loads((lab / "lab.json").read_text())["process"]
    namespace = Path(f"/proc/{first}/ns/net").readlink()
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            if (process / "ns/net").readlink() == namespace:
                processes.append(process)
    return processes


@pytest.fixture(scope="module")
def has_kvm() -> bool:
    """Return whether KVM works. Each command of a lab would take seconds to test it."""
    require_program("qemu-system-x86_64")
    return virtualization.check_kvm()


@pytest.fixture
def here(tmp_path: Path, has_kvm: bool, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Create a directory with a spec. Remove its lab after the test."""
    monkeypatch.setattr(virtualization, "check_kvm", lambda: has_kvm)
    require_program("qemu-img")
    require_lab_network()
    (tmp_path / "cluster.yaml").write_text(SPEC)
    yield tmp_path
    remove_lab(tmp_path / "lab")


@pytest.mark.programs
def test_the_life_of_a_lab(here):
    (here / "disk").write_bytes(create_disk("\nimagegen: a: healthy: so it says\n"))
    up = Run("lab", "up", "cluster.yaml", "--image", "disk", "--offline", cwd=here)
    assert "a: healthy\n" in up.out, up.err
    # `status` runs at the end, and fails because etcd is not running.
    assert up.status == 1
    assert "unreachable" in up.out
    processes = list_processes(here / "lab")
    assert len(processes) > 1

    lab = open_running_lab(here / "lab")
    command = lab.lan.enter_command("ip", "-json", "address")
    interfaces = json.loads(subprocess.check_output(command))
    assert "10.240.0.1" in {a["local"] for item in interfaces for a in item["addr_info"]}
    assert not_prose("imagegen: a: healthy: so it says") in Run("lab", "console", "a", cwd=here).out
    assert lab.get_machine("a").get_last_message() == "healthy: so it says"
    assert "machines: a" in Run("lab", "console", "b", cwd=here).err
    twice = Run("lab", "up", "cluster.yaml", "--image", "disk", "--offline", cwd=here)
    assert "already running" in twice.err
    programs = here / "programs"
    programs.mkdir()
    (programs / "etcdctl").symlink_to("/bin/false")  # the drill requires it, but does not run it
    path = f"{programs}:{os.environ['PATH']}"
    drill = Run("lab", "drill", "power-cut", cwd=here, env={"PATH": path})
    assert "not healthy" in drill.err

    machine = lab.get_machine("a")
    machine.power_off()
    assert not machine.process
    machine.reset_disks()
    before = {path: path.stat().st_mtime_ns for path in machine.folder.glob("*.qcow2")}
    machine.power_on(at=datetime(2031, 1, 1, tzinfo=UTC))
    assert machine.process
    # Changes on another date are not saved to the disks.
    assert {path: path.stat().st_mtime_ns for path in machine.folder.glob("*.qcow2")} == before
    machine.power_off()
    machine.power_on()
    assert machine.process

    assert Run("lab", "down", cwd=here).status == 0
    eventually(lambda: not any(map(Path.exists, processes)), seconds=10)
    assert not (here / "lab").exists()
    assert "no lab is running" in Run("lab", "status", cwd=here).err
    # Only the previous files remain.
    assert {path.name for path in here.iterdir()} == {"cluster.yaml", "disk", "pki", "programs"}


@pytest.mark.programs
def test_seeds_are_served_at_the_url_in_smbios(here):
    require_program("dnsmasq")
    (here / "cluster.yaml").write_text(SPEC.partition("network:")[0])
    (here / "disk").write_bytes(create_disk("\nimagegen: a: healthy\n"))
    up = Run(
        *("lab", "up", "cluster.yaml", "--image", "disk", "--offline", "--http", "--json"), cwd=here
    )
    assert "a: healthy\n" in up.err
    assert [member["name"] for member in json.loads(up.out)["members"]] == ["a"]
    machine = json.loads((here / "lab/machines/a/machine.json").read_text())
    [smbios] = [word for word in machine["qemu"] if "ds=nocloud" in word]
    url = smbios.partition(";s=")[2]
    script = (
        f"import urllib.request; print(urllib.request.urlopen('{url}meta-data').read().decode())"
    )
    served = subprocess.check_output(
        open_running_lab(here / "lab").lan.enter_command(sys.executable, "-c", script)
    )
    assert b'local-hostname: "a"' in served
    # All hosts on the network can read these files, so the keys are on an ISO.
    assert any("keys.iso" in word for word in machine["qemu"])


def test_labs_reject_network_configs_with_dhcp_for_ipv6(tmp_path, monkeypatch):
    for name in ("require_programs", "require_tun_device"):
        monkeypatch.setattr(f"imagegen.lab.lab.{name}", Mock())
    member = (
        "  - {name: a, address: '2001:db8::11', network_config: {version: 2, ethernets: {a: %s}}}"
    )
    options = LabOptions(image=tmp_path, has_outbound_access=False)
    for settings, is_valid in (
        ("{addresses: ['2001:db8::11/64']}", True),
        ("{dhcp6: true}", False),
    ):
        text = f"cluster: small\nmembers:\n{member % settings}\n"
        with nullcontext() if is_valid else pytest.raises(ImagegenError, match="DHCP for IPv6"):
            check_lab_requirements(parse_spec(text, source="x")[0], options, tmp_path)


@pytest.mark.programs
def test_the_data_disk_is_the_second_virtio_disk(here):
    """Its name is /dev/vdb. A lab does not start if the spec requires an impossible name."""
    (here / "disk").write_bytes(create_disk("\nimagegen: a: healthy\n"))
    up = ("lab", "up", "cluster.yaml", "--image", "disk", "--offline")
    (here / "cluster.yaml").write_text(f"{SPEC}data_disk: {{device: /dev/sdb}}\n")
    rejected = Run(*up, cwd=here)
    assert "/dev/sdb" in rejected.err
    assert "virtio-etcd-data" in rejected.err
    (here / "cluster.yaml").write_text(f"{SPEC}data_disk: {{device: /dev/vdb}}\n")
    assert "a: healthy\n" in Run(*up, cwd=here).out
    machine = json.loads((here / "lab/machines/a/machine.json").read_text())
    drives = re.findall(r"virtio-blk-pci,drive=(\w+)", " ".join(machine["qemu"]))
    assert drives == ["disk", "data", "seed"]


def test_a_busy_machine_is_not_off(tmp_path):
    """Wait for the connection if other clients fill the queue of QEMU's socket."""
    machine = VirtualMachine(tmp_path, LabNetwork(0))
    assert machine.process is None
    with socket(AF_UNIX) as monitor, socket(AF_UNIX) as client:
        monitor.bind(str(tmp_path / "monitor.sock"))
        monitor.listen(0)
        client.connect(str(tmp_path / "monitor.sock"))
        timer = Timer(0.1, monitor.accept)
        timer.start()
        assert machine.process == os.getpid()
        timer.join()
    assert machine.process is None


def test_incomplete_images_of_killed_processes_are_removed(tmp_path, monkeypatch):
    """They have about 250 MB."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    for name in ("require_programs", "_install_system"):
        monkeypatch.setattr(debian_image, name, Mock())

    def create_disk(system: Path) -> Path:
        (path := system.with_name("disk.raw")).touch()
        return path

    monkeypatch.setattr(debian_image, "_create_disk", create_disk)
    (tmp_path / "imagegen/new-x").mkdir(parents=True)
    image = debian_image.make_image("debian-13")
    assert list((tmp_path / "imagegen").iterdir()) == [image]


@pytest.mark.programs
def test_a_missing_image(here):
    run = Run("lab", "up", "cluster.yaml", "--image", "debian-7", "--offline", cwd=here)
    assert run.status == 1
    assert "debian-7: image file not found" in run.err
    assert "imagegen lab images" in run.err
    assert not (here / "lab").exists()


def test_missing_programs_are_reported_first(tmp_path):
    """Do not create an image if QEMU is not installed."""
    (tmp_path / "cluster.yaml").write_text(SPEC)
    environment = {"PATH": "/nowhere", "XDG_CACHE_HOME": str(tmp_path / "cache")}
    run = Run("lab", "up", "cluster.yaml", cwd=tmp_path, env=environment)
    assert run.status == 1
    [command] = (line for line in run.err.splitlines() if "apt install" in line)
    assert {"qemu-system-x86", "qemu-utils"} <= set(command.split())
    assert [path.name for path in tmp_path.iterdir()] == ["cluster.yaml"]


@pytest.mark.parametrize(
    ("number", "hint"), [(errno.EACCES, "chmod 0666 /dev/net/tun"), (errno.ENOENT, "modprobe tun")]
)
def test_an_unusable_tun_device_is_reported_first(number, hint, tmp_path, monkeypatch):
    """Name the device and the fix, before an image is created."""
    device = MagicMock(**{"__str__.return_value": "/dev/net/tun"})
    device.open.side_effect = OSError(number, os.strerror(number))
    monkeypatch.setattr("imagegen.lab.network.TUN_DEVICE", device)
    monkeypatch.setattr("imagegen.lab.lab.require_programs", Mock())
    (tmp_path / "cluster.yaml").write_text(SPEC)
    run = Run("lab", "up", "cluster.yaml", "--image", "missing", cwd=tmp_path)
    assert run.status == 1
    assert run.err.startswith("error: /dev/net/tun: ")
    assert os.strerror(number) in run.err
    assert hint in run.err
    assert [path.name for path in tmp_path.iterdir()] == ["cluster.yaml"]


@pytest.mark.programs
def test_a_killed_command_leaves_no_processes(here):
    (here / "disk").write_bytes(create_disk("\nno message of first boot\n"))
    command = (sys.executable, "-m", "imagegen", "lab", "up", "cluster.yaml", "--image", "disk")
    with subprocess.Popen((*command, "--offline"), cwd=here, stdout=subprocess.PIPE) as up:
        assert up.stdout
        try:
            assert b"started a" in up.stdout.readline()
            processes = list_processes(here / "lab")
            assert len(processes) > 1
        finally:
            up.kill()
    eventually(lambda: not any(map(Path.exists, processes)), seconds=10)


def test_other_directories_are_not_removed(tmp_path):
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab" / "thesis.tex").write_text("all of it")
    assert Run("lab", "down", cwd=tmp_path).status == 1
    assert (tmp_path / "lab" / "thesis.tex").exists()


def test_drill_reports():
    assert set(DrillName) == set(DRILLS)
    result = DrillResult(
        name="power-cut",
        passed=False,
        seconds=61,
        steps=(
            DrillStep(1, "cut the power of a"),
            DrillStep(61, "timeout after 60 s"),
        ),
        in_production="wait.",
    )
    assert json.loads(json.dumps(result.to_json()))["steps"][1]["seconds"] == 61
    assert "power-cut: failed in 61 s" in result.to_markdown()
    assert "* 61 s: timeout after 60 s" in result.to_markdown()


@pytest.mark.parametrize(
    ("saved_writes", "words"),
    [(2, "all members are healthy"), (1, "b is missing a write"), (0, "did not accept a write")],
)
def test_drills_detect_lost_writes(saved_writes, words, monkeypatch):
    """Member b saves only some of two writes. The second is acknowledged while a is off."""
    lab, written, failures = Mock(), [], []
    lab.machines = [Mock(), Mock(), Mock()]
    for machine, name in zip(lab.machines, "abc", strict=True):
        machine.name = name
    lab.get_machine = lambda name: lab.machines["abc".index(name)]
    lab.fetch_status = lambda: {
        "healthy": True,
        "members": [{"name": "ab"[lab.machines[0].power_off.called], "state": "leader"}],
    }

    def etcdctl(_: object, verb: str, *rest: str, at: str = "") -> Mock:
        if verb == "put":
            written.append(rest[1])
            return Mock(returncode=int(not saved_writes and len(written) > 1))
        if at == "c" and not failures:
            # A new member can fail once.
            failures.append(at)
            return Mock(returncode=1, stdout="", stderr="context deadline exceeded")
        return Mock(returncode=0, stdout=written[saved_writes - 1 if at == "b" else -1])

    monkeypatch.setattr(drills, "_etcdctl", etcdctl)
    monkeypatch.setattr(drills, "require_programs", lambda _: None)
    monkeypatch.setattr(drills, "_write", partial(drills._write, seconds=0.1))
    result = drills.run_drill(lab, "power-cut", lambda _: None)
    assert words in result.steps[-1].what
    assert result.passed is (saved_writes == 2)


@pytest.mark.skipif(platform.machine() != "x86_64", reason="KVM is tested only on amd64")
@pytest.mark.parametrize(
    ("seconds", "status", "works"),
    [(0.01, 33, True), (5, 33, False), (60, 33, False), (0.01, 1, False)],
    ids=["quick", "slower than emulation", "hangs", "fails"],
)
def test_slow_or_broken_kvm_is_not_used(monkeypatch, seconds, status, works):
    """For example KVM in software (PVM), which runs a boot sector but cannot boot a system."""
    clock = [0.0]

    def run(command, *, timeout, **_):
        is_kvm = "accel=kvm" in " ".join(command)
        duration = seconds if is_kvm else 0.1
        clock[0] += min(duration, timeout)
        if duration > timeout:
            raise subprocess.TimeoutExpired(command, timeout)
        return subprocess.CompletedProcess(command, status if is_kvm else 33)

    monkeypatch.setattr(virtualization.subprocess, "run", run)
    monkeypatch.setattr(virtualization.time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(virtualization, "exists", lambda _: True)  # /dev/kvm
    assert virtualization.check_kvm() is works


def test_the_steps_of_a_new_image_are_announced_while_it_is_made(tmp_path):
    """The program waits until its first step was announced, and then fails as mmdebstrap does."""
    script = """
        echo "I: extracting archives..." >&2
        read -r _ <"$0"
        echo "E: no space" >&2
        trap '' HUP; kill -HUP 0; exit 1"""
    os.mkfifo(answer := tmp_path / "answer")
    steps = []

    def announce(step: str) -> None:
        steps.append(step)
        answer.write_text("\n")

    command = ("sh", "-c", script, str(answer))
    status, log = debian_image._run_mmdebstrap(command, os.environ, announce)
    assert (steps, status, log[-1]) == (["extracting archives"], 1, "E: no space")
