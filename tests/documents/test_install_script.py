"""install.sh on a machine that belongs to someone else."""

import json
import os
import shutil
import socket
import sys
from dataclasses import replace

import pytest

from imagegen.cluster.identity import JoinedMember
from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.inspection.seed.write_files import decode_content
from imagegen.on_member.firstboot import system_obstacles
from imagegen.pki.issue import issue_pki
from tests.conftest import NOW, make_cluster, require_program
from tests.documents.rendered import files_in
from tests.helpers.command import tree
from tests.helpers.guest_root import GuestRoot
from tests.helpers.releases import install_section

#: Each process of the suite has its own address, because one test listens there.
ADDRESS = f"127.9.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
SPEC = f"cluster: c\ndistribution: debian-13\nmembers: [{{name: a, address: {ADDRESS}}}]\n"
WAL = "/var/lib/etcd/member/wal/0.wal"
PROGRAMS = (
    *("base64", "cat", "chmod", "cp", "find", "grep", "mkdir", "mv", "rm", "rmdir"),
    *("readlink", "sh", "sha256sum", "sort", "true"),
)
RELEASE, DISK = install_section("3.6.17"), "data_disk: {device: /dev/sdb}\n"


def render(spec=SPEC, **identity):
    cluster = make_cluster(spec)
    cluster = replace(
        cluster, identity=replace(cluster.identity, stamps={"a": ("01",)}, **identity)
    )
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return render_node(cluster, cluster.members[0], pki, Templates())


@pytest.fixture(scope="module")
def node():
    return render()


class Machine(GuestRoot):
    def install(self, node, *arguments):
        script = node.render_install_script().replace("/usr/bin/python3 -I -", "python3 -I -")
        return self.run(script.replace('"root", "/")', '"root", os.getcwd())'), *arguments)

    @property
    def files(self):
        return {name: tree(self.locate(name)) for name in ("etc", "usr", "var")}

    @property
    def calls(self):
        return self.locate("/run/calls").read_text()

    def assert_refuses(self, node, words):
        before = self.files, self.calls
        done = self.install(node)
        assert (done.returncode, words in done.stderr) == (1, True), done.stderr
        assert (self.files, self.calls) == before
        return done.stderr

    def uninstall(self):
        return self.run(f"sh {guest.UNINSTALL_SCRIPT}")


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = Machine(tmp_path)
    machine.write("/etc/os-release", 'ID=debian\nVERSION_ID="13"\n')
    for path in ("/run/systemd/system/a", "/run/calls", "/usr/a", "/var/a"):
        machine.write(path, "")
    for name, script in {"id": "echo 0", "ip": "", "lsblk": "", "sync": "", "wipefs": ""}.items():
        machine.add_program(name, script)
    machine.add_program(
        "systemctl",
        "case $1 in show) echo LoadState=not-found;; is-active) exit 3;;"
        ' *) echo "$*" >>/run/calls; esac',
    )
    for name in PROGRAMS:
        machine.locate(f"/bin/{name}").symlink_to(require_program(name))
    machine.locate("/bin/python3").symlink_to(os.path.realpath(sys.executable))
    monkeypatch.setenv("PATH", str(machine.locate("/bin")))
    for name in ("/etc", "/usr", "/var"):  # whatever the umask is
        machine.locate(name).chmod(0o755)
    return machine


def test_it_writes_the_files_of_user_data_except_those_of_the_owner(machine, node, tmp_path):
    before = machine.files
    assert machine.install(node, "check").returncode == 0
    assert machine.files == before
    assert machine.install(node).returncode == 0
    for path, file in files_in(node.user_data).items():
        written = machine.locate(path)
        if path in (guest.HOSTS, guest.HOSTNAME, *guest.SEED_FILES):
            assert not written.exists()
            continue
        assert written.stat().st_mode & 0o777 == int(file.get("permissions", "644"), 8)
        if path not in (guest.CONFIG, guest.PROGRAM, guest.INSTALL_SCRIPT):
            assert written.read_bytes().replace(bytes(tmp_path), b"") == decode_content(file)
    unit = "imagegen-firstboot.service"
    assert machine.calls.splitlines() == [f"enable --quiet {unit}", f"restart {unit}"]


@pytest.mark.parametrize(
    ("path", "content", "words"),
    [
        ("/etc/os-release", "ID=ubuntu\nVERSION_ID=24.04", "ubuntu-24.04"),
        ("/var/lib/etcd/default/member/snap/db", "", "adopt"),
        ("/var/lib/etcd/notes", "", "not empty"),
        ("/etc/default/etcd", "", "adopt"),
        ("/etc/etcd/server-key.pem", "", "adopt"),
        ("/etc/kubernetes/manifests/etcd.yaml", "", "adopt"),
        ("/proc/7/comm", "etcd\n", "adopt"),
        ("/etc/etcd/client-crl.der", "", "would replace"),
        ("/etc/systemd/system/etcd.service.d/old.conf", "ExecStart=", "old.conf"),
        ("/etc/etcd", "", "not a writable directory"),
        ("/etc/fstab", "LABEL=a /var/lib/etcd/ ext4 nofail", "is not mounted"),
        ("/etc/fstab", "LABEL=a /var/lib ext4 nofail", "is not mounted"),
    ],
)
def test_a_machine_with_this_file_is_refused(machine, node, path, content, words):
    machine.write(path, machine.relocate(content))
    machine.assert_refuses(node, words)


@pytest.mark.parametrize(
    ("program", "script", "words"),
    [
        ("id", "echo 1000", "root"),
        ("python3", "exit 1", "3.9"),
        ("etcd", "", "adopt"),
        ("dpkg-query", "echo postgresql half-configured", "dpkg --audit"),
        ("systemctl", "echo LoadState=masked", "adopt"),
    ],
)
def test_a_machine_with_this_program_is_refused(machine, node, program, script, words):
    machine.locate(f"/bin/{program}").unlink(missing_ok=True)
    machine.add_program(program, script)
    machine.assert_refuses(node, words)


def test_a_machine_without_systemd_is_refused(machine, node):
    shutil.rmtree(machine.locate("/run/systemd"))
    machine.assert_refuses(node, "systemd")


def test_another_address_is_refused(machine):
    machine.assert_refuses(render(SPEC.replace(ADDRESS, "203.0.113.77")), "203.0.113.77")


def test_another_architecture_is_refused(machine):
    other = "arm64" if os.uname().machine == "x86_64" else "amd64"
    machine.assert_refuses(render(SPEC + install_section("3.6.17").replace("amd64", other)), other)


def test_the_log_of_another_etcd_is_refused(machine):
    machine.write("/var/lib/etcd/wal/0.wal", "")
    machine.assert_refuses(
        render(SPEC + "etcd: {wal_directory: /var/lib/etcd/wal}"), "another etcd"
    )


def test_an_image_without_its_etcd_is_refused(machine):
    machine.assert_refuses(render(SPEC + "install: {mode: preinstalled}"), "not installed")


@pytest.mark.parametrize("port", [2379, 2380])
def test_a_port_in_use_is_refused(machine, node, port):
    with socket.create_server((ADDRESS, port)):
        machine.assert_refuses(node, f"port {port}")


def test_an_old_script_neither_undoes_a_renewal_nor_starts_an_empty_member(machine, node):
    machine.install(node)
    for path in (WAL, "/etc/etcd/server.pem", guest.get_finished_path(node.member.instance_id)):
        machine.write(path, "newer")
    before = machine.files, machine.calls
    assert "already installed" in machine.install(node).stdout
    assert (machine.files, machine.calls) == before
    machine.assert_refuses(render(store_id="other", token="other"), "has the data")
    shutil.rmtree(machine.locate("/var/lib/etcd"))
    machine.assert_refuses(node, "has run before")


def test_a_waiting_machine_keeps_its_newer_files(machine, node):
    machine.install(node)
    machine.write(guest.STAMP, "02\n")
    machine.assert_refuses(node, "newer files")


def test_the_script_of_a_replaced_member_does_not_undo_its_replacement(machine, node):
    earlier = (node.member.member_id,)
    joined = JoinedMember(member_id=7, members=(), replaced_count=1, earlier_ids=earlier)
    assert machine.install(render(joined={"a": joined})).returncode == 0
    machine.assert_refuses(node, "newer files")


def test_a_member_that_first_boot_has_refused_stays_refused(machine, node):
    machine.install(node)
    result = {"instance_id": node.member.instance_id, "state": "refused"}
    machine.write(guest.RESULT, json.dumps(result))
    machine.assert_refuses(node, "has run before")


def test_a_machine_without_data_takes_a_new_cluster_but_does_not_go_back(machine, node):
    machine.install(node)
    for path in (guest.RESULT, guest.GATE, guest.get_finished_path(node.member.instance_id)):
        machine.write(path, "{}")
    new = render(store_id="other", token="other")
    assert machine.install(new).returncode == 0
    assert new.member.instance_id in machine.locate(guest.CONFIG).read_text()
    assert "disable --now --no-reload etcd.service" in machine.calls
    assert not machine.locate(guest.GATE).exists()
    machine.assert_refuses(node, "newer files")


@pytest.mark.sampled(3)
@pytest.mark.parametrize("step", range(1, 18))
def test_an_interrupted_script_continues(machine, node, step):
    count = f'printf x >>/run/steps; [ "$(cat /run/steps)" != {"x" * step} ] || kill -9 $PPID'
    machine.add_program("sync", count)
    assert machine.install(node).returncode in (-9, 128 + 9)  # the latter from a pipeline
    assert machine.install(node).returncode == 0
    assert not list(machine.locate("/").rglob("*.imagegen"))
    config = json.loads(machine.locate(guest.CONFIG).read_text())
    assert all(map(os.path.getsize, config["files"]))
    assert machine.calls.count("restart") == 1


def test_all_obstacles_to_a_release_are_reported_at_once(machine):
    machine.add_program("dpkg-query", "echo etcd-server config-files")
    for path in ("/usr/local/bin/etcdctl", "/opt/etcd/notes", "/var/lib/etcd/notes"):
        machine.write(path, "the owner's")
    machine.locate("/etc/etcd").mkdir(mode=0o700)
    refusal = machine.assert_refuses(render(SPEC + RELEASE), "apt-get purge etcd-server")
    for words in ("bin/etcdctl", "/opt/etcd", "not empty", "cannot enter"):
        assert words in refusal


def test_no_purge_is_advised_beside_data(machine):
    machine.add_program("dpkg-query", "echo etcd-server installed")
    machine.write(WAL, "")
    assert "apt-get purge" not in machine.assert_refuses(render(SPEC + RELEASE), "dpkg")


@pytest.mark.parametrize(
    ("files", "mount_point", "words"),
    [
        ({}, "", "0 disks match"),
        ({"/dev/sdb": "data"}, "", "not blank"),
        ({"/dev/sdb": "data"}, "/srv/postgresql", "is mounted at"),
        ({"/proc/mounts": "a /var/lib/etcd ext4"}, "", "does not need `data_disk`"),
    ],
)
def test_an_unfit_disk_is_refused(machine, files, mount_point, words):
    for path, text in files.items():
        machine.write(path, machine.relocate(text))
    machine.add_program("lsblk", f"echo {mount_point}")
    assert "wipefs" not in machine.assert_refuses(render(SPEC + DISK), words)


def test_an_address_that_only_binds_is_missing(machine, monkeypatch):
    monkeypatch.setattr(system_obstacles, "can_bind", lambda _: True)
    machine.add_program("ip", "echo 'eth0 UP 10.0.0.11/24 fd00::1/64 10.8.0.2 peer 10.8.0.1/32'")
    addresses = ["10.0.0.11", "fd00::1", "10.8.0.2", "10.0.0.1", "10.8.0.1"]
    missing = system_obstacles.find_missing_addresses({"addresses": addresses})
    assert [str(error).split(";")[0].split()[-1] for error in missing] == addresses[3:]


def test_an_etcd_in_a_pod_and_the_folder_of_a_restore_are_no_obstacles(machine, node):
    machine.write("/var/lib/etcd/before-1a/member/snap/db", "")
    machine.locate("/var/lib").chmod(0o755)
    for process, name in (("7", "etcd"), ("self", "python3")):
        folder = machine.write(f"/proc/{process}/comm", name).with_name("ns")
        folder.mkdir()
        (folder / "net").symlink_to(f"net:[{process}]")
    assert machine.install(node).stderr == ""


def test_the_wrong_script_is_suspected_on_a_running_member(machine, node):
    machine.install(node)
    machine.write(WAL, "")
    machine.write("/proc/7/comm", "etcd")
    refusal = machine.assert_refuses(render(store_id="other", token="other"), "is running here")
    assert ("right store" in refusal, "move" in refusal) == (True, False)


def test_a_member_that_starts_during_the_checks_is_left_alone(machine, node):
    machine.install(node)
    start = f"mkdir -p {WAL.rpartition('/')[0]}; : >{WAL}; echo LoadState=loaded"
    machine.add_program("systemctl", f"case $1 in show) {start};; *) echo $1 >>/run/calls; esac")
    calls = machine.calls
    done = machine.install(node)
    assert (done.returncode, done.stderr, machine.calls) == (0, "", calls)


def test_a_second_attempt_removes_the_first_but_not_the_owners_mount(machine, node):
    machine.write("/dev/sdb", "\0")
    assert machine.install(render(f"{SPEC}{RELEASE}{DISK}renewal: {{}}")).stderr == ""
    machine.write("/run/systemd/generator/var-lib-etcd.mount", "")
    assert machine.install(node).stderr == ""
    units = {path.name for path in machine.locate("/etc/systemd/system").iterdir()}
    assert units == {"etcd.service.d", "imagegen-firstboot.service"}
    assert "var-lib-etcd.mount" not in machine.calls
    machine.write("/run/calls", "")
    machine.install(node)
    assert "disable" not in machine.calls


def test_a_second_attempt_spares_the_owners_files_too(machine, node):
    machine.install(node)
    for path in ("/srv/data/notes", "/usr/local/bin/etcdctl"):
        machine.write(path, "")
    second = render(f"{SPEC}{RELEASE}etcd: {{data_directory: /srv/data}}")
    assert "bin/etcdctl" in machine.assert_refuses(second, "not empty")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("install", ["", RELEASE, "install: {mode: preinstalled}"])
def test_the_removal_leaves_the_data_and_what_was_there(machine, install):
    if "preinstalled" in install:
        machine.add_program("etcd", "")
        machine.write(guest.ETCD_DEFAULTS, "the owner's")
    node, before = render(SPEC + install), machine.files
    assert machine.install(node).stderr == ""
    for path in (WAL, guest.BACKUP_PASSWORD, guest.get_finished_path(node.member.instance_id)):
        machine.write(path, "later")
    assert "/var/lib/etcd" in machine.uninstall().stdout
    assert machine.files | {"var": {}} == before | {"var": {}}
    assert machine.locate(WAL).exists()
    shutil.rmtree(machine.locate("/var/lib/etcd"))
    machine.assert_refuses(node, "was uninstalled")
    assert machine.install(render(SPEC + install, store_id="other", token="other")).stderr == ""


def test_the_removal_refuses_while_etcd_runs(machine, node):
    machine.install(node)
    machine.add_program("systemctl", "echo MainPID=7")
    before = machine.files
    assert (machine.uninstall().returncode, machine.files) == (1, before)


def test_the_removal_keeps_the_owners_releases_and_hold(machine, node):
    program = machine.write("/opt/etcd/3.4.9/etcdctl", "")
    machine.locate("/opt/etcd/current").symlink_to("3.4.9")
    machine.add_program("apt-mark", 'echo etcd-server; echo "$1" >>/run/calls')
    assert (machine.install(node).stderr, machine.uninstall().stderr) == ("", "")
    assert (program.exists(), "unhold" in machine.calls) == (True, False)


def test_the_removal_deletes_only_by_name(machine, node):
    machine.install(node)
    owners = ["/opt/etcd/3.4.9/etcdctl", "/opt/etcd/3.4-last.db", "/opt/etcd/3.6.17/notes"]
    owners += ["/etc/imagegen/notes", f"{guest.ETCD_UNIT}.d/20-after-imagegen.conf"]
    from_upgrade = [guest.ETCD_UNIT, guest.OWN_UNIT, guest.OWN_RELEASES, "/opt/etcd/3.6.17/etcd"]
    paths = [*owners, *from_upgrade, f"{guest.ETCD_DEFAULTS}.dpkg-dist"]
    for path in paths:
        machine.write(path, "3.6.17\n")
    assert machine.uninstall().stderr == ""
    assert [path for path in paths if machine.locate(path).exists()] == owners


def test_a_first_boot_that_waits_is_stopped_before_its_file_changes(machine, node):
    machine.install(node)
    machine.write(guest.RESULT, '{"state": "waiting"}')
    machine.write(guest.ETCD_DEFAULTS, "# damaged\n")
    gate = machine.write(guest.GATE, "")
    assert machine.install(node).stderr == ""
    assert "stop imagegen-firstboot.service" in machine.calls
    assert not gate.exists()


@pytest.mark.slow
@pytest.mark.parametrize("has_seed", [False, True])
def test_the_removal_says_to_detach_a_seed(machine, node, has_seed):
    machine.install(node)
    if has_seed:
        machine.write(guest.TAKEN, "a-g1\n")
    assert ("Detach the seed" in machine.uninstall().stdout) is has_seed
