"""`certs revoke --ssh` gives all members the CRL, and restarts only where it must."""

import errno

import pytest

from imagegen.documents import guest
from imagegen.on_member.common.shared_crl import find_crls
from imagegen.on_member.scripts import apply
from imagegen.pki.pem import convert_crl_to_der
from tests.harness.simulation.operator import (
    APPLY,
    DIFF,
    QUOTA,
    REVOKE,
    SSH,
    STATUS,
    is_accepted,
    read_certificate,
    read_pki,
)
from tests.helpers.command import append, edit
from tests.helpers.kinds import list_kinds

CRL_SETTING = "ETCD_CLIENT_CRL_FILE"


def count_starts(simulated) -> list[int]:
    return [server.starts for server in simulated.etcd.servers]


def list_accepting(simulated, client) -> list[str]:
    return [s.name for s in simulated.etcd.servers if s.accepts(read_certificate(client), "")]


def list_connected(simulated) -> list[str]:
    return [server.name for server in simulated.etcd.servers if server.connections]


@pytest.fixture
def connected(simulated):
    """Return members to each of which a client has an open connection."""
    for server in simulated.etcd.servers:
        server.connections.add("192.0.2.99:40000")
    return simulated


@pytest.fixture
def without_kill(connected):
    """Return such members whose kernels cannot end a connection."""
    for server in connected.etcd.servers:
        server.fails_with = {"ss"}
    return connected


def test_open_connections_end_without_a_restart(connected):
    starts = count_starts(connected)
    connected.imagegen(*REVOKE, *SSH)
    assert (list_connected(connected), count_starts(connected)) == ([], starts)
    assert not connected.etcd.leased_keys


def test_one_round_of_the_scripts_is_enough(connected):
    starts = count_starts(connected)
    connected.imagegen(*REVOKE)
    connected.run_scripts("revoke")
    assert (list_connected(connected), count_starts(connected)) == ([], starts)


def test_apply_ends_the_connections_of_a_member_with_an_old_crl(connected):
    starts = count_starts(connected)
    connected.imagegen(*REVOKE)
    connected.imagegen(*APPLY, *SSH)
    assert (list_connected(connected), count_starts(connected)) == ([], starts)


def test_only_a_member_that_cannot_end_them_restarts(connected):
    connected["b"].server.fails_with = {"ss"}
    a, b, c = count_starts(connected)
    connected.imagegen(*REVOKE, *SSH)
    assert (list_connected(connected), count_starts(connected)) == ([], [a, b + 1, c])


def test_a_member_with_a_full_disk_does_not_stop_the_others(without_kill, monkeypatch):
    install = apply.install_new_files

    def fail_on_b(config, files):
        if config["member"] == "b":
            raise OSError(errno.ENOSPC, "No space left on device")
        install(config, files)

    monkeypatch.setattr(apply, "install_new_files", fail_on_b)
    output = without_kill.imagegen(*REVOKE, *SSH, status=1)
    assert "missed-revocation" in list_kinds(output)
    assert "free some space" in output
    assert list_connected(without_kill) == ["b"]


def test_no_member_restarts_before_all_reject_the_client(without_kill, monkeypatch):
    simulated = without_kill
    app, machine, seen = read_pki(simulated).clients["app"], type(simulated["a"]), []
    start = machine.start

    def look_and_start(self):
        seen.append((self.server.name, is_accepted(simulated, app)))
        start(self)

    monkeypatch.setattr(machine, "start", look_and_start)
    done = simulated.try_imagegen(*REVOKE, "--ssh", typed="y\n")
    assert done.returncode == 0, done.stderr
    assert "may restart etcd" in done.stdout + done.stderr
    assert (done.stdout + done.stderr).count("Continue?") == 1
    assert sorted(seen) == [(name, False) for name in "abc"]


def test_the_restarts_apply_no_waiting_edit(without_kill):
    append(without_kill.path, QUOTA)
    without_kill.imagegen(*REVOKE, *SSH)
    assert not any("ETCD_QUOTA_BACKEND_BYTES" in s.settings for s in without_kill.etcd.servers)


def test_the_first_revocation_works_while_a_member_is_off(connected):
    simulated = connected
    app, starts = read_pki(simulated).clients["app"], count_starts(simulated)
    simulated.power_off("c")
    output = simulated.imagegen(*REVOKE, *SSH, status=1)
    assert "missed-revocation" in list_kinds(output)
    assert list_connected(simulated) == ["c"]
    assert (list_accepting(simulated, app), count_starts(simulated)) == (["c"], starts)

    simulated.power_on("c")
    assert "revocation-list" in list_kinds(simulated.imagegen(*STATUS, status=1), about="error")
    simulated.imagegen(*REVOKE, *SSH)
    assert not is_accepted(simulated, app)
    simulated.imagegen(*STATUS)


@pytest.mark.slow
def test_etcd_has_the_crl_until_a_change_finds_it_on_all_members(simulated):
    simulated.power_off("c")
    simulated.imagegen(*REVOKE, *SSH, status=1)
    [key] = simulated.etcd.leased_keys
    assert find_crls(key) == [convert_crl_to_der(read_pki(simulated).crl_pem)]
    simulated.imagegen(*APPLY, *SSH, "--member", "a")
    simulated.power_on("c")
    simulated.imagegen(*APPLY, *SSH, "--member", "a")
    assert simulated.etcd.leased_keys == {key}
    simulated.imagegen(*APPLY, *SSH)
    assert not simulated.etcd.leased_keys


def test_a_restore_gives_a_member_the_revocation_that_it_has_missed(simulated):
    app = read_pki(simulated).clients["app"]
    simulated.imagegen("snapshot", "save", "cluster.yaml", "a.db")
    simulated.power_off("c")
    simulated.imagegen(*REVOKE, *SSH, status=1)
    simulated.power_on("c")
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "a.db", *SSH)
    assert not is_accepted(simulated, app)


def test_a_restore_with_an_old_copy_of_the_store_keeps_a_revocation(simulated, tmp_path):
    app, old = read_pki(simulated).clients["app"], simulated.share_with(tmp_path / "old")
    old.imagegen("snapshot", "save", "cluster.yaml", "a.db")
    simulated.imagegen(*REVOKE, *SSH)
    old.imagegen("snapshot", "restore", "cluster.yaml", "a.db", *SSH)
    assert not is_accepted(simulated, app)


def test_an_old_copy_of_the_store_does_not_delete_that_crl(simulated, tmp_path):
    old = simulated.share_with(tmp_path / "old")
    simulated.power_off("c")
    simulated.imagegen(*REVOKE, *SSH, status=1)
    simulated.power_on("c")
    assert "old-store" in list_kinds(old.imagegen(*APPLY, *SSH, "--member", "c", status=1))
    assert simulated.etcd.leased_keys


@pytest.mark.parametrize("obstacle", ["link", "unsafe-setting"])
def test_the_crls_stay_if_the_leader_must_not_restart(obstacle, without_kill):
    simulated = without_kill
    app, starts = read_pki(simulated).clients["app"], count_starts(simulated)
    if obstacle == "link":
        simulated["b"].server.dropped = frozenset({simulated["c"].server.member_id})
    else:
        append(simulated["a"].server.locate(guest.ETCD_DEFAULTS), "ETCD_FORCE_NEW_CLUSTER=true\n")
    assert "open-connections" in list_kinds(simulated.imagegen(*REVOKE, *SSH, status=1))
    assert (is_accepted(simulated, app), count_starts(simulated)[0]) == (False, starts[0])


@pytest.mark.slow
def test_a_missed_revocation_blocks_no_other_command(simulated):
    simulated.imagegen(*REVOKE)
    simulated.imagegen(*STATUS, status=1)
    for command in ("snapshot save cluster.yaml a.db", "reboot --ssh --yes", "apply --ssh --yes"):
        simulated.imagegen(*command.split())
    simulated.imagegen(*STATUS)


@pytest.fixture
def without_crl(simulated):
    """Return members whose seeds had no CRL."""
    for name in simulated.names:
        server = simulated[name].server
        path = server.settings[CRL_SETTING]
        edit(server.locate(guest.ETCD_DEFAULTS), f"{CRL_SETTING}={path}\n", "")
        server.locate(path).unlink()
        simulated[name].restart()
    return simulated


def test_apply_gives_running_members_the_crl_with_one_restart(without_crl):
    starts = count_starts(without_crl)
    without_crl.imagegen(*APPLY, *SSH)
    assert count_starts(without_crl) == [count + 1 for count in starts]
    assert all(CRL_SETTING in server.settings for server in without_crl.etcd.servers)
    without_crl.imagegen(*DIFF)


def test_apply_does_the_rest_if_that_restart_is_unsafe(without_crl):
    without_crl.power_off("c")
    starts, program = count_starts(without_crl), without_crl["a"].server.locate(guest.PROGRAM)
    program.write_text("damaged")
    output = without_crl.imagegen(*APPLY, *SSH, "--member", "a")
    assert f"{CRL_SETTING} stays unset" in output
    assert (count_starts(without_crl), program.read_text() != "damaged") == (starts, True)


def test_members_without_a_crl_restart_once_for_a_revocation(without_crl):
    app, starts = read_pki(without_crl).clients["app"], count_starts(without_crl)
    without_crl.imagegen(*REVOKE, *SSH)
    assert count_starts(without_crl) == [count + 1 for count in starts]
    assert not is_accepted(without_crl, app)
