"""A script gives a member what the seed of an earlier version lacked."""

import json
import os

import pytest

from imagegen.documents import guest
from imagegen.documents.templates import read_shipped
from imagegen.on_member.scripts import migration
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import SPEC


def test_the_instance_id_is_from_the_best_source_that_exists(tmp_path, monkeypatch):
    monkeypatch.setattr(migration, "CONFIG", tmp_path / "member.json")
    config = {"root": str(tmp_path)}
    assert migration.find_seed_id(config) == "unknown-g1"
    for seconds, name in enumerate("bca"):
        (mark := tmp_path / f"var/lib/imagegen/finished-{name}").mkdir(parents=True)
        os.utime(mark, (0, seconds))
    assert migration.find_seed_id(config) == "a"
    (tmp_path / "member.json").write_text('{"instance_id": "a-0123456789abcdef-g2r1"}')
    assert migration.find_seed_id(config) == "a-0123456789abcdef-g2r1"


@pytest.fixture
def older(tmp_path) -> SimulatedCluster:
    """Return members whose seed waits for a time server, and lacks two scripts and `http_url`."""
    (tmp_path / "templates").mkdir()
    dropin = read_shipped("etcd-dropin.conf.j2").replace("time-set", "time-sync")
    (tmp_path / "templates/etcd-dropin.conf.j2").write_text(f"{dropin}LimitNOFILE=65536\n")
    cluster = SimulatedCluster(tmp_path, f"{SPEC}templates: templates\n").install_seeds()
    for name in cluster.names:
        locate = cluster[name].server.locate
        config = json.loads(locate(guest.CONFIG).read_text())
        del config["http_url"]
        locate(guest.CONFIG).write_text(json.dumps(config))
        locate(guest.INSTALL_SCRIPT).unlink()
        locate(guest.START_SCRIPT).unlink()
    return cluster


@pytest.mark.parametrize("command", ["apply", "certs renew"])
def test_each_script_that_replaces_the_program_migrates_the_member(older, command):
    older.write_spec(SPEC)
    now = ("--now", older.now.isoformat())
    output = older.imagegen(*command.split(), "cluster.yaml", *now)
    output += "".join(older.run_scripts(command.split()[-1]))
    assert "restarting" not in output
    for name in older.names:
        locate = older[name].server.locate
        config = json.loads(locate(guest.CONFIG).read_text())
        assert config["http_url"] == config["client_url"]
        assert "systemctl start" in locate(guest.START_SCRIPT).read_text()
        assert locate(guest.INSTALL_SCRIPT).exists()
        assert "time-sync" not in locate(guest.ETCD_DROPIN).read_text()
    older.imagegen("diff", "cluster.yaml", "--ssh", "--exit-code", *now)


def test_a_wait_for_the_time_server_in_the_users_template_stays(older):
    older.imagegen("apply", "cluster.yaml", "--now", older.now.isoformat())
    older.run_scripts("apply")
    assert "time-sync" in older["a"].server.locate(guest.ETCD_DROPIN).read_text()
