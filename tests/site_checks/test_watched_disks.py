"""The build warns if node exporter would not report etcd's disk."""

import pytest

from tests.conftest import EXAMPLES
from tests.site_checks.specs import format_members, list_uncertain_warnings

EXPORTER = "install: {extra_packages: [prometheus-node-exporter]}"
BELOW_MNT = "etcd: {data_directory: /mnt/volume/etcd}"


def list_settings(*lines: str) -> list[str]:
    doubts = list_uncertain_warnings(format_members("address: 10.0.0.N", "\n".join(lines)))
    return [doubt.what.partition(":")[0] for doubt in doubts]


@pytest.mark.parametrize(
    ("disk", "settings"),
    [
        (BELOW_MNT, ["etcd.data_directory"]),
        ("etcd: {data_directory: /media/a, wal_directory: /media/a/wal}", ["etcd.data_directory"]),
        ("data_disk: {device: /dev/disk/by-id/a, mount_point: /mnt/a}", ["data_disk.mount_point"]),
        ("etcd: {data_directory: /mnt2/mnt/etcd}", []),
    ],
)
def test_directories_below_mnt_and_media_are_reported(disk, settings):
    assert list_settings(EXPORTER, disk) == settings


@pytest.mark.parametrize(
    ("exporter", "is_reported"),
    [
        (f"{EXPORTER}\ntargets: [existing]", True),
        ("extra_user_data: {packages: [prometheus-node-exporter]}", True),
        ("extra_user_data: {runcmd: [apt-get install -y prometheus-node-exporter]}", True),
        ("install: {mode: preinstalled}\nclients: [{name: prometheus}]", True),
        ("renewal: {}", False),
    ],
)
def test_only_a_spec_with_node_exporter_is_reported(exporter, is_reported):
    assert len(list_settings(exporter, BELOW_MNT)) == is_reported


@pytest.mark.parametrize(
    ("arguments", "is_reported"),
    [
        ("--collector.systemd", True),
        ("--collector.filesystem.mount-points-exclude=^/(dev|mnt)($|/)", True),
        ("--collector.filesystem.mount-points-exclude=^/(dev|media|mnt/scratch)($|/)", False),
        ("--collector.filesystem.ignored-mount-points ^/dev", False),
    ],
)
def test_the_site_can_set_the_list(arguments, is_reported):
    file = f"{{path: /etc/default/prometheus-node-exporter, content: 'ARGS=\"{arguments}\"'}}"
    site = f"extra_user_data: {{write_files: [{file}]}}"
    assert len(list_settings(EXPORTER, BELOW_MNT, site)) == is_reported


def test_a_wal_on_its_own_disk_is_reported():
    image = "install: {mode: preinstalled}\nclients: [{name: prometheus}]"
    assert list_settings(image, "etcd: {wal_directory: /mnt/fast/wal}") == ["etcd.wal_directory"]


def test_the_example_for_production_sets_the_list():
    site = f"extra_user_data: '{EXAMPLES / 'production/base.yaml'}'"
    assert "etcd.data_directory" not in list_settings(EXPORTER, BELOW_MNT, site)
