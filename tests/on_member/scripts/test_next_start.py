"""Predict etcd's next settings, and judge them. tests/real_etcd has the real systemd."""

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.hazards import QUOTA, find_hazards
from imagegen.on_member.scripts.next_start import predict_settings


def test_files_override_the_unit_and_flags_override_files(tmp_path):
    (tmp_path / "etcd").write_text("ETCD_B=file\nETCD_C=file\nETCD_GONE=1\nARGS='--d flag -e'")
    (tmp_path / "site.env").write_text("ETCD_C=site\nETCD_D=site\n")
    unit = f"""\
ExecStart={{ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd $ARGS ; ignore_errors=no ; pid=0 }}
Environment="ETCD_A=the unit" ETCD_B=unit
EnvironmentFiles={tmp_path}/etcd (ignore_errors=yes)
EnvironmentFiles={tmp_path}/*.env (ignore_errors=no)
EnvironmentFiles={tmp_path}/missing (ignore_errors=yes)
"""
    lines = {"ETCD_GONE": "", "ETCD_C": "ETCD_C=new"}
    settings = predict_settings({"settings": str(tmp_path / "etcd")}, unit, lines)
    values = [settings.get(f"ETCD_{name}") for name in (*"ABCDE", "GONE")]
    assert values == ["the unit", "file", "site", "flag", "true", None]


def test_an_open_quote_does_not_swallow_new_lines(tmp_path):
    (tmp_path / "etcd").write_text("ETCD_A='open\n")
    with pytest.raises(FailedError, match="quote"):
        predict_settings({"settings": str(tmp_path / "etcd")}, "", {"ETCD_B": "ETCD_B=1"})


@pytest.mark.parametrize(
    ("settings", "present", "is_safe"),
    [
        ({"ETCD_FORCE_NEW_CLUSTER": "1"}, {"ETCD_FORCE_NEW_CLUSTER": "1"}, False),
        ({"ETCD_FORCE_NEW_CLUSTER": "false"}, {}, True),
        ({"ETCD_CONFIG_FILE": "/etc/etcd.yaml"}, {}, False),
        ({"ETCD_DATA_DIR": "/b"}, {"ETCD_DATA_DIR": "/a"}, False),
        ({"ETCD_DATA_DIR": "/a/"}, {"ETCD_DATA_DIR": "/a"}, True),
        ({}, {"ETCD_WAL_DIR": "/wal"}, False),
        ({}, {QUOTA: "-1"}, False),
        ({QUOTA: str(3 << 30)}, {QUOTA: str(8 << 30)}, False),
        ({QUOTA: str(4 << 30)}, {QUOTA: str(8 << 30)}, True),
        ({QUOTA: "-1"}, {}, True),
        ({}, {}, True),
    ],
)
def test_hazards_for_a_database_of_3_gib(settings, present, is_safe):
    assert any(find_hazards(settings, present, 3 << 30)) != is_safe
