"""Every command that changes a cluster gets the same answer on whether its store is old."""

import base64

import pytest

from imagegen.documents import guest
from imagegen.session.rescues import Rescue, record_rescue
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    CATCH_UP,
    QUOTA,
    RENEW,
    REVOKE,
    SSH,
    read_certificate,
    read_pki,
    refuse,
    run_printed,
)
from tests.helpers.command import append, edit

AUTH, ROTATE = ("auth", "apply", "cluster.yaml"), ("auth", "rotate", "cluster.yaml", "web")
REBUILD = (*BUILD, "--new-cluster", "--from-snapshot", "left.db")


@pytest.fixture
def old(simulated, tmp_path):
    return simulated.share_with(tmp_path / "old")


@pytest.mark.parametrize("revoked", [("--client", "app"), ("--serial", "1234")], ids=" ".join)
def test_members_without_stamps_show_an_old_store(simulated, old, revoked):
    simulated.imagegen(*REVOKE[:3], *revoked, *SSH)
    for server in simulated.etcd.servers:  # as 0.4.0 leaves its members
        server.locate(guest.STAMP).unlink()
    refuse(old, *APPLY, *SSH, kind="old-store")
    simulated.imagegen(*APPLY, *SSH)


def test_auth_refuses_an_old_store(authenticated, tmp_path):
    old = authenticated.share_with(tmp_path / "old")
    edit(authenticated.path, ", access: root", "")
    authenticated.imagegen(*AUTH)
    append(authenticated.path, QUOTA)
    authenticated.imagegen(*APPLY, *SSH)
    for command in (AUTH, ROTATE, ("auth", "disable", "cluster.yaml")):
        refuse(old, *command, "--ssh", kind="old-store")
    assert not authenticated.etcd.users.granted["app"]


def test_an_unknown_password_is_overwritten_only_on_request(authenticated, tmp_path):
    old, passwords = authenticated.share_with(tmp_path / "old"), authenticated.etcd.users.passwords
    authenticated.imagegen(*ROTATE)
    rotated = passwords["web"]
    output = refuse(old, *AUTH, "--yes", kind="unknown-password")
    assert passwords["web"] == rotated
    run_printed(old, output, "auth apply")
    assert passwords["web"] != rotated
    authenticated.imagegen(*AUTH)  # this store knows the earlier password
    assert passwords["web"] == rotated


@pytest.fixture
def survivor(simulated, old):
    """Return the only machine that is left after a revocation."""
    simulated.imagegen(*REVOKE, *SSH)
    simulated.power_off("a")
    simulated.power_off("b")
    simulated.stop("c")
    (old.folder / "left.db").write_bytes(SNAPSHOT)
    return simulated["c"].server


@pytest.mark.usefixtures("survivor")
def test_a_new_cluster_keeps_the_revocations_of_a_survivor(old):
    refuse(old, *REBUILD, "--ssh", kind="old-store")
    old.imagegen(*CATCH_UP)
    old.imagegen(*REBUILD, "--ssh")
    assert "ETCD_CLIENT_CRL_FILE" in (old.output / "members/a/user-data").read_text()


def test_a_rescue_names_the_revocations_after_its_machine_is_gone(old, survivor):
    stolen = read_certificate(read_pki(old).clients["app"])
    crl = base64.b64encode(survivor.locate("/etc/etcd/client-crl.der").read_bytes()).decode()
    stamp = survivor.locate(guest.STAMP).read_text()
    rescue = Rescue(member="c", size=len(SNAPSHOT), stamp=stamp, crls=(crl,))
    record_rescue(old.folder / "left.db", rescue)
    old.power_off("c")
    run_printed(old, refuse(old, *REBUILD, kind="old-store"), "certs revoke")
    old.imagegen(*REBUILD, "--offline")
    assert stolen.serial_number in read_pki(old).revoked


def test_a_lost_member_is_replaced_with_an_old_store_and_without_ssh(simulated, old):
    """Follow docs/store.md."""
    simulated.imagegen(*RENEW, *SSH)
    simulated.power_off("c")
    simulated.etcd.pass_time(30)
    assert "imagegen docs store" in refuse(old, "member", "replace", "cluster.yaml", "c")
    old.imagegen(*RENEW)
    for name in "ab":
        old[name].server.locate(guest.STAMP).unlink()
    old.run_scripts("renew", order="ab")
    old.replace_machine("c")
    assert not any(server.starts for server in old.etcd.servers)
