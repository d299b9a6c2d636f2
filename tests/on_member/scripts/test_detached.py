"""A stalled data disk does not block a script. The suite `boot-half-broken` has a real one."""

import fcntl
import os
from datetime import UTC, datetime

from imagegen.on_member.scripts.detached import run_detached
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import REVOKE, SSH
from tests.health.builders import SPEC


def test_it_waits_for_work_that_ends(tmp_path):
    run_detached((tmp_path / "done").touch, 60)
    assert (tmp_path / "done").exists()


def test_blocked_work_continues_without_the_locks(tmp_path):
    os.mkfifo(disk := tmp_path / "disk")
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        run_detached(lambda: disk.write_text("x" * 2**20), 0)
    with disk.open() as written, (tmp_path / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        assert len(written.read()) == 2**20


def test_a_revocation_does_not_wait_for_the_copy_on_the_data_disk(tmp_path, monkeypatch):
    script = os.getpid()

    def stall(*_):
        assert os.getpid() != script, "the script itself would wait forever"
        (tmp_path / "stalled").touch()

    spec = SPEC + "data_disk: {device: /dev/disk/by-id/etcd}\nclients: [{name: app}]\n"
    cluster = SimulatedCluster(tmp_path, spec, now=datetime.now(UTC)).install_seeds()
    monkeypatch.setattr("imagegen.on_member.scripts.state_copy.keep_state", stall)
    cluster.imagegen(*REVOKE, *SSH)
    assert (tmp_path / "stalled").exists()
