"""A seed gives only the first state. tests/machines/events.py shows that with real cloud-init."""

from __future__ import annotations

import json

import pytest

from imagegen.base.yaml import load_trusted_yaml
from imagegen.documents import guest
from imagegen.documents.cloud_init_marks import MARKS
from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from imagegen.pki.issue import issue_pki
from tests.conftest import NOW, make_cluster
from tests.documents.rendered import files_in
from tests.helpers.guest_root import GuestRoot

SPEC = "cluster: c\nmembers: [{name: a, address: 10.0.0.1, generation: 1}]\n"
PLAIN = f"{SPEC}first_boot: plain\n"
#: With these settings, bootcmd may run before etcd's data is mounted.
LATE_DISKS = (
    "data_disk: {device: /dev/vdb}\n",
    "extra_user_data: {mounts: [[/dev/vdb, /var/lib/etcd, ext4, nofail]]}\n",
)
KEY, DATA = "/etc/etcd/peer-key.pem", "/var/lib/etcd/member/wal/0.wal"
MEMBER = make_cluster(SPEC).members[0]
FINISHED = guest.get_finished_path(MEMBER.instance_id)


def render(spec: str) -> str:
    cluster = make_cluster(spec)
    pki = issue_pki(cluster, stored=None, now=NOW).pki
    return render_node(cluster, cluster.members[0], pki, Templates()).user_data


def format_result(state: str) -> str:
    ids = {"instance_id": MEMBER.instance_id, "member_id": f"{MEMBER.member_id:x}"}
    return json.dumps(ids | {"state": state}, indent=2)


def create_machine(folder, spec: str, files: dict[str, str]) -> GuestRoot:
    """Return a machine that has booted from a seed, and whose cloud-init has forgotten that."""
    root = GuestRoot(folder)
    root.add_program("systemctl", 'echo "$*" >>/dev/calls')
    written = {path: file["content"] for path, file in files_in(render(spec)).items()}
    for path, text in (written | files).items():
        root.write(path, root.relocate(text))
    return root


def boot(root: GuestRoot, spec: str) -> bool:
    """Run a seed's bootcmd. Return whether cloud-init would then write its files."""
    root.run_commands(load_trusted_yaml(render(spec))["bootcmd"])
    return not root.locate(f"{MARKS}/config_write_files").exists()


@pytest.mark.parametrize(
    ("spec", "files"),
    [
        (SPEC, {FINISHED: ""}),  # its data disk is not mounted yet
        (SPEC, {guest.RESULT: format_result("starting"), DATA: ""}),
        (SPEC, {guest.RESULT: format_result("refused")}),
        (PLAIN, {FINISHED: ""}),
        (PLAIN, {DATA: ""}),
    ],
)
def test_a_member_that_has_run_keeps_its_files(spec, files, tmp_path):
    root = create_machine(tmp_path, spec, files | {KEY: "renewed"})
    assert [boot(root, spec), boot(root, spec)] == [False, False]
    assert root.locate(KEY).read_text() == "renewed"


@pytest.mark.parametrize(
    ("spec", "files"),
    [(SPEC + LATE_DISKS[0], {guest.RESULT: format_result("healthy")}), (PLAIN, {DATA: ""})],
)
def test_a_new_generation_is_applied_and_removes_nothing(spec, files, tmp_path):
    root = create_machine(tmp_path, spec, files | {FINISHED: ""})
    assert not boot(root, spec)
    assert boot(root, spec.replace("generation: 1", "generation: 2"))
    assert root.locate(guest.ETCD_DEFAULTS).exists()


@pytest.mark.parametrize("spec", [SPEC, PLAIN])
def test_a_machine_without_data_starts_clean(spec, tmp_path):
    first = SPEC + (
        "renewal: {}\npki: {directory: /etc/first}\n"
        "data_disk: {device: /dev/vdb, mount_point: /srv/my-disk}\n"
    )
    state = {guest.GATE: "", guest.RESULT: format_result("waiting"), "/etc/motd": "of the site"}
    root = create_machine(tmp_path, first, state)
    assert boot(root, spec)
    files = [path for path in tmp_path.glob("[euv]*/**/*") if path.is_file()]
    assert [path.name for path in files if path.read_text()] == ["motd"]
    assert not root.locate(guest.GATE).exists()
    stopped = root.locate("/dev/calls").read_text().split()
    assert {"etcd.service", "imagegen-renewal.timer", r"srv-my\x2ddisk.mount"} <= set(stopped)


def test_a_foreign_seed_removes_nothing_from_a_machine_with_data(tmp_path):
    root = create_machine(tmp_path, f"{SPEC}renewal: {{}}\n", {DATA: ""})
    boot(root, SPEC.replace("name: a", "name: b"))
    assert root.locate(guest.RENEWAL_TIMER).exists()


@pytest.mark.parametrize("disk", LATE_DISKS)
def test_a_foreign_seed_removes_nothing_before_the_data_is_mounted(disk, tmp_path):
    root = create_machine(tmp_path, SPEC + disk, {FINISHED: ""})
    boot(root, SPEC.replace("name: a", "name: b"))
    assert root.locate(guest.ETCD_DEFAULTS).exists()
