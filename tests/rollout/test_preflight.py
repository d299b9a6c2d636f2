"""No command restarts etcd with settings that would lose writes, or stop them."""

import shutil

import pytest

from imagegen.documents import guest
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.operator import (
    APPLY,
    DIFF,
    QUOTA,
    RENEW,
    SSH,
    STATUS,
    refuse,
)
from tests.helpers.command import append, edit, tree
from tests.helpers.database import make_database
from tests.helpers.kinds import list_kinds

FORCE = " ETCD_FORCE_NEW_CLUSTER = 'true'\n"
RESTARTS = {
    "apply": (*APPLY, "--restart"),
    "renew": (*RENEW, "--new-keys"),
    "rotate-ca": ("certs", "rotate-ca", "cluster.yaml", "--peer"),
    "upgrade": ("upgrade", "cluster.yaml"),
    "reboot": ("reboot", "cluster.yaml"),
    "restore": ("snapshot", "restore", "cluster.yaml", "saved.db"),
}


def add_line(cluster, name, line):
    append(cluster[name].server.locate(guest.ETCD_DEFAULTS), line)


def outgrow_the_spec(cluster):
    """Raise the leader's quota by hand, and let its database pass the spec's quota."""
    add_line(cluster, "a", f"ETCD_QUOTA_BACKEND_BYTES={8 << 30}\n")
    cluster["a"].restart()
    cluster["a"].write(cluster["a"].data / "member/snap/db", make_database((), size=5 << 30))


@pytest.mark.parametrize("command", RESTARTS)
def test_the_last_member_is_checked_before_the_first_one_changes(simulated, command):
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    add_line(simulated, "a", FORCE)
    refuse(simulated, *RESTARTS[command], *SSH, kind="unsafe-setting")


@pytest.mark.parametrize("command", ["renew", "upgrade", "restore"])
def test_a_script_refuses_even_with_force(simulated, command):
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen(*RESTARTS[command], "--yes")
    script = simulated.output / command / "b/apply.sh"
    shutil.copy(simulated.folder / "saved.db", script.parent)
    add_line(simulated, "b", FORCE)
    before = tree(simulated["b"].server.disk)
    done = simulated.run("b", "IMAGEGEN_FORCE=1", "sh", str(script))
    assert "ETCD_FORCE_NEW_CLUSTER is set" in done.stderr
    assert (tree(simulated["b"].server.disk), simulated["b"].server.starts) == (before, 0)


def test_the_setting_is_reported_and_can_be_removed(simulated):
    add_line(simulated, "a", FORCE)
    assert "unsafe-setting" in list_kinds(simulated.imagegen(*STATUS, "--ssh"))
    assert "unsafe-setting" in list_kinds(simulated.imagegen(*DIFF, status=2))
    simulated.imagegen(*RENEW, *SSH)  # this does not restart etcd
    simulated.imagegen(*APPLY, *SSH, "--remove-unknown")
    simulated.imagegen(*DIFF)


def test_the_setting_is_reported_while_another_member_is_off(simulated):
    simulated.power_off("a")
    add_line(simulated, "c", FORCE)
    assert "unsafe-setting" in list_kinds(simulated.try_imagegen(*STATUS, "--ssh").stdout)


def test_a_replacement_warns_of_the_setting(simulated):
    add_line(simulated, "a", FORCE)
    simulated.power_off("c")
    simulated.etcd.pass_time(30)
    output = simulated.imagegen("member", "replace", "cluster.yaml", "c", "--ssh", "--dry-run")
    assert "unsafe-setting" in list_kinds(output)


def test_a_member_that_has_dropped_the_others_is_not_back(simulated):
    simulated.imagegen(*APPLY)
    simulated["b"].server.force_new_cluster(simulated.etcd.state)
    done = simulated.run("b", "sh", str(simulated.output / "apply/b/apply.sh"), "restart")
    assert "no longer lists the other members" in done.stderr
    assert "left-cluster" in list_kinds(simulated.imagegen(*RENEW, *SSH, status=1))


def test_a_quota_below_the_database_is_refused(simulated):
    append(simulated.path, QUOTA)
    outgrow_the_spec(simulated)
    assert "change the spec instead" in simulated.imagegen(*DIFF, status=2)
    for options in ((), ("--dry-run",)):
        refuse(simulated, *APPLY, *SSH, *options, kind="unsafe-setting")
    simulated.imagegen(*APPLY)
    assert "reject all writes" in simulated.run_script("a", "apply").stderr
    edit(simulated.path, "4GiB", "6GiB")
    simulated.imagegen(*APPLY, *SSH)


def test_remaining_differences_are_shown_before_the_question(simulated):
    add_line(simulated, "b", "ETCD_MAX_WALS=7\n")
    assert "ETCD_MAX_WALS" in simulated.try_imagegen(*APPLY, "--ssh", typed="n\n").stdout


@pytest.mark.parametrize("options", [(), ("--new-keys",)], ids=["same keys", "new keys"])
def test_expired_certificates_are_renewed_after_a_restart(simulated, calendar, options):
    calendar.skip(days=1200)
    for name in simulated.names:
        simulated[name].restart()
    assert "waiting for the other members" in simulated.imagegen(*RENEW, *SSH, *options)
    simulated.imagegen(*STATUS)


def test_a_restore_is_refused_while_the_certificates_are_expired(simulated, calendar):
    """It would discard the newest writes, and the members would still reject each other."""
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    calendar.skip(days=1200)
    assert "imagegen certs renew" in refuse(simulated, *RESTARTS["restore"], *SSH)


def test_status_and_diff_warn_of_a_changed_directory(simulated):
    append(simulated["b"].server.locate(guest.ETCD_DEFAULTS), "ETCD_DATA_DIR=/srv/etcd\n")
    for command in ("status", "diff"):
        assert "unsafe-setting" in list_kinds(simulated.imagegen(command, "cluster.yaml", "--ssh"))
