"""Run imagegen.on_member.scripts.apply on simulated members; tests/real_etcd has real ones."""

import errno
import os
import shutil
from itertools import count
from pathlib import Path

import pytest

from imagegen.cluster.cluster import TOKEN_KEY
from imagegen.documents import guest
from imagegen.documents.program import join_program
from imagegen.on_member.common.openssl import is_key_of
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import parse_leaf
from tests.harness.simulation.scripts import run_script
from tests.helpers.command import append, edit, tree
from tests.helpers.releases import install_section

QUOTA = "ETCD_QUOTA_BACKEND_BYTES"


@pytest.fixture
def cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with scripts that change a setting."""
    simulated.write_spec(f"{simulated.path.read_text()}etcd: {{quota: 4GiB}}\n")
    simulated.imagegen("apply", "cluster.yaml")
    return simulated


def check_refused(cluster: SimulatedCluster, name: str, kind: str, reason: str) -> None:
    """Check that a script gives this reason, and neither changes a file nor restarts etcd."""
    server = cluster[name].server
    before = tree(server.locate("/etc")), server.starts
    done = cluster.run_script(name, kind)
    assert done.returncode == 1, done.stdout
    assert reason in done.stderr
    assert (tree(server.locate("/etc")), server.starts) == before


def check_refused_without_stamp(cluster: SimulatedCluster, kind: str, reason: str) -> None:
    """Check that b refuses a script, and that a member of 0.4.0 would give this reason."""
    check_refused(cluster, "b", kind, "has a newer change than this script")
    cluster["b"].server.locate(guest.STAMP).unlink()
    check_refused(cluster, "b", kind, reason)


# --- restarts -------------------------------------------------------------------------


def test_a_setting_restarts_each_member_once(cluster):
    for _ in range(2):
        cluster.run_scripts("apply")
    for server in cluster.etcd.servers:
        assert (server.settings[QUOTA], server.starts) == (str(4 << 30), 1)
        assert not server.locate(guest.KEPT_DEFAULTS).exists()
    cluster.run_scripts("apply", "restart", order="a")
    assert cluster["a"].server.starts == 2
    assert not cluster.etcd.lost_quorum


@pytest.mark.parametrize("version", ["3.4.23", "3.5.33"])
@pytest.mark.parametrize("other", ["a", "c"])
@pytest.mark.parametrize("fault", ["running", "connected"])
def test_no_restart_while_any_other_member_is_unhealthy(cluster, version, other, fault):
    for server in cluster.etcd.servers:
        server.version = version
    setattr(cluster[other].server, fault, False)
    cluster.etcd.pass_time(10)
    check_refused(cluster, "b", "apply", f"{other} ({cluster[other].server.peer_url}) is unhealthy")


def test_the_operator_can_force_a_restart(cluster):
    cluster.stop("c")
    script = str(cluster.get_script("b", "apply"))
    assert cluster.run("b", "IMAGEGEN_FORCE=0", "sh", script).returncode == 1
    assert cluster.run("b", "IMAGEGEN_FORCE=1", "sh", script).returncode == 0


def test_no_restart_during_an_alarm_that_could_split_the_data(cluster):
    cluster.etcd.roots = {"root"}
    cluster.etcd.raise_alarm(cluster["a"].server.member_id, "NOSPACE")
    check_refused(cluster, "b", "apply", "the NOSPACE alarm is active")


def test_a_killed_script_still_restarts_and_checks_the_others_first(cluster, tmp_path):
    for steps in count():
        copy = cluster.copy_to(tmp_path / str(steps))
        if run_script(copy["b"], copy.get_script("b", "apply"), steps=steps).returncode == 0:
            break
        if (
            QUOTA in copy["b"].server.settings
            and not copy["b"].server.locate(guest.PENDING).exists()
        ):
            continue  # only the end of the stamp is missing
        copy.stop("c")
        check_refused(copy, "b", "apply", "is unhealthy")
        copy.start("c")
        copy.run_scripts("apply", order="b")
        assert QUOTA in copy["b"].server.settings
    assert steps > 3


def test_the_others_are_checked_again_just_before_the_restart(cluster, monkeypatch):
    rename = os.rename

    def rename_and_lose_a_member(*arguments: object, **options: object) -> None:
        rename(*arguments, **options)
        cluster.stop("c")

    monkeypatch.setattr(os, "rename", rename_and_lose_a_member)
    assert "is unhealthy" in cluster.run_script("b", "apply").stderr
    assert not cluster.etcd.lost_quorum


def test_the_old_settings_return_if_etcd_does_not_start(cluster):
    server = cluster["b"].server
    server.fails_with, before = frozenset({QUOTA}), server.settings
    done = cluster.run_script("b", "apply")
    assert done.returncode == 1
    assert "etcd is running with the previous settings" in done.stdout
    assert (server.running, server.settings) == (True, before)


def test_the_old_settings_survive_a_second_change_before_the_restart(cluster):
    server = cluster["b"].server
    server.fails_with, before = frozenset({QUOTA}), server.settings
    run_script(cluster["b"], cluster.get_script("b", "apply"), steps=8)
    assert QUOTA in server.locate(guest.ETCD_DEFAULTS).read_text()
    edit(cluster.path, "4GiB", "3GiB")
    cluster.imagegen("apply", "cluster.yaml")
    assert cluster.run_script("b", "apply").returncode == 1
    assert (server.running, server.settings) == (True, before)


def test_a_member_that_stays_unhealthy_is_not_done(cluster):
    cluster["b"].server.connected = False
    for _ in range(2):
        done = cluster.run_script("b", "apply")
        assert done.returncode == 1
        assert "etcd is unhealthy" in done.stderr
    assert cluster["b"].server.locate(guest.PENDING).exists()


def test_a_setting_cannot_name_a_missing_file(cluster):
    edit(cluster.path, "quota: 4GiB", "settings: {ETCD_CLIENT_CRL_FILE: /etc/etcd/own.crl}")
    cluster.imagegen("apply", "cluster.yaml")
    check_refused(cluster, "b", "apply", "/etc/etcd/own.crl does not exist")


# --- the right machine ----------------------------------------------------------------


def test_a_script_runs_only_on_its_own_member(cluster):
    shutil.copy(cluster.get_script("b", "apply"), cluster.get_script("a", "apply"))
    check_refused(cluster, "a", "apply", "this script is for b")
    settings = cluster["a"].server.locate(guest.ETCD_DEFAULTS)
    cluster["b"].write(guest.ETCD_DEFAULTS, settings.read_bytes())
    check_refused(cluster, "b", "apply", "ETCD_NAME in /etc/default/etcd is not b")


def test_a_script_does_not_run_on_an_adopted_machine_with_the_same_name(cluster):
    edit(
        cluster.get_script("b", "apply"),
        ' "member": "b",',
        ' "member": "b", "token": "of-the-new-one",',
    )
    check_refused(cluster, "b", "apply", "an old member's machine")


# --- certificates ---------------------------------------------------------------------


def test_a_renewal_needs_no_restart_and_no_other_member(simulated):
    old = simulated["b"].server.read_certificate("")
    simulated.imagegen("certs", "renew", "cluster.yaml")
    simulated.stop("c")
    simulated.run_scripts("renew", order="b")
    assert simulated["b"].server.read_certificate("") != old
    assert simulated["b"].server.starts == 0


def test_key_and_certificate_match_wherever_the_script_is_killed(simulated, tmp_path):
    simulated.imagegen("certs", "renew", "cluster.yaml", "--new-keys", "--member", "b")
    for steps in count():
        copy = simulated.copy_to(tmp_path / str(steps))
        server = copy["b"].server
        done = run_script(copy["b"], copy.get_script("b", "renew"), steps=steps)
        files = [server.locate(server.settings[f"ETCD_{name}_FILE"]) for name in ("CERT", "KEY")]
        assert is_key_of(*(file.read_bytes() for file in files))
        if done.returncode == 0:
            break
        copy.run_scripts("renew", order="b")
        assert server.starts == 1  # the connections with the old key are closed
        assert files[1].read_bytes() == (copy.pki / "made/members/b/server-key.pem").read_bytes()
    assert steps > 8


def test_a_revoked_certificate_is_refused(simulated):
    simulated.imagegen("certs", "renew", "cluster.yaml", "--new-keys")
    certificate = simulated.pki / "made/members/b/peer.pem"
    revoked = shutil.copy(certificate, simulated.pki.parent / "revoked.pem")
    simulated.imagegen("certs", "renew", "cluster.yaml", "--new-keys", "--directory", "later")
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--certificate", str(revoked))
    simulated.run_scripts("revoke")
    check_refused_without_stamp(simulated, "renew", "/etc/etcd/peer.pem is revoked")


def test_a_certificate_for_another_key_is_refused(simulated):
    simulated.imagegen("certs", "renew", "cluster.yaml", "--new-keys")
    simulated.get_script("b", "renew").with_name("peer-key.pem").unlink()
    check_refused(simulated, "b", "renew", "does not match /etc/etcd/peer-key.pem")


def test_an_older_certificate_is_refused(simulated):
    older = ("--now", simulated.now.isoformat(), "--directory", "out/made/older")
    simulated.imagegen("certs", "renew", "cluster.yaml", *older)
    simulated.imagegen("certs", "renew", "cluster.yaml")
    simulated.run_scripts("renew", order="b")
    check_refused_without_stamp(simulated, "older", "is newer than the certificate in this script")


def test_a_certificate_from_another_store_is_refused(simulated, tmp_path):
    other = SimulatedCluster(tmp_path / "other", simulated.path.read_text(), now=simulated.now)
    other.imagegen("certs", "renew", "cluster.yaml")
    shutil.copytree(other.output / "renew", simulated.output / "renew")
    check_refused_without_stamp(simulated, "renew", "from a CA not in")


def test_a_revoked_client_is_rejected_and_an_older_crl_cannot_undo_that(simulated):
    revoke = ("certs", "revoke", "cluster.yaml")
    certificate = (simulated.output / "client/app.pem").read_bytes()
    simulated.imagegen(*revoke, "--serial", "1234", "--directory", "out/made/older")
    simulated.imagegen(*revoke, "--client", "app")
    assert simulated["b"].server.accepts(parse_leaf(certificate), "")
    simulated.run_scripts("revoke")
    check_refused_without_stamp(simulated, "older", "lacks certificates that")
    for server in simulated.etcd.servers:
        assert not server.accepts(parse_leaf(certificate), "")
    simulated.imagegen("status", "cluster.yaml")


def test_a_crl_from_another_store_is_refused(simulated, tmp_path):
    other = SimulatedCluster(tmp_path / "other", simulated.path.read_text(), now=simulated.now)
    other.imagegen("certs", "revoke", "cluster.yaml", "--client", "app")
    shutil.copytree(other.output / "revoke", simulated.output / "revoke")
    check_refused_without_stamp(simulated, "revoke", "the CRL is not signed by the CA")


def test_a_certificate_that_etcd_does_not_present_is_not_done(simulated):
    server = simulated["b"].server
    simulated["b"].write("/etc/etcd/other.pem", server.locate("/etc/etcd/server.pem").read_bytes())
    server.settings["ETCD_CERT_FILE"] = "/etc/etcd/other.pem"
    simulated.imagegen("certs", "renew", "cluster.yaml")
    assert "does not use /etc/etcd/server.pem" in simulated.run_script("b", "renew").stderr


def test_etcd_does_not_restart_without_its_key_for_tokens(simulated):
    settings = "authentication: true\n" + install_section("3.5.37")
    simulated.write_spec(simulated.path.read_text() + settings)
    simulated.imagegen("build", "cluster.yaml", "--force")
    simulated.imagegen("apply", "cluster.yaml")
    simulated.get_script("b", "apply").with_name(TOKEN_KEY).unlink()
    check_refused(simulated, "b", "apply", "is not in this script's directory")


def test_older_settings_do_not_return_once_etcd_has_run_with_newer_ones(simulated):
    """A script was killed after its restart. Its saved settings would undo the revocation."""
    server = simulated["b"].server
    without_crl = server.locate(guest.ETCD_DEFAULTS).read_bytes()
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--client", "app")
    simulated.run_scripts("revoke", order="b")
    simulated["b"].write(guest.KEPT_DEFAULTS, without_crl)
    server.fails_with = frozenset({QUOTA})
    simulated.write_spec(f"{simulated.path.read_text()}etcd: {{quota: 4GiB}}\n")
    simulated.imagegen("apply", "cluster.yaml")
    assert "with the previous settings" in simulated.run_script("b", "apply").stdout
    assert "ETCD_CLIENT_CRL_FILE" in server.settings


# --- settings of the image ------------------------------------------------------------


def test_a_member_of_an_earlier_version_is_exempted_from_needrestart(simulated):
    server = simulated[simulated.names[0]].server
    server.locate(guest.NEEDRESTART).unlink()
    simulated.imagegen("apply", "cluster.yaml")
    simulated.run_scripts("apply")
    assert "override_rc" in server.locate(guest.NEEDRESTART).read_text()
    assert not server.starts


@pytest.mark.parametrize("is_short", [False, True])
def test_only_an_outdated_or_damaged_program_is_replaced(simulated, is_short):
    """The forms in seeds count as the same program as the one in scripts. etcd never restarts."""
    simulated.imagegen("apply", "cluster.yaml")
    seed = join_program("firstboot", frozenset(), is_short=is_short)
    programs = {"a": seed, "b": seed[:-1], "c": seed.replace("; source ", "; source 1")}
    for name, text in programs.items():
        simulated[name].write(guest.PROGRAM, text.encode())
    simulated.run_scripts("apply")
    installed = [simulated[name].server.locate(guest.PROGRAM).read_text() for name in programs]
    assert installed == [seed, join_program("firstboot"), join_program("firstboot")]
    assert {server.starts for server in simulated.etcd.servers} == {0}


def test_only_a_member_from_an_old_seed_gets_a_program_for_cloud_init(cluster):
    for name in "ab":
        cluster[name].server.locate(guest.SEED_SCRIPT).unlink()
    cluster["b"].write(guest.EXISTING, b"")
    for name, is_guarded in (("a", True), ("b", False), ("c", False)):
        assert cluster.run_script(name, "apply").returncode == 0
        for path in (guest.SEED_GUARD, guest.OLD_SEED_PROGRAM):
            assert cluster[name].server.locate(path).exists() is is_guarded


@pytest.mark.parametrize("path", guest.SEED_FILES)
def test_an_old_member_gets_all_seed_files_after_an_interruption(cluster, monkeypatch, path):
    server = cluster["a"].server
    for missing in (guest.SEED_SCRIPT, guest.SEED_DROPIN):
        server.locate(missing).unlink()
    rename = os.rename

    def fail_at_path(source, target, **folders):
        if Path(target).name == Path(path).name:
            raise OSError(errno.ENOSPC, "No space left on device")
        rename(source, target, **folders)

    with monkeypatch.context() as patch:
        patch.setattr(os, "rename", fail_at_path)
        assert cluster.run_script("a", "apply").returncode == 1
    assert cluster.run_script("a", "apply").returncode == 0
    assert all(server.locate(file).exists() for file in guest.SEED_FILES)


def test_settings_from_elsewhere_are_named_and_an_unwanted_timer_is_removed(cluster):
    server = cluster["b"].server
    append(server.locate(guest.ETCD_DEFAULTS), "GOGC=9\nETCD_MAX_WALS=7\nETCD_X_CRL_FILE=/x\n")
    cluster["b"].write(guest.BACKUP_TIMER, b"")
    [output] = cluster.run_scripts("apply", order="b")
    assert "ETCD_MAX_WALS, which is not in the spec" in output
    assert "ETCD_X_CRL_FILE, but the store lacks this CRL" in output
    assert "GOGC" not in output
    assert ("systemctl", "disable", "--now", "imagegen-backup.timer") in server.commands
    assert not server.locate(guest.BACKUP_TIMER).exists()
