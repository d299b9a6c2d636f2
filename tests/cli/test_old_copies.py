"""An old copy of the store is recognised, does no harm, and can catch up."""

import json
import re
import shutil
from datetime import UTC, datetime, timedelta

import pytest

from imagegen.cli.rollout import Display
from imagegen.documents import guest
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import parse_leaf
from tests.health.builders import SPEC
from tests.helpers.command import edit, tree
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

SSH = ("--ssh", "--yes")
APPLY, STATUS = ("apply", "cluster.yaml"), ("status", "cluster.yaml")
REVOKE = ("certs", "revoke", "cluster.yaml", "--client", "app")
NEW_KEYS = ("certs", "renew", "cluster.yaml", "--new-keys")
REPLACE = ("member", "replace", "cluster.yaml", "c")
CATCH_UP = ("store", "catch-up", "cluster.yaml", *SSH)
DIFF = ("diff", "cluster.yaml", "--ssh", "--exit-code")
QUOTA = "etcd: {quota: 4GiB}\n"


@pytest.fixture
def old(simulated, tmp_path):
    """Return a second operator, whose copy will miss the changes of `simulated`."""
    return simulated.share_with(tmp_path / "old")


def append(cluster, text: str) -> None:
    cluster.write_spec(cluster.path.read_text() + text)


def lose(cluster, name: str) -> None:
    cluster.power_off(name)
    cluster.etcd.pass_time(30)


def refuse(operator, *command: str) -> str:
    """Run a command that must change neither the store nor a member, and return its output."""
    places = [operator.pki, *(server.disk for server in operator.etcd.servers)]
    before = [*map(tree, places), operator.etcd.listed]
    output = operator.imagegen(*command, status=1)
    assert [*map(tree, places), operator.etcd.listed] == before
    assert "imagegen store catch-up cluster.yaml --ssh" in output
    return output


def restore(cluster) -> None:
    cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    cluster.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)


# --- refusals -------------------------------------------------------------------------


@pytest.mark.parametrize(
    "command",
    [
        APPLY,
        NEW_KEYS,
        REVOKE,
        ("certs", "rotate-ca", "cluster.yaml", "--peer"),
        ("upgrade", "cluster.yaml"),
    ],
    ids=" ".join,
)
def test_a_change_is_refused_before_the_question(simulated, old, command, monkeypatch):
    append(simulated, QUOTA)
    simulated.imagegen(*APPLY, *SSH)
    monkeypatch.setattr(Display, "confirm", pytest.fail)
    assert "`imagegen apply` at " in refuse(old, *command, *SSH)


def test_a_change_during_the_question_is_noticed_under_the_lock(simulated, old, monkeypatch):
    simulated.imagegen(*REVOKE)
    monkeypatch.setattr(Display, "confirm", lambda _: simulated.run_scripts("revoke", order="c"))
    before = tree(old.pki)
    assert "old-store" in list_kinds(old.imagegen(*NEW_KEYS, *SSH, status=1))
    assert tree(old.pki) == before


@pytest.mark.parametrize("kind", ["apply", "upgrade"])
def test_an_old_script_is_refused_by_hand(simulated, kind):
    simulated.imagegen(kind, "cluster.yaml", "--directory", "out/made/older")
    simulated.imagegen(*REVOKE, *SSH)
    before = tree(simulated["b"].server.disk)
    assert "certs revoke --client app" in simulated.run_script("b", "older").stderr
    assert tree(simulated["b"].server.disk) == before


@pytest.mark.slow
def test_a_return_to_an_earlier_setting_gets_a_new_stamp(simulated):
    append(simulated, QUOTA)
    simulated.imagegen(*APPLY, *SSH, "--directory", "out/made/older")
    edit(simulated.path, QUOTA, "")
    simulated.imagegen(*APPLY, *SSH)
    assert simulated.run_script("b", "older").returncode == 1


def test_the_seed_of_a_replacement_has_a_stamp(simulated, old):
    lose(simulated, "c")
    simulated.replace_machine("c")
    assert "of c, which came from its seed" in refuse(old, *APPLY, *SSH)


@pytest.mark.parametrize(
    ("change", "option", "evidence"),
    [
        (REVOKE, ["--ssh"], "certs revoke --client app"),
        (REVOKE, [], "rejects client app"),
        (NEW_KEYS, [], "lacks the certificates of a, b"),
    ],
)
def test_no_member_is_replaced_from_an_old_copy(simulated, old, change, option, evidence):
    simulated.imagegen(*change, *SSH)
    assert list_kinds(old.imagegen(*STATUS, *option), about=evidence) == ["old-store"]
    lose(simulated, "c")
    assert evidence in refuse(old, *REPLACE, *option)


@pytest.mark.slow
def test_a_spec_with_an_ssh_user_is_checked_without_the_option(simulated, old):
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7", *SSH)
    lose(simulated, "c")
    assert "store-unchecked" in list_kinds(old.imagegen(*REPLACE, "--dry-run"))
    append(old, "ssh: {user: debian}\n")
    refuse(old, *REPLACE)


def test_status_says_if_it_could_not_check(simulated):
    assert "store-unchecked" in list_kinds(simulated.imagegen(*STATUS))
    assert not {"store-unchecked", "old-store"} & {
        *list_kinds(simulated.imagegen(*STATUS, "--ssh"))
    }


@pytest.mark.slow
def test_certificates_without_a_stamp_are_evidence_too(simulated, old):
    simulated.imagegen(*NEW_KEYS, *SSH)
    for server in simulated.etcd.servers:  # as after a renewal by 0.4.0
        server.locate(guest.STAMP).unlink()
    refuse(old, *APPLY, *SSH)


def test_a_store_from_before_a_restore_does_not_change_users(authenticated, tmp_path):
    old = authenticated.share_with(tmp_path / "old")
    restore(authenticated)
    for command in (("apply", "--yes"), ("disable",)):
        assert "unknown-cluster" in list_kinds(refuse(old, "auth", *command))


def test_a_store_from_before_a_restore(simulated, old):
    restore(simulated)
    assert list_kinds(old.imagegen(*STATUS, status=1), about="error") == ["unknown-cluster"]
    for command in ((*APPLY, *SSH), ("snapshot", "save", "cluster.yaml", "x.db"), REPLACE):
        assert "older than a restore" in refuse(old, *command)
    old.imagegen(*CATCH_UP)
    assert (old.record.cluster_id, old.record.has_run) == (simulated.record.cluster_id, True)
    for command in (STATUS, DIFF, (*APPLY, *SSH), ("build", "cluster.yaml", "--force")):
        old.imagegen(*command)
    lose(old, "c")
    old.replace_machine("c", "--ssh")


# --- what keeps working ---------------------------------------------------------------


@pytest.mark.slow
def test_a_pipeline_repeats_its_apply_without_saving_the_store(simulated, tmp_path):
    append(simulated, QUOTA)
    for _ in range(2):
        job = simulated.share_with(tmp_path / "job")
        job.imagegen(*APPLY, *SSH)
        job.imagegen(*DIFF)
    assert {server.starts for server in simulated.etcd.servers} == {1}


def test_a_repeated_apply_does_not_outdate_other_copies(simulated, old):
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen("diff", "cluster.yaml", "--exit-code")
    old.imagegen(*APPLY, *SSH)


def test_a_read_only_store_applies_different_settings(simulated, monkeypatch):
    obstacle = lambda _: RuntimeError("read-only")  # noqa: E731
    monkeypatch.setattr("imagegen.store.store.find_obstacle", obstacle)
    monkeypatch.setattr("imagegen.session.session.find_obstacle", obstacle)
    before = tree(simulated.pki)
    append(simulated, QUOTA)
    simulated.imagegen(*APPLY, *SSH)
    edit(simulated.path, "4GiB", "5GiB")
    simulated.imagegen(*APPLY, *SSH)
    assert tree(simulated.pki) == before


@pytest.mark.slow
def test_a_store_and_members_without_stamps_get_them(simulated, old):
    for path in (
        *(s.locate(guest.STAMP) for s in simulated.etcd.servers),
        simulated.pki / "made/stamps.json",
    ):
        path.unlink()
    append(simulated, QUOTA)
    simulated.imagegen(*APPLY, *SSH)
    refuse(old, *APPLY, *SSH)


@pytest.mark.slow
def test_an_old_backup_is_enough_for_a_restore(simulated, old):
    certificate = parse_leaf((simulated.output / "client/app.pem").read_bytes())
    old.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    simulated.imagegen(*REVOKE, *SSH)
    for name in simulated.names:
        simulated.stop(name)
    assert "store catch-up" in old.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)
    assert not any(server.accepts(certificate, "") for server in old.etcd.servers)
    refuse(old, *APPLY, *SSH)
    old.imagegen(*CATCH_UP)
    old.imagegen(*APPLY, *SSH)
    old.imagegen(*DIFF)


# --- catching up ----------------------------------------------------------------------


@pytest.mark.slow
def test_a_replacement_has_the_revocations_and_none_of_the_replaced_keys(simulated, old):
    certificate = parse_leaf((simulated.output / "client/app.pem").read_bytes())
    replaced = Store(old.pki, "made").load_existing().pki.members
    simulated.imagegen(*REVOKE, *SSH)
    simulated.imagegen(*NEW_KEYS, *SSH)
    lose(simulated, "c")
    assert "lost-clients" in list_kinds(old.imagegen(*CATCH_UP))
    old.replace_machine("c", "--ssh")
    old.imagegen("certs", "renew", "cluster.yaml", "--before", "0", *SSH)
    old.imagegen(*APPLY, *SSH)
    for server in old.etcd.servers:
        assert not server.accepts(certificate, "")
        assert (
            server.locate("/etc/etcd/peer-key.pem").read_text()
            != replaced[server.name].peer.key_pem
        )
    old.imagegen(*DIFF)
    assert "old-store" not in list_kinds(old.imagegen(*STATUS, "--ssh"))


def test_a_replaced_key_for_tokens_does_not_return(tmp_path):
    yesterday = datetime.now(UTC) - timedelta(days=1)
    spec = f"{SPEC}{install_section('3.6.18')}authentication: true\n"
    cluster = SimulatedCluster(tmp_path / "new", spec, now=yesterday, version="3.6.18")
    old = cluster.install_seeds().share_with(tmp_path / "old")
    replaced = (old.pki / "made/jwt-key.pem").read_text()
    cluster.imagegen(*NEW_KEYS, *SSH)
    refuse(old, *APPLY, *SSH)
    old.imagegen(*CATCH_UP)
    old.imagegen(*APPLY, *SSH)
    keys = {server.locate("/etc/etcd/jwt-key.pem").read_text() for server in old.etcd.servers}
    assert keys == {(old.pki / "made/jwt-key.pem").read_text()} != {replaced}


def test_renewed_certificates_and_cas_are_taken_over(simulated, old):
    simulated.imagegen("certs", "renew", "cluster.yaml", "--before", "9999", *SSH)
    assert "create " not in old.imagegen(*CATCH_UP)
    old.imagegen(*DIFF)


@pytest.mark.slow
def test_a_revoked_certificate_of_imagegen_is_replaced(simulated, old):
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--client", "client", *SSH)
    old.imagegen(*CATCH_UP)
    output = old.imagegen(*STATUS, status=1)  # the members lack the CRL that it has signed
    assert {*list_kinds(output, about="error")} == {"revocation-list"}
    old.imagegen(*APPLY, *SSH)
    old.imagegen(*STATUS)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_quorum", [True, False])
def test_the_id_of_a_replaced_member_is_taken_over(simulated, old, has_quorum):
    lose(simulated, "c")
    simulated.replace_machine("c")
    for name in () if has_quorum else "ab":
        simulated.stop(name)
    old.imagegen(*CATCH_UP)
    assert old.record.current_members == simulated.record.current_members


@pytest.mark.slow
def test_a_reverted_setting_is_shown_and_can_be_removed(simulated, old):
    append(simulated, "etcd: {auto_compaction: 5m}\n")
    simulated.imagegen(*APPLY, *SSH)
    assert "ETCD_AUTO_COMPACTION_RETENTION is 5m" in old.imagegen(*CATCH_UP)
    assert "--remove-unknown" in old.imagegen(*APPLY, *SSH)
    old.imagegen(*APPLY, *SSH, "--remove-unknown")
    old.imagegen(*DIFF)


def test_backups_are_not_removed_silently(simulated, old):
    (simulated.folder / "word").write_text("a password")
    append(simulated, "backup: {repository: 'rest:http://b/', password_file: word}\n")
    simulated.imagegen(*APPLY, *SSH)
    refuse(old, *APPLY, *SSH)
    assert guest.BACKUP_TIMER in old.imagegen(*CATCH_UP)
    shown = old.try_imagegen(*APPLY, "--ssh", typed="n\n").stdout
    assert f"remove from a, b, c: {guest.BACKUP_TIMER}" in shown


def test_a_rotation_is_advanced_to_the_step_of_the_members(simulated, tmp_path):
    rotate = ("certs", "rotate-ca", "cluster.yaml", "--client", *SSH)
    simulated.imagegen(*rotate)
    old = simulated.share_with(tmp_path / "old")
    for _ in range(2):
        simulated.imagegen(*rotate, "--next")
    assert re.findall(r"step (\d) of the rotation", old.imagegen(*CATCH_UP)) == ["2", "3"]
    old.imagegen(*rotate)
    assert {s.authorities[""].count(b"BEGIN") for s in old.etcd.servers} == {1}


def test_the_ca_of_a_lost_rotation_cannot_be_recovered(simulated, old):
    simulated.imagegen("certs", "rotate-ca", "cluster.yaml", "--client", *SSH)
    assert "lost-ca" in list_kinds(old.imagegen(*CATCH_UP))
    old.imagegen(*APPLY, *SSH, "--remove-unknown")
    old.imagegen(*DIFF)


def test_nothing_is_taken_from_members_that_the_cas_do_not_verify(simulated, old):
    simulated.imagegen("certs", "rotate-ca", "cluster.yaml", "--peer", *SSH)
    before = tree(old.pki)
    assert "wrong-store" in list_kinds(old.imagegen(*CATCH_UP, status=1))
    assert tree(old.pki) == before


def test_a_crl_of_another_ca_is_not_taken_over(simulated, old, tmp_path):
    other = SimulatedCluster(tmp_path / "other", simulated.path.read_text(), now=simulated.now)
    other.install_seeds().imagegen(*REVOKE, *SSH)
    crl = "/etc/etcd/client-crl.der"
    shutil.copy(other["b"].server.locate(crl), simulated["b"].server.locate(crl))
    old.imagegen(*CATCH_UP)
    assert not Store(old.pki, "made").load_existing().pki.revoked


def test_without_consent_or_need_the_store_stays_as_it_is(simulated, old):
    before = tree(old.folder)
    old.imagegen(*CATCH_UP)
    simulated.imagegen(*REVOKE, *SSH)
    old.imagegen(*CATCH_UP, "--dry-run")
    assert old.try_imagegen(*CATCH_UP[:-1], typed="n\n").returncode == 1
    assert tree(old.folder) == before


def test_the_differences_of_an_old_copy_lead_only_to_the_newest_one(simulated, old):
    simulated.imagegen(*NEW_KEYS, *SSH)
    differences = json.loads(old.try_imagegen(*DIFF, "--json").stdout)["differences"]
    assert {"old-store", "key"} <= {item["kind"] for item in differences}
    assert all("store catch-up" in item["remedy"] for item in differences)
