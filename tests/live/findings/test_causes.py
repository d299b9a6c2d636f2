"""`status --ssh` names the cause on the machine of a member that does not serve."""

import json
import shutil

from imagegen.documents import guest

PANIC = b"panic: tocommit(31) is out of range [lastIndex(12)]. Was the raft log corrupted?\n"
LEASE = b"192.0.2.1 dev ens18 src 192.0.2.201 uid 1000 \\    cache\n"


def find(cluster) -> dict[str, dict]:
    """Return the findings by their kinds, the first one first."""
    report = json.loads(cluster.try_imagegen("status", "--ssh", "--json").stdout)
    return {finding["kind"]: finding for finding in report["problems"]}


def test_a_lease_is_named_with_its_file_only_if_the_member_is_cut_off(simulated):
    simulated["b"].write("/routes", LEASE)
    simulated["b"].write("/etc/network/interfaces", b"iface ens18 inet dhcp\n")
    assert "source-address" not in find(simulated)
    simulated["b"].server.connected = False
    finding = find(simulated)["source-address"]
    assert "192.0.2.201" in finding["what"]
    assert "/etc/network/interfaces" in finding["hint"]


def test_a_first_boot_that_never_started_is_named_once_cloud_init_has_finished(simulated):
    simulated.stop("b")
    for module in ("write_files", "scripts_user"):
        simulated["b"].write(f"{guest.MARKS}/config_{module}", b"")
    assert "never-started" not in find(simulated)
    simulated["b"].write("/var/lib/cloud/instance/boot-finished", b"")
    findings = find(simulated)
    assert findings["never-started"]["what"].endswith("runcmd")
    assert "firewall" not in findings["unreachable"]["hint"]


def test_an_old_disk_is_replaced_only_if_the_others_have_a_quorum(simulated):
    simulated.stop("b")
    simulated["b"].write("/journal", PANIC)
    assert "member replace" in find(simulated)["old-disk"]["hint"]
    simulated.stop("c")
    assert "member replace" not in find(simulated)["old-disk"]["hint"]


def test_an_earlier_crash_is_not_evidence(simulated):
    simulated.stop("b")
    simulated["b"].write("/journal", PANIC + b'{"msg": "closed etcd server"}\n')
    assert "old-disk" not in find(simulated)


def test_a_copy_of_the_data_is_moved_only_while_its_owner_serves(simulated):
    simulated.stop("b")
    simulated["b"].write(f"{guest.STATE_DIRECTORY}/ran", b"/ /var/lib/etcd c token\n")
    for path in (guest.ETCD_DEFAULTS, guest.STAMP):
        simulated["b"].write(path, simulated["c"].server.locate(path).read_bytes())
    findings = find(simulated)
    assert "mv -T /var/lib/etcd/member" in findings["foreign-data"]["hint"]
    assert "old-store" not in findings
    simulated.stop("c")
    assert "mv " not in find(simulated)["foreign-data"]["hint"]


def test_a_scrubbed_member_ignores_another_generation(simulated):
    simulated["b"].write(guest.get_finished_path("b-0123456789abcdef-g7"), b"")
    assert "ignored-seed" not in find(simulated)
    simulated["b"].write(guest.CLOUD_INIT_OFF, b"")
    assert guest.CLOUD_INIT_OFF in find(simulated)["ignored-seed"]["hint"]


def test_any_other_failure_shows_the_log_without_control_characters(simulated):
    simulated.stop("b")
    fatal = json.dumps({"level": "fatal", "msg": "cannot listen", "error": "\x1b[2Jin use"})
    simulated["b"].write("/journal", f"{fatal}\n1\n2\n3\nexited\n".encode())
    hint = find(simulated)["unreachable"]["hint"]
    assert "cannot listen:  [2Jin use\n  2\n  3\n  exited\n" in hint
    assert "imagegen diff" not in hint
    assert "systemctl start etcd" in hint


def test_an_image_that_writes_no_files_is_named(simulated):
    simulated.stop("b")
    simulated["b"].write(f"{guest.MARKS}/config_runcmd", b"")
    simulated["b"].write("/var/lib/cloud/instance/boot-finished", b"")
    assert "never-started" not in find(simulated)
    simulated["b"].write(guest.ETCD_DEFAULTS, b"# ETCD_NAME=\n")
    assert "write_files" in find(simulated)["never-started"]["what"]


def test_the_machine_of_a_replaced_member_is_told_how_to_take_its_seed(simulated):
    simulated["b"].write(guest.get_finished_path("b-0123456789abcdef-g1"), b"")
    simulated["b"].write(guest.CLOUD_INIT_OFF, b"")
    simulated.stop("b")
    simulated.etcd.pass_time(30)
    simulated.imagegen("member", "replace", "cluster.yaml", "b")
    hint = find(simulated)["old-disk"]["hint"]
    assert f"member.replaced && sudo rm {guest.CLOUD_INIT_OFF}" in hint
    shutil.rmtree(simulated["b"].server.disk / "var/lib/etcd/member")
    assert "ignored-seed" in find(simulated)
