"""Which seeds a machine takes. tests/machines/later_seeds.py shows that with real cloud-init."""

import json
from dataclasses import replace
from functools import cache

import pytest

from imagegen.base.yaml import load_trusted_yaml
from imagegen.documents import guest
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.inspection.seed.write_files import decode_content
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Role
from imagegen.pki.sign import update_crls
from tests.conftest import NOW, make_cluster, require_program
from tests.docs.pages import list_shell_lines, read_section
from tests.helpers.command import tree
from tests.helpers.guest_root import GuestRoot
from tests.helpers.releases import install_section

SPEC = "cluster: c\nmembers: [{name: a, address: 10.0.0.1, generation: 1}]\n"
NEXT, OTHER = SPEC.replace("generation: 1", "generation: 2"), SPEC.replace("name: a", "name: b")
PLAIN, RELEASE = "first_boot: plain\n", install_section("3.6.17")
KEY, DATA = "/etc/etcd/peer-key.pem", "/var/lib/etcd/member"
both_kinds = pytest.mark.parametrize("kind", ["", PLAIN], ids=["guarded", "plain"])


@cache
def render(spec, *, revoked=0, token="a/b", templates=None):
    cluster = make_cluster(spec)
    cluster = replace(cluster, identity=replace(cluster.identity, token=token, store_id=token))
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    if revoked:
        serials = dict.fromkeys(range(1, revoked + 1), NOW)
        pki = update_crls(pki, {Role.SERVER: serials}, cluster="c", now=NOW)
    node = render_node(cluster, cluster.members[0], pki, templates or Templates())
    return load_trusted_yaml(node.user_data)


class Machine(GuestRoot):
    def offer(self, seed) -> bool:
        """Run bootcmd with a new instance-id. Return whether cloud-init would write the files."""
        self.run_commands([f"rm -rf {guest.MARKS}; mkdir -p {guest.MARKS}"])
        self.run_commands(["\n".join(seed["bootcmd"])])
        return "write_files" not in self.skipped

    def take(self, seed) -> None:
        assert self.offer(seed)
        for file in seed["write_files"]:
            content = self.relocate(decode_content(file).decode("latin-1"))
            self.write(file["path"], "").write_text(content, encoding="latin-1")
        self.run_commands([command for command in seed["runcmd"] if guest.TAKEN in command])

    def serve(self, seed) -> None:
        self.take(seed)
        assert self.call("note_start") == self.call("note_ready") == 0
        self.locate(DATA).mkdir(parents=True)
        self.write(KEY, "renewed")

    def call(self, function: str) -> int:
        return self.run(
            f"set -a; . /etc/default/etcd; sh {guest.SEED_SCRIPT} {function}"
        ).returncode

    @property
    def skipped(self) -> set[str]:
        marks = self.locate(guest.MARKS).glob("*")
        return {mark.name.removeprefix("config_") for mark in marks}


@pytest.fixture
def machine(tmp_path):
    machine = Machine(tmp_path)
    machine.add_program("systemctl", 'echo "$*" >>/dev/calls')
    for name, script in {"findmnt": "echo /", "mount": "exit 1", "sync": ""}.items():
        machine.add_program(name, script)
    machine.write("/sys/class/net/eth0/address", "52:54:00:00:00:01\n")
    machine.write("/usr/lib/python3/dist-packages/cloudinit/config/cc_timezone.py", "")
    return machine


@both_kinds
def test_a_member_that_has_run_keeps_its_files_but_gets_lost_mounts_back(machine, kind):
    machine.serve(seed := render(SPEC + kind))
    assert not machine.offer(seed)
    assert machine.locate(KEY).read_text() == "renewed"
    assert not {"mounts", "timezone"} & machine.skipped
    # Azure's datasource unlinks some marks.
    assert all(mark.is_file() for mark in machine.locate(guest.MARKS).iterdir())
    machine.write("/etc/fstab", "a /b ext4 comment=cloudconfig")
    machine.offer(seed)
    assert "mounts" in machine.skipped


@both_kinds
def test_only_a_higher_generation_is_applied(machine, kind):
    machine.serve(render(NEXT + kind))
    assert not machine.offer(render(SPEC + kind))
    assert machine.offer(render(NEXT.replace("generation: 2", "generation: 10") + kind))
    assert machine.locate(guest.ETCD_DEFAULTS).exists()


def test_a_finished_seed_does_not_stop_etcd_if_its_record_is_lost(machine):
    machine.serve(seed := render(SPEC))
    machine.write(guest.get_finished_path(machine.locate(guest.TAKEN).read_text().strip()), "")
    machine.locate(guest.TAKEN).unlink()
    assert not machine.offer(seed)
    assert "disable" not in machine.locate("/dev/calls").read_text()


def test_a_higher_generation_does_not_undo_a_revocation(machine):
    require_program("openssl")
    machine.serve(render(SPEC, revoked=2))
    assert [machine.offer(render(NEXT, revoked=n)) for n in range(3)] == [False, False, True]


@both_kinds
def test_a_wrong_seed_changes_nothing(machine, kind):
    machine.serve(render(SPEC + kind))
    before, site = tree(machine.locate("/etc")), "extra_user_data: {bootcmd: [touch /etc/site]}"
    for seed in (render(OTHER + kind + site), render(NEXT + kind + site, token="other")):
        assert not machine.offer(seed)
        assert "timezone" in machine.skipped
    assert tree(machine.locate("/etc")) == before


@pytest.mark.parametrize(("program", "script"), [("systemctl", "exit 1"), ("findmnt", "echo /new")])
def test_data_may_be_on_a_missing_mount_or_below_a_new_one(machine, program, script):
    machine.serve(render(SPEC))
    machine.locate(DATA).rmdir()
    machine.add_program(program, script)
    assert not machine.offer(render(OTHER))


@both_kinds
def test_a_skipped_seed_is_applied_once_the_data_is_gone(machine, kind):
    machine.serve(render(SPEC + kind))
    seed = render(OTHER + kind)
    assert not machine.offer(seed)
    machine.locate(DATA).rmdir()
    machine.run_commands(seed["bootcmd"])
    assert not machine.skipped


def test_the_private_mounts_of_etcds_unit_do_not_count(machine):
    machine.add_program("findmnt", 'case $* in *"-N 1"*) echo /;; *) echo /var/lib/etcd; esac')
    machine.serve(render(SPEC))
    machine.add_program("findmnt", "echo /")
    machine.locate(DATA).rmdir()
    assert machine.offer(render(OTHER))


@both_kinds
def test_a_machine_without_data_loses_only_what_its_seed_has_written(machine, kind):
    first = "renewal: {}\npki: {directory: /etc/first}\n"
    first += "data_disk: {device: /dev/vdb, mount_point: /srv/my-disk}\n"
    machine.take(render(SPEC + RELEASE + first))
    others = {"/etc/imagegen/notes", f"{guest.ETCD_UNIT}.d/20-after-imagegen.conf"}
    others.add("/opt/etcd/3.6.17/etcd")
    for path in (*others, guest.GATE, guest.RESULT):
        machine.write(path, "text")
    machine.add_program("apt-mark", "echo apt-mark >>/dev/calls")
    assert machine.offer(render(OTHER + kind))
    root = machine.locate("/")
    files = (path for path in root.glob("[eouv]*/**/*") if path.is_file() and path.read_text())
    left = {f"/{path.relative_to(root)}" for path in files}
    assert left == {*others, guest.HOSTS, guest.HOSTNAME, guest.PURGE_GUARD}
    calls = machine.locate("/dev/calls").read_text().split()
    assert {"etcd.service", "imagegen-renewal.timer", r"srv-my\x2ddisk.mount"} <= set(calls)
    assert "apt-mark" not in calls


@pytest.mark.parametrize("first", ["", RELEASE], ids=["package", "release"])
def test_the_unit_of_an_image_stays(machine, first):
    unit = machine.write(guest.ETCD_UNIT, "of the image")
    machine.take(render(SPEC + first))
    assert machine.offer(render(OTHER))
    assert unit.exists()


def test_the_start_check_of_a_later_generation_knows_that_the_cluster_has_run(machine):
    machine.serve(render(SPEC))
    first = json.loads(machine.locate(guest.CONFIG).read_text())
    machine.locate(DATA).rmdir()
    machine.take(render(NEXT))
    [served] = machine.locate(guest.STATE_DIRECTORY).glob("served-*")
    marks = json.loads(machine.locate(guest.CONFIG).read_text())["data_marks"]
    assert marks == [str(served), first["finished"]]


def test_a_plain_member_does_not_form_its_cluster_again(machine):
    machine.serve(render(SPEC + PLAIN))
    assert machine.call("may_start") == 0
    machine.locate(DATA).rmdir()
    machine.take(render(NEXT + PLAIN))
    assert machine.call("may_start") == 1
    assert "may_start" in machine.locate(guest.SEED_DROPIN).read_text()
    machine.take(render(SPEC + PLAIN, token="other"))
    assert machine.call("may_start") == 0


def test_a_plain_member_repeats_only_the_commands_of_the_site(machine):
    commands = render(f"{SPEC}{PLAIN}extra_user_data: {{runcmd: [echo site >>/dev/calls]}}")[
        "runcmd"
    ]
    machine.add_program("etcd", "")
    machine.run_commands(["\n".join(commands)] * 2)
    calls = machine.locate("/dev/calls").read_text()
    assert (calls.count("restart"), calls.count("site")) == (1, 2)


@both_kinds
@pytest.mark.parametrize("script", ["", "offer() {", "\0\0"])
def test_a_seed_is_repeated_until_it_is_on_the_disk(machine, kind, script):
    machine.take(seed := render(SPEC + kind))
    mark = machine.write(f"{guest.MARKS}/config_write_files", "")
    machine.run_commands(seed["bootcmd"])
    assert mark.exists()
    machine.write(guest.TAKEN, "")
    machine.write(guest.SEED_SCRIPT, script)
    machine.run_commands(seed["bootcmd"])
    assert not mark.exists()


@pytest.mark.parametrize("kind", [PLAIN, "authentication: true\n"])
def test_bootcmd_is_short(kind):
    site = "extra_user_data: {package_reboot_if_required: true}"
    [command] = render(NEXT + kind + RELEASE + site)["bootcmd"]
    assert len(command.splitlines()) <= 13  # YAML adds two


def test_the_console_does_not_call_an_equal_generation_newer(machine):
    machine.serve(render(SPEC))
    machine.write(guest.TAKEN, "from-before-a-restore-g1\n")
    assert not machine.offer(render(SPEC))
    assert "this seed is not newer" in machine.locate(guest.CONSOLE).read_text()


@both_kinds
def test_the_manuals_steps_free_a_machine_and_keep_each_copy_of_its_data(machine, kind):
    machine.add_program("sudo", '"$@"')
    steps = list(list_shell_lines(read_section("seeds", "Use a machine again")))
    for token in ("first", "second"):
        machine.serve(render(SPEC + kind, token=token))
        machine.write(f"{DATA}/db", token)
        machine.run_commands(steps * 2)
    copies = machine.locate(DATA).parent.glob("member.old*/db")
    assert sorted(file.read_text() for file in copies) == ["first", "second"]


@both_kinds
def test_a_platforms_copy_of_the_user_data_becomes_private(machine, kind):
    copy = machine.write(f"{guest.SEED_COPIES}/nocloud-net/user-data", "keys")
    copy.chmod(0o644)
    machine.serve(render(SPEC + kind))
    assert copy.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("text", "is_detachable", "stays"),
    [
        ("policy: enabled", True, False),
        ("datasource: NoCloud # not disabled", True, False),
        ("policy: search,found=all,notfound=enabled", True, False),
        ("policy: 'enabled,notfound=disabled'", True, False),
        ("policy: report", True, False),
        ("policy: disabled\npolicy: enabled", True, False),
        ("datasource: # none", True, True),
        ("policy: enabled", False, True),
        ("policy: disabled", True, True),
        ("datasource: NoCloud\npolicy: disabled", True, True),
        ("# policy: enabled\npolicy: search,notfound=disabled", True, True),
    ],
)
def test_only_a_file_that_forces_cloud_init_to_run_is_set_aside(
    machine, text, is_detachable, stays
):
    file = machine.write(guest.DS_IDENTIFY, text)
    if is_detachable:
        machine.write(guest.DATASOURCES, "")
    machine.serve(render(SPEC))
    assert (file.exists(), file.with_suffix(".cfg.off").exists()) == (stays, not stays)
    # `apply` would fail with any other status.
    assert machine.call("keep_network") == machine.call("hide_seed") == 0


@both_kinds
def test_etcd_stops_before_a_newer_seed_replaces_its_files(machine, kind):
    machine.serve(render(SPEC + kind))
    calls = machine.write("/dev/calls", "")
    assert machine.offer(render(NEXT + kind))
    assert "disable --now etcd.service" in calls.read_text()


def test_a_second_run_does_not_bring_back_the_first_keys_of_a_plain_member(machine):
    machine.serve(seed := render(SPEC + PLAIN))
    machine.offer(seed)
    [key] = (file for file in seed["write_files"] if file["path"] == KEY)
    assert ("write_files_deferred" if key.get("defer") else "write_files") in machine.skipped


def test_a_start_records_the_mac_addresses_that_tell_the_machine_from_a_clone(machine):
    machine.serve(render(SPEC))
    _, *addresses = machine.locate(f"{guest.STATE_DIRECTORY}/ran").read_text().splitlines()
    assert addresses == ["52:54:00:00:00:01"]
