"""Members get only the keys, certificates and stamps that the store has saved."""

import pytest

from imagegen.documents import guest
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    DIFF,
    QUOTA,
    RENEW,
    REVOKE,
    SSH,
    STATUS,
    add_backups,
    read_pki,
    refuse,
    run_printed,
)
from tests.helpers.command import Run, append, edit
from tests.helpers.kinds import list_kinds


@pytest.mark.slow
def test_a_member_from_render_is_accepted_by_the_only_store(simulated):
    append(simulated.path, QUOTA)
    rendered = Run("render", "cluster.yaml", "--member", "a", cwd=simulated.folder)
    (simulated.output / "members/a/user-data").write_bytes(rendered.data)
    simulated.install_seeds("a")
    edit(simulated.path, "4GiB", "5GiB")
    assert "old-store" not in list_kinds(simulated.imagegen(*STATUS, "--ssh"))
    simulated.imagegen(*RENEW, *SSH)


@pytest.mark.slow
def test_members_from_a_frozen_build_are_accepted_by_the_only_store(simulated, tmp_path):
    append(simulated.path, QUOTA)
    job = simulated.share_with(tmp_path / "job")
    job.imagegen(*BUILD, "--frozen-store")
    job.install_seeds()
    simulated.imagegen(*RENEW, *SSH)


def test_a_revoked_backup_client_needs_a_build_first(simulated):
    add_backups(simulated)
    simulated.imagegen(*APPLY, *SSH)
    steps = simulated.imagegen(*REVOKE, *SSH)
    assert steps.index("imagegen build") < steps.index("imagegen apply")
    run_printed(simulated, refuse(simulated, *APPLY, *SSH), "build")
    simulated.imagegen(*APPLY, *SSH)
    installed = simulated["a"].server.locate(guest.BACKUP_CERTIFICATE).read_text()
    assert installed == read_pki(simulated).clients["app"].certificate_pem


def test_a_new_backup_client_needs_a_build_first(simulated):
    edit(simulated.path, "{name: app}", "{name: app}, {name: saver}")
    add_backups(simulated, "saver")
    assert "imagegen build" in refuse(simulated, *APPLY, *SSH)


@pytest.mark.slow
def test_the_steps_after_a_revocation_do_not_need_the_key_of_the_ca(simulated):
    (simulated.folder / "word").write_text("a long passphrase")
    simulated.imagegen("store", "passphrase", "cluster.yaml", "--new-passphrase-file", "word")
    simulated.imagegen(*REVOKE, *SSH, "--ca-passphrase-file", "word")
    simulated.imagegen(*APPLY, *SSH, "--restart")
    simulated.imagegen(*DIFF)


@pytest.mark.slow
def test_an_expired_client_is_only_a_warning(simulated, calendar):
    edit(simulated.path, "{name: app}", "{name: app}, {name: brief, days: 1}")
    simulated.imagegen(*BUILD)
    calendar.skip(days=2)
    for command in (DIFF, (*APPLY, *SSH)):
        assert "warning[needs-reissue]: client certificate brief" in simulated.imagegen(*command)


def test_members_are_compared_after_all_certificates_have_expired(simulated, calendar):
    calendar.skip(days=4000)
    assert "no differences" in simulated.imagegen(*DIFF)


def test_a_new_backup_password_gets_a_stamp(simulated, tmp_path):
    add_backups(simulated)
    simulated.imagegen(*APPLY)
    old = simulated.share_with(tmp_path / "old")
    (simulated.folder / "word").write_text("another password")
    simulated.imagegen(*APPLY, *SSH)
    refuse(old, *APPLY, *SSH, kind="old-store")


def test_a_plan_does_not_overwrite_a_stamp_from_the_time_of_its_question(simulated, monkeypatch):
    def apply_meanwhile(_display):
        append(simulated.path, QUOTA)
        assert Run(*APPLY, cwd=simulated.folder).status == 0

    monkeypatch.setattr("imagegen.cli.rollout.Display.confirm", apply_meanwhile)
    assert "outdated-plan" in list_kinds(simulated.imagegen(*RENEW, *SSH, status=1))


def test_apply_warns_before_it_replaces_a_password_that_was_changed_on_a_member(simulated):
    add_backups(simulated)
    simulated.imagegen(*APPLY, *SSH)
    simulated["b"].server.locate(guest.BACKUP_PASSWORD).write_text("changed by hand")
    assert "replaces a different file on b." in simulated.imagegen(*APPLY, *SSH, "--dry-run")
