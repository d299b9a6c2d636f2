"""Repairs on a bad night lose no acknowledged write, with real etcd, systemd and sshd."""

import shutil
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from tests.harness.namespaces.cluster import booted
from tests.harness.versions import NEWEST_3_5
from tests.harness.waiting import eventually
from tests.harness.writer import PREFIX
from tests.helpers.command import append, edit
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.rollouts import Rollouts, allow_reboots
from tests.real_etcd.specs import spec_with

pytestmark = pytest.mark.etcd

#: Every command that restarts a member.
RESTARTS = (
    "reboot cluster.yaml",
    "apply cluster.yaml --restart",
    "upgrade cluster.yaml",
    "certs revoke cluster.yaml --serial 1234",
    "certs rotate-ca cluster.yaml --peer",
    "certs renew cluster.yaml --new-keys",
    "snapshot restore cluster.yaml saved.db",
)
DROPIN = "/etc/systemd/system/etcd.service.d/repair.conf"


def run_shell(member, script):
    done = member.run("sh", "-ec", script)
    assert done.returncode == 0, done.stderr


def assert_refused(rollouts, commands):
    before = rollouts.list_restarts()
    with rollouts.cluster.written_to() as writer:
        for command in commands:
            output = rollouts.run(*command.split(), status=1)
            assert "unsafe-setting" in list_kinds(output), output
    assert not writer.writes().failed
    assert rollouts.list_restarts() == before


def test_unsafe_settings_are_refused_by_every_command(tmp_path):
    old, new = (real_archive(tmp_path, etcd)[0] for etcd in (NEWEST_3_5, "3.6"))
    with booted(spec_with(old), NEWEST_3_5, tmp_path, tmp_path) as cluster:
        rollouts = Rollouts(cluster, tmp_path)
        rollouts.spec.write_text(spec_with(new))
        for member in rollouts.members:
            allow_reboots(member)
        fill = "for n in 1 2 3; do head -c 1000000 /dev/zero | etcdctl put large; done"
        assert cluster.shell(f"set -a; . ./etcdctl.env; {fill}").returncode == 0
        cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        last = cluster.find_leader()

        run_shell(last, "echo ETCD_FORCE_NEW_CLUSTER=true >>/etc/default/etcd")
        assert "unsafe-setting" in list_kinds(
            rollouts.ssh.imagegen("status", "cluster.yaml", cwd=tmp_path, yes=False)
        )
        assert_refused(rollouts, RESTARTS)

        run_shell(last, "sed -i /FORCE_NEW/d /etc/default/etcd")
        for lines in (
            "Environment=ETCD_FORCE_NEW_CLUSTER=1",
            "ExecStart=\nExecStart=/usr/local/bin/etcd --force-new-cluster",
        ):
            run_shell(last, f"echo '[Service]\n{lines}' >{DROPIN}")
            assert_refused(rollouts, RESTARTS[:1])

        run_shell(last, "echo ETCD_QUOTA_BACKEND_BYTES=2000000 >/etc/quota")
        run_shell(last, f"echo '[Service]\nEnvironmentFile=/etc/quota' >{DROPIN}")
        assert_refused(rollouts, RESTARTS)

        run_shell(last, f"rm {DROPIN}")
        append(rollouts.spec, "\netcd: {quota: 2MiB}\n")
        assert_refused(rollouts, ["apply cluster.yaml"])
        edit(rollouts.spec, "2MiB", "12MiB")  # less than the file, but more than the database
        with rollouts.restarting_in_turn():
            rollouts.run("apply", "cluster.yaml")


@contextmanager
def expired_after_writes(tmp_path):
    """Yield members that have restarted with expired certificates. Check their data at the end."""
    archive, _ = real_archive(tmp_path, "3.6")
    spec = spec_with(archive) + "\npki: {leaf_days: 1}\n"
    expiry = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=100)
    with booted(spec, "3.6", tmp_path, tmp_path, now=expiry - timedelta(days=1)) as cluster:
        rollouts = Rollouts(cluster, tmp_path)
        with cluster.written_to() as writer:
            cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        eventually(lambda: datetime.now(UTC) > expiry, "the certificates have expired", seconds=200)
        for member in rollouts.members:
            member.run("systemctl", "restart", "--no-block", "etcd")
        yield rollouts
        cluster.imagegen("build", "cluster.yaml", "--force")
        keys = cluster.etcdctl("get", PREFIX, "--prefix", "--keys-only").split()
        assert {f"{PREFIX}{number}" for number in writer.writes().acknowledged} <= set(keys)


@pytest.mark.parametrize("options", [(), ("--new-keys",)], ids=["same-keys", "new-keys"])
def test_expired_certificates_after_a_restart(tmp_path, options):
    with expired_after_writes(tmp_path) as rollouts:
        for command in RESTARTS[:4] if options else ():  # these cannot help, and must do no harm
            rollouts.run(*command.split(), status=1)
        output = rollouts.run("certs", "renew", "cluster.yaml", *options)
        assert "waiting-for-members" in list_kinds(output)


def test_expired_certificates_and_a_new_ca(tmp_path):
    """The change stops, and a renewal still brings back all acknowledged writes."""
    with expired_after_writes(tmp_path) as rollouts:
        rollouts.run(*RESTARTS[4].split(), status=1)
        rollouts.run("certs", "renew", "cluster.yaml")


def test_expired_certificates_and_a_restore(tmp_path):
    """The restore moves no data, even if the store already has new certificates."""
    restore = RESTARTS[6].split()
    with expired_after_writes(tmp_path) as rollouts:
        assert "certs renew cluster.yaml --ssh" in rollouts.run(*restore, status=1)
        rollouts.cluster.imagegen("certs", "renew", "cluster.yaml")
        assert "server.pem has expired" in rollouts.run(*restore, status=1)
        assert not any(list(m.folder.glob("var/lib/**/before-*")) for m in rollouts.members)
        rollouts.run("certs", "renew", "cluster.yaml")


def test_a_rescue_shows_that_the_store_is_old(tmp_path):
    archive, _ = real_archive(tmp_path, "3.6")
    old = ("--pki", "old")
    with booted(spec_with(archive), "3.6", tmp_path, tmp_path) as cluster:
        rollouts = Rollouts(cluster, tmp_path)
        shutil.copytree(tmp_path / "pki", tmp_path / "old", symlinks=True)
        cluster.etcdctl("put", "before", "kept")
        rollouts.run("certs", "revoke", "cluster.yaml", "--serial", "1234")
        for member in rollouts.members:
            member.run("systemctl", "stop", "etcd")
        rescue = ("snapshot", "rescue", "cluster.yaml", "left.db", "--from", "small-1")
        assert "catch-up" in rollouts.run(*rescue, *old)
        build = ("build", "cluster.yaml", "--new-cluster", "--from-snapshot", "left.db", "--force")
        assert "--serial 1234" in cluster.imagegen(*build, *old, status=1)
        rollouts.run("store", "catch-up", "cluster.yaml", *old)
        cluster.imagegen(*build, *old)
