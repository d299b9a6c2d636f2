"""`diff --ssh` and `apply --ssh` agree with each other, with systemd and with `status`."""

import json
import shutil

import pytest

from imagegen.documents import guest
from imagegen.on_member.timers.published import choose_certificate
from tests.conftest import TEMPLATES, require_program
from tests.documents.rendered import files_in
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    DIFF,
    RENEW,
    REVOKE,
    SSH,
    add_backups,
)
from tests.helpers.command import append, edit


@pytest.mark.slow
def test_a_variable_of_go_in_the_template_is_not_a_difference(simulated):
    (simulated.folder / "own").mkdir()
    shutil.copy(TEMPLATES / "etcd.env.j2", simulated.folder / "own")
    append(simulated.folder / "own/etcd.env.j2", "GOMAXPROCS=2\n")
    simulated.imagegen(*APPLY, *SSH, "--templates", "own")
    simulated.imagegen(*DIFF)


@pytest.mark.slow
def test_a_repair_removes_every_spelling(simulated):
    lines = " ETCD_MAX_WALS=7\nETCD_CLIENT_CERT_AUTH = false\nETCD_CORS=a,\\\nETCD_X=b\n"
    append(simulated["b"].server.locate(guest.ETCD_DEFAULTS), lines)
    simulated.imagegen(*APPLY, *SSH, "--remove-unknown")
    simulated.imagegen(*DIFF)


@pytest.mark.slow
def test_quotes_do_not_cause_a_restart(simulated):
    server = simulated["b"].server
    edit(server.locate(guest.ETCD_DEFAULTS), "CERT_AUTH=true", 'CERT_AUTH="true"')
    simulated.imagegen(*APPLY, *SSH)
    assert not server.starts


def test_cas_are_not_repaired_before_certificates(simulated):
    simulated.imagegen(*RENEW, "--member", "b")
    for name in "bc":  # so most members do not confirm the store's CA
        simulated[name].write("/etc/etcd/peer-ca.pem", b"")
    report = json.loads(simulated.try_imagegen(*DIFF, "--json").stdout)
    remedy, _ = (item["remedy"] for item in report["differences"] if item["kind"] == "ca")
    assert remedy.startswith("first correct the member's certificates")


def test_a_ca_that_the_others_use_is_repaired_with_the_certificates(simulated):
    simulated.imagegen(*RENEW, "--member", "b")
    simulated["b"].write("/etc/etcd/peer-ca.pem", b"")
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*DIFF)


@pytest.mark.slow
def test_members_get_a_day_to_fetch_published_certificates(simulated, calendar):
    add_backups(simulated)
    append(simulated.path, "renewal: {url: 'https://www.example.org/etcd'}\n")
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*RENEW, "--publish", "www", "--before", "2000")
    simulated.imagegen(*DIFF)
    calendar.skip(days=2)
    assert guest.BACKUP_CERTIFICATE in simulated.imagegen(*DIFF, status=2)


@pytest.mark.slow
def test_the_timer_accepts_the_published_certificate_for_backups(simulated):
    require_program("openssl")
    add_backups(simulated)
    append(simulated.path, "renewal: {url: 'https://www.example.org/etcd'}\n")
    simulated.imagegen(*APPLY, *SSH, "--member", "a")
    simulated.imagegen(*RENEW, "--publish", "www", "--before", "2000")
    locate, name = simulated["a"].server.locate, "clients/app.pem"
    files = json.loads(locate(guest.RENEWAL_CONFIG).read_text())["certificates"][name]
    published = (simulated.folder / "www/made" / name).read_bytes()
    present = {part: str(locate(value)) for part, value in files.items()}
    assert choose_certificate(published, present, ()) == published
    assert "ReadWritePaths=-/etc/imagegen\n" in locate(guest.RENEWAL_SERVICE).read_text()


@pytest.mark.slow
def test_a_build_after_a_run_over_ssh_does_not_blame_the_members(simulated):
    """`status` has never run, and the new seeds have another unit than the members."""
    simulated.imagegen(*APPLY, *SSH)
    (simulated.folder / "own").mkdir()
    shutil.copy(TEMPLATES / "etcd-dropin.conf.j2", simulated.folder / "own")
    append(simulated.folder / "own/etcd-dropin.conf.j2", "Nice=-5\n")
    simulated.imagegen(*BUILD, "--templates", "own")
    simulated.imagegen(*DIFF)


@pytest.mark.slow
def test_one_run_repairs_members_that_have_all_stopped_with_the_files_of_their_seeds(simulated):
    seeds = {
        name: files_in((simulated.output / "members" / name / "user-data").read_text())
        for name in simulated.names
    }
    simulated.imagegen(*RENEW, "--new-keys", *SSH)
    simulated.imagegen(*REVOKE, *SSH)
    for name, files in seeds.items():
        simulated.stop(name)
        for path, file in files.items():
            simulated[name].write(path, file["content"].encode())
    simulated.imagegen(*APPLY, *SSH)
    simulated.imagegen(*DIFF)
