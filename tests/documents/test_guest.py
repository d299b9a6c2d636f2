"""Test imagegen.documents.guest: names with rules of systemd or the platform."""

import json
import subprocess

import pytest

from imagegen.documents import guest
from tests.conftest import require_program
from tests.documents.rendered import built, documents, files_of


def test_each_member_has_its_own_label_for_keys():
    """Return a label for each member and generation, with at most 16 characters."""
    cluster, _ = built("icc-etcd")
    labels = {guest.get_keys_label(member.instance_id) for member in cluster.members}
    assert len(labels) == 5
    assert {len(label) for label in labels} == {16}
    config = json.loads(files_of(documents("icc-etcd", secrets="split"))[guest.CONFIG]["content"])
    assert config["keys"]["disk"] in labels


@pytest.mark.parametrize(
    ("path", "unit"),
    [
        ("/var/lib/etcd", "var-lib-etcd.mount"),
        ("/srv/etcd-data", r"srv-etcd\x2ddata.mount"),
        ("/.etcd/.data", r"\x2eetcd-.data.mount"),
    ],
)
@pytest.mark.programs
def test_mount_units_are_named_by_systemds_rules(path, unit):
    """Compute the unit's name, because systemd requires it for a mount point."""
    assert guest.get_mount_unit_name(path) == unit
    program = require_program("systemd-escape")
    result = subprocess.run(
        [program, "--path", "--suffix=mount", path], capture_output=True, text=True, check=True
    )
    assert result.stdout.strip() == unit


def test_labels_stay_those_that_released_seeds_wait_for():
    digest = "0123456789abcdef"
    assert guest.get_keys_label(f"etcd-1-{digest}-g1") == "keys-0123456789a"
    assert guest.get_snapshot_label(digest) == "snap-0123456789a"
    assert guest.get_bundle_label(["abc"]) == "etcd-ba7816bf8f0"


def test_special_characters_in_the_name_of_a_mount_unit():
    assert guest.get_mount_unit_name("/srv/etcd-data") == r"srv-etcd\x2ddata.mount"
