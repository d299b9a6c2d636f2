"""Each obstacle on an existing machine, next to what only looks like it.

tests/documents/test_install_script.py runs the whole script.
"""

import json
import os
import socket
from types import SimpleNamespace

import pytest

from imagegen.on_member.common.paths import EXISTING
from imagegen.on_member.firstboot import storage_obstacles, suitability
from tests.on_member.firstboot.surroundings import write, write_wal


class Machine:
    """A clean Debian 13, and what install.sh passes to the program."""

    def __init__(self, member):
        self.member, root = member, member["root"]
        self.check = {
            **{"member": member, "systems": ["debian-13", "trixie"], "listeners": [], "paths": []},
            **{"removed_mark": f"{root}/removed", "stamp_path": f"{root}/stamp"},
            **{"known_stamps": ["1"], "installed": "installed", "outdated": "outdated"},
        }
        self.write("etc/os-release", "ID=debian\nVERSION_ID=13.1\n")

    def write(self, path, content=""):
        return write(self.member, path, content)

    def leave_attempt(self, **differences):
        self.write(EXISTING)
        self.write("member.json", json.dumps(self.member | differences))

    @property
    def state(self):
        return suitability.judge_machine(self.check)[0]

    @property
    def obstacles(self):
        return "\n".join(map(str, suitability.judge_machine(self.check)[1]))


OTHER_CLUSTER = {"instance_id": "other", "member_id": "1", "cluster_id": "2"}


@pytest.fixture
def machine(config, programs, tmp_path, monkeypatch):
    monkeypatch.setattr(suitability, "CONFIG", tmp_path / "member.json")
    programs.answer("systemctl show", (0, "LoadState=not-found\nMainPID=7"))
    umask = os.umask(0o022)
    yield Machine(config)
    os.umask(umask)


def test_the_state_follows_the_earlier_attempt(machine):
    ready = machine.state
    machine.leave_attempt()
    assert machine.state == ready
    machine.leave_attempt(**OTHER_CLUSTER)
    assert machine.state == "outdated"
    write_wal(machine.member)
    assert "data of an earlier member" in machine.obstacles
    for one_id in ({"instance_id": "next generation"}, {"member_id": "restored"}):
        machine.leave_attempt(**one_id)
        assert machine.state == "installed"


def test_a_machine_in_the_first_boot_of_its_seed_is_left_alone(machine):
    machine.write("member.json", json.dumps(machine.member))
    assert machine.state == "installed"


@pytest.mark.parametrize(
    ("earlier", "is_newer"), [({}, True), ({"cluster_id": "2"}, False), ({"member": "c-2"}, False)]
)
def test_an_unknown_stamp_counts_only_on_the_same_member(machine, earlier, is_newer):
    machine.leave_attempt(**earlier)
    machine.write("stamp", "1\nmore\n")
    assert not machine.obstacles
    machine.write("stamp", "2\n")
    assert ("newer files" in machine.obstacles) is is_newer


def test_only_the_etcd_of_a_failed_attempt_may_run(machine):
    machine.write("proc/6/comm", "sshd\n")
    assert not machine.obstacles
    machine.write("proc/7/comm", "etcd\n")
    assert "another etcd is running" in machine.obstacles
    machine.leave_attempt()
    assert not machine.obstacles
    machine.write("proc/8/comm", "etcd\n")
    assert "another etcd is running" in machine.obstacles


@pytest.mark.parametrize(
    ("mark", "unit", "is_own"),
    [
        ("other", "disabled", False),
        ("removed", "disabled", True),
        ("removed", "enabled", False),
        (EXISTING, "enabled", True),
    ],
)
def test_whose_unit_remains(machine, programs, mark, unit, is_own):
    programs.answer("systemctl show", (0, f"LoadState=loaded\nUnitFileState={unit}"))
    machine.write(mark)
    assert ("has a unit" not in machine.obstacles) is is_own


@pytest.mark.parametrize(("mode", "is_own"), [("package", True), ("preinstalled", False)])
def test_whose_program_remains(machine, programs, mode, is_own):
    programs.answer("etcd", (0, ""))
    machine.leave_attempt(install={"mode": mode})
    assert ("already has etcd" not in machine.obstacles) is is_own


@pytest.mark.parametrize(
    ("path", "version", "is_own"),
    [
        ("opt/etcd/current", "3.6.17", True),
        ("etc/systemd/system/etcd.service", "3.6.17", True),
        ("etc/systemd/system/etcd.service", None, False),
        ("usr/local/bin/etcdctl", "3.6.17", False),
    ],
)
def test_whose_file_remains(machine, path, version, is_own):
    machine.check["paths"] = [str(machine.write(path))]
    machine.write("removed")
    assert path in machine.obstacles
    machine.leave_attempt(install={"mode": "package", "version": version})
    assert (path not in machine.obstacles) is is_own


@pytest.mark.parametrize(("name", "is_used"), [("half.imagegen", False), ("whole", True)])
def test_a_directory_with_only_an_incomplete_file_is_free(machine, name, is_used):
    machine.check["paths"] = [str(machine.write(f"opt/etcd/{name}").parent)]
    assert bool(machine.obstacles) is is_used


def test_an_earlier_attempt_may_hold_its_peer_port(machine):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        machine.check["listeners"] = [listener.getsockname(), ("203.0.113.77", 2379)]
        assert "in use" in machine.obstacles
        machine.leave_attempt(peer_listen=listener.getsockname())
        assert not machine.obstacles


def test_only_the_owners_drop_in_with_a_command_is_an_obstacle(machine):
    folder = "etc/systemd/system/etcd.service.d"
    machine.write(f"{folder}/imagegen.conf", "ExecStart=")
    machine.write(f"{folder}/limits.conf", "Nice=1")
    assert not machine.obstacles
    machine.write(f"{folder}/own.conf", "ExecStart=")
    assert "own.conf" in machine.obstacles


def test_first_boot_repairs_only_the_packages_of_its_own_attempt(machine, programs):
    programs.answer("dpkg-query", (0, "etcd-server config-files\n"))
    assert not machine.obstacles
    programs.answer("dpkg-query", (0, "vim half-configured\n"))
    assert "vim" in machine.obstacles
    machine.leave_attempt()
    assert not machine.obstacles


def test_a_check_that_fails_does_not_hide_the_others(machine, programs, tmp_path):
    programs.answer("systemctl show", (1, "no bus"))
    (tmp_path / "etc/os-release").unlink()
    machine.write("var/lib/etcd/notes")
    assert all(text in machine.obstacles for text in ("no bus", "os-release", "not empty"))


def test_an_unreadable_file_is_reported_with_a_hint(machine, tmp_path, capsys):
    (tmp_path / "member.json").mkdir()
    with pytest.raises(SystemExit, match=r"^1$"):
        suitability.report_judgement(machine.check)
    assert "member.json'\nhint: fix" in capsys.readouterr().err


@pytest.fixture
def disk(machine, tmp_path):
    device = str(machine.write("dev/sdb", bytes(16)))
    disk = {
        "device": device,
        "mount_point": f"{tmp_path}/srv",
        "filesystem": "ext4",
        "label": "etcd",
    }
    machine.member["data_disk"] = disk
    return disk


def test_a_disk_must_be_blank_or_formatted_by_first_boot(machine, disk, programs):
    assert not machine.obstacles
    machine.write("dev/sdb", "data")
    assert "not blank" in machine.obstacles
    machine.write("var/lib/imagegen/formatting")
    assert not machine.obstacles
    for label in ("etcd", "postgres"):
        signatures = [{"type": "ext4", "label": label}]
        programs.answer("wipefs", (0, json.dumps({"signatures": signatures})))
        assert ("not blank" in machine.obstacles) is (label != "etcd")


def test_only_an_earlier_attempt_may_have_mounted_the_disk(machine, disk, programs):
    machine.write("proc/mounts", f"/dev/sdb {disk['mount_point']} ext4\n")
    programs.answer("lsblk", (0, disk["mount_point"]))
    assert "already mounts" in machine.obstacles
    machine.leave_attempt()
    assert not machine.obstacles


def test_an_unmounted_volume_matters_only_above_etcds_files(machine, tmp_path):
    machine.write("etc/fstab", f"/dev/sdc {tmp_path}/mnt ext4\n/dev/sdb {tmp_path}/var ext4\n")
    assert "/var is in /etc/fstab" in machine.obstacles
    machine.write("proc/mounts", f"/dev/sdb {tmp_path}/var ext4\n")
    assert not machine.obstacles


def test_directories_must_be_usable(machine, tmp_path):
    machine.member["owner"] = "no such user"
    (tmp_path / "opt").mkdir(mode=0o700)
    assert not machine.obstacles
    machine.member["install"]["version"] = "3.6.17"
    assert f"cannot enter {tmp_path}/opt" in machine.obstacles
    machine.write("var")
    assert "/var is not a writable directory" in machine.obstacles


@pytest.mark.parametrize(("uid", "gid", "bit"), [(7, 0, 0o100), (0, 8, 0o010), (0, 0, 0o001)])
def test_one_bit_of_a_mode_admits_etcds_user(monkeypatch, uid, gid, bit):
    def can_enter(mode):
        status = SimpleNamespace(st_uid=uid, st_gid=gid, st_mode=mode)
        return storage_obstacles.can_enter("etcd", SimpleNamespace(stat=lambda: status))

    monkeypatch.setattr("pwd.getpwnam", lambda _: SimpleNamespace(pw_uid=7, pw_gid=8))
    monkeypatch.setattr("os.getgrouplist", lambda _, group: [group])
    assert can_enter(bit)
    assert not can_enter(0o777 - bit)
