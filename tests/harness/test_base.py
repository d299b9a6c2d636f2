"""The common methods of test clusters do the same in each kind.

`make test-boot` uses those of virtual machines.
"""

from contextlib import closing

import pytest

from tests.harness.base import BaseCluster
from tests.harness.loopback.cluster import LoopbackCluster
from tests.harness.namespaces.cluster import booted
from tests.harness.waiting import eventually
from tests.helpers.releases import real_archive
from tests.real_etcd.specs import spec_with


def stop_and_start_a_member(cluster: BaseCluster) -> None:
    def is_healthy() -> bool:
        return cluster.try_imagegen("status", "cluster.yaml").returncode == 0

    *_, name = cluster.names
    eventually(is_healthy, "a healthy cluster")
    assert cluster.run(name, "systemctl", "daemon-reload").returncode == 0
    cluster.stop(name)
    assert f"{name}: " in cluster.imagegen("status", "cluster.yaml", status=1)
    cluster.start(name)
    eventually(is_healthy, f"{name} is back")


def test_simulation(simulated):
    stop_and_start_a_member(simulated)


@pytest.mark.programs
def test_loopback(tmp_path):
    with closing(LoopbackCluster(tmp_path)) as cluster:
        cluster.form()
        stop_and_start_a_member(cluster)


@pytest.mark.etcd
def test_namespaces(tmp_path):
    """Its members also run no service that the machine of the developer has enabled."""
    archive, _ = real_archive(tmp_path, "3.6")
    with booted(spec_with(archive), "3.6", tmp_path, tmp_path) as cluster:
        stop_and_start_a_member(cluster)
        options = ("--all", "--state=active,activating,failed", "--plain", "--no-legend")
        listing = cluster.run(
            "small-1", "systemctl", "list-units", "--type=service,socket,timer,path", *options
        )
        units = [line.split()[0] for line in listing.stdout.splitlines()]
        assert "etcd.service" in units
        assert [
            u for u in units if not u.startswith(("etcd", "imagegen", "systemd-journald"))
        ] == []
