"""`status --ssh` names the cause on the machine of a member that does not serve."""

import json
import shutil
import subprocess
from datetime import UTC, datetime

import pytest

from imagegen.client.handshake import decode_certificates
from imagegen.documents import guest
from imagegen.etcd.destructive_advice import REUSE_MACHINE
from imagegen.health.findings.context import HIDDEN_DATA
from imagegen.health.findings.next_start import CHANGED_DIRECTORY
from imagegen.pki.pem import parse_certificates
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.hints.incidents import format_spec
from tests.helpers.command import append, edit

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


def test_a_wrong_source_is_named_if_it_breaks_only_one_link(simulated):
    simulated["b"].write("/routes", LEASE)
    simulated["b"].server.blocked = frozenset({simulated["c"].server.member_id})
    assert "192.0.2.201" in find(simulated)["source-address"]["what"]


def connect_from_another_address(simulated, settings: str = "") -> str:
    """Cut off member b, with these settings in the spec, and return the hint for its source."""
    simulated["b"].write("/routes", LEASE)
    simulated["b"].write("/etc/network/interfaces", b"iface ens18 inet dhcp\n")
    simulated["b"].server.connected = False
    edit(simulated.path, "name: b,", f"name: b, {settings}")
    return find(simulated)["source-address"]["hint"]


@pytest.mark.parametrize(
    "settings",
    [
        "nics: [{interface: ens18, addresses: [192.0.2.201/24]}],",
        "nics: [{interface: ens18, dhcp: true}],",
        "ssh_address: 192.0.2.201,",
    ],
)
def test_an_address_that_the_spec_asks_for_is_not_removed(simulated, settings):
    hint = connect_from_another_address(simulated, settings)
    assert "remove" not in hint.lower()
    steps = ("ip route replace", 'extra_addresses: ["192.0.2.201"]', "certs renew")
    assert sorted(steps, key=hint.index) == list(steps)


def test_a_source_is_wrong_until_the_member_presents_a_certificate_with_it(simulated):
    hint = connect_from_another_address(simulated, "extra_addresses: [192.0.2.201],")
    assert "extra_addresses" not in hint
    assert hint.index("ip route replace") < hint.index("certs renew")
    simulated["b"].server.connected = True
    simulated.imagegen("certs", "renew", "cluster.yaml", "--ssh", "--yes")
    simulated["b"].server.connected = False
    assert "source-address" not in find(simulated)


def test_a_source_is_compared_with_the_first_certificate_of_a_chain(simulated, monkeypatch):
    edit(simulated.path, "name: b,", "name: b, extra_addresses: [192.0.2.201],")
    simulated.imagegen("certs", "renew", "cluster.yaml", "--ssh", "--yes")
    issuers = parse_certificates(simulated["b"].server.locate("/etc/etcd/ca.pem").read_text())
    monkeypatch.setattr(
        "imagegen.health.probe.decode_certificates", lambda der: decode_certificates(der) + issuers
    )
    simulated["b"].write("/routes", LEASE)
    simulated["b"].server.connected = False
    assert "source-address" not in find(simulated)


@pytest.mark.parametrize(
    ("route", "next_hop"),
    [("via 10.1.0.1 dev b table 2", "via 10.1.0.1 onlink dev b"), ("dev b", "dev b")],
)
def test_the_routes_of_the_hint_are_those_of_the_member_s_own_address(simulated, route, next_hop):
    hint = connect_from_another_address(simulated)
    [command] = [line for line in hint.splitlines() if line.startswith(" ")]
    programs = f'ip() {{ echo "$3 from $5 {route} uid 0"; }}; sudo() {{ echo "$@"; }}'
    output = subprocess.check_output(["sh", "-c", f"{programs}; {command}"], text=True)
    own = simulated.spec.members[1].address
    assert output == f"ip route replace 192.0.2.1 src {own} {next_hop}\n"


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
    assert REUSE_MACHINE in findings["foreign-data"]["hint"]
    assert "old-store" not in findings
    simulated.stop("c")
    assert REUSE_MACHINE not in find(simulated)["foreign-data"]["hint"]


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
    assert "systemctl start --no-block etcd" in hint


def test_a_refused_start_suggests_a_hidden_directory_only_if_there_is_no_data(simulated):
    simulated.stop("b")
    simulated["b"].write("/journal", b"etcd.service: Skipped due to 'exec-condition'.\n")
    assert HIDDEN_DATA not in find(simulated)["unreachable"]["hint"]
    shutil.rmtree(simulated["b"].data / "member")
    assert HIDDEN_DATA in find(simulated)["unreachable"]["hint"]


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
    assert REUSE_MACHINE in hint
    shutil.rmtree(simulated["b"].server.disk / "var/lib/etcd/member")
    assert "ignored-seed" in find(simulated)


def note_start(machine) -> None:
    text = f"/ /var/lib/etcd {machine.server.name} token\n"
    machine.write(f"{guest.STATE_DIRECTORY}/ran", text.encode())


def test_a_replacement_that_has_taken_its_seed_is_told_of_the_old_data(simulated):
    simulated.stop("b")
    simulated.etcd.pass_time(30)
    assert REUSE_MACHINE in simulated.imagegen("member", "replace", "cluster.yaml", "b")
    assert "old-disk" not in find(simulated)
    simulated["b"].write("/journal", b"the member has been permanently removed from the cluster\n")
    assert REUSE_MACHINE in find(simulated)["old-disk"]["hint"]


def test_machines_that_skip_the_seeds_of_a_restore_are_led_to_one_procedure(simulated):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    options = ("--from-snapshot", "saved.db", "--new-cluster", "--force", "--offline")
    assert REUSE_MACHINE in simulated.imagegen("build", *options)
    [running] = find(simulated).values()
    assert (running["kind"], REUSE_MACHINE in running["hint"]) == ("abandoned-cluster", True)
    for name in simulated.names:
        simulated.stop(name)
        note_start(simulated[name])
    simulated["b"].write(guest.CLOUD_INIT_OFF, b"")
    findings = find(simulated)
    for kind in ("abandoned-cluster", "ignored-seed"):
        assert REUSE_MACHINE in findings[kind]["hint"]
    assert "systemctl start" not in str(findings)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--ssh",)], ids=["unfinished", "finished"])
def test_a_restore_in_place_does_not_ask_for_new_seeds(simulated, options):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes", *options)
    simulated.stop("b")
    note_start(simulated["b"])
    simulated["b"].write(guest.CLOUD_INIT_OFF, b"")
    assert REUSE_MACHINE not in str(find(simulated))


def test_a_directory_is_judged_by_the_last_start_and_not_by_the_spec(simulated):
    note_start(simulated["b"])
    append(simulated.path, "etcd: {data_directory: /var/lib/etcd/new}\n")
    assert not find(simulated)
    assert "on the member" not in simulated.imagegen("diff", "--ssh").lower()
    append(simulated["b"].server.locate(guest.ETCD_DEFAULTS), "ETCD_DATA_DIR=/var/lib/etcd/new\n")
    assert "back to /var/lib/etcd in" in find(simulated)["unsafe-setting"]["hint"]
    simulated.stop("b")
    assert "back to /var/lib/etcd in" in find(simulated)["unsafe-setting"]["hint"]


def test_no_hint_guesses_between_two_directories_in_which_etcd_has_run(simulated):
    machine = simulated["b"]
    shutil.copytree(machine.data, machine.server.locate("/srv/copy"))
    append(machine.server.locate(guest.ETCD_DEFAULTS), "ETCD_DATA_DIR=/srv/copy\n")
    machine.restart()
    machine.write(f"{guest.STATE_DIRECTORY}/ran", b"/ /srv/copy b token\n")
    hints = [find(simulated)["unsafe-setting"]["hint"], simulated.imagegen("diff", "--ssh")]
    simulated.stop("b")
    hints.append(find(simulated)["unsafe-setting"]["hint"])
    append(machine.server.locate(guest.ETCD_DEFAULTS), "ETCD_DATA_DIR=/var/lib/etcd\n")
    hints.append(find(simulated)["unsafe-setting"]["hint"])
    for hint in hints:
        assert "back to" not in hint
        assert CHANGED_DIRECTORY in hint


def test_a_member_that_the_check_at_start_stops_is_not_replaced(simulated):
    simulated.stop("b")
    simulated["b"].write("/journal", b"1f found data inconsistency with peers\n")
    findings = find(simulated)
    assert "--compare-data" in findings["data-differs"]["hint"]
    assert "member replace" not in str(findings)
    simulated.stop("c")
    simulated["c"].write("/journal", b"2f found data inconsistency with peers\n")
    assert "stop etcd` on a," in find(simulated)["data-differs"]["hint"]


def test_an_etcd_that_is_older_than_its_cluster_is_named(simulated):
    simulated.stop("b")
    end = b"closed etcd server\nincompatible with current running cluster\n"
    simulated["b"].write("/journal", end)
    assert "versions" not in find(simulated)
    simulated["b"].write("/journal", b"remote member is not compatible; too high\n" + end)
    assert "the other members run 3.5" in find(simulated)["versions"]["what"]


def test_the_only_copy_of_a_members_data_stays_although_the_others_serve(tmp_path):
    cluster = SimulatedCluster(
        tmp_path, format_spec("abcde"), now=datetime.now(UTC)
    ).install_seeds()
    for name in "bc":
        cluster.stop(name)
    cluster["b"].write(f"{guest.STATE_DIRECTORY}/ran", b"/ /var/lib/etcd c token\n")
    assert REUSE_MACHINE not in find(cluster)["foreign-data"]["hint"]


@pytest.mark.parametrize("kind", ["abandoned-cluster", "wrong-token"])
def test_a_machine_that_went_back_to_before_a_restore_is_replaced(simulated, tmp_path, kind):
    disk = simulated["b"].server.disk
    note_start(simulated["b"])
    shutil.copytree(disk, tmp_path / "earlier")
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes", "--ssh")
    simulated.stop("b")
    shutil.copytree(tmp_path / "earlier", disk, dirs_exist_ok=True)
    if kind == "wrong-token":
        simulated.start("b")
        simulated["b"].server.foreign_members = simulated.etcd.state.members
    hint = find(simulated)[kind]["hint"]
    assert "member replace" in hint
    assert REUSE_MACHINE not in hint


def test_a_rescue_uses_ssh_if_status_does(simulated):
    simulated.stop("b")
    simulated.etcd.pass_time(30)
    assert "rescue cluster.yaml --ssh FILE" in simulated.imagegen("status", "--ssh", status=1)


def test_a_data_disk_that_is_not_mounted_is_named(simulated):
    simulated.stop("b")
    refusal = b"imagegen: b: failed: the data disk is not mounted at /srv/etcd (attach it)\n"
    simulated["b"].write("/journal", refusal + b"etcd.service: Failed with result\n" * 4)
    findings = json.loads(simulated.try_imagegen("status", "--ssh", "--json").stdout)["problems"]
    assert "/srv/etcd" in findings[0]["what"]
    assert "imagegen diff" in findings[0]["hint"]


START = "Starting etcd.service - etcd - highly-available key value store...\n"
EXIT = (
    "open /var/log/etcd/etcd.log: read-only file system\n"
    "etcd.service: Main process exited, code=exited, status=1/FAILURE\n"
    "etcd.service: Failed with result 'exit-code'.\n"
    "Failed to start etcd.service - etcd - highly-available key value store.\n"
)


def test_an_etcd_that_exits_shows_its_error_instead_of_a_guess(simulated):
    simulated.stop("b")
    simulated["b"].write("/journal", (START + EXIT + START).encode())
    hint = find(simulated)["unreachable"]["hint"]
    assert "etcd.log: read-only file system\n" in hint
    assert "firewall" not in hint
    assert "member replace" in hint
    simulated["b"].write("/journal", f"{START}{EXIT}{START}Started etcd.service\n1\n2\n".encode())
    assert "read-only" not in find(simulated)["unreachable"]["hint"]


def test_first_boot_shows_the_error_of_an_etcd_that_exits(simulated):
    simulated.stop("b")
    result = {"state": "starting", "step": "follow", "reason": "etcd.service is activating"}
    result |= {"cluster_id": f"{simulated.etcd.cluster_id:016x}", "hint": ""}
    simulated["b"].write(guest.RESULT, json.dumps(result).encode())
    simulated["b"].write("/journal", (START + EXIT).encode())
    assert "read-only file system" in find(simulated)["first-boot"]["hint"]


def test_a_job_for_which_etcd_waits_is_named_instead_of_a_rescue(simulated):
    jobs = b"9 etcd.service   start waiting\n3 systemd-time-wait-sync.service start running\n"
    for name in "abc":
        simulated.stop(name)
        simulated[name].write("/jobs", jobs)
    hints = " ".join(finding["hint"] for finding in find(simulated).values())
    assert "sudo systemctl stop systemd-time-wait-sync" in hints
    assert "firewall" not in hints
    assert "rescue" not in hints


def test_an_etcd_that_systemd_is_still_stopping_is_named_instead_of_a_guess(simulated):
    simulated.stop("b")
    simulated["b"].write("/jobs", b"9 etcd.service restart running\n")
    assert "still stopping etcd" in find(simulated)["unreachable"]["hint"]


def test_an_etcd_that_waits_for_its_peers_shows_its_log_instead_of_a_guess(simulated):
    server = simulated["b"].server
    server.connected, server.is_waiting = False, True
    simulated["b"].write("/journal", b'{"msg": "prober", "error": "dial tcp: i/o timeout"}\n')
    hint = find(simulated)["unreachable"]["hint"]
    assert "i/o timeout" in hint
    assert "token" not in hint
