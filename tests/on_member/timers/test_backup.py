"""Test imagegen.on_member.timers.backup: the metrics. tests/real_etcd runs it as users do."""

import json
import os
from pathlib import Path

import pytest

from imagegen.on_member.timers import backup


@pytest.fixture
def publish(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that publishes these gauges, and returns the metrics."""
    config = tmp_path / "backup.json"
    config.touch()
    os.utime(config, (1000, 1000))
    monkeypatch.setattr(backup, "BACKUP_CONFIG", config)

    def run(gauges: str, result: str = "exit-code") -> str:
        (tmp_path / "facts.json").write_text(gauges)
        monkeypatch.setenv("SERVICE_RESULT", result)
        monkeypatch.setenv("EXIT_STATUS", "12")
        backup.publish(
            {"cluster": "c", "member": "a", "every": 60, "metrics": str(tmp_path)}, tmp_path
        )
        return (tmp_path / "imagegen_backup.prom").read_text()

    return run


@pytest.mark.parametrize(("result", "reason"), [("exit-code", "disk"), ("timeout", "timeout")])
@pytest.mark.parametrize("gauges", ["", "[" * 4000, '{"proven_keys": []}', "7"], ids=len)
def test_a_failure_is_reported_whatever_the_last_run_has_left(publish, gauges, result, reason):
    assert f'reason="{reason}"}} 1' in publish(gauges, result)


def test_a_backup_is_due_from_the_first_day(publish):
    assert 'imagegen_backup_due_since_timestamp_seconds{cluster="c",member="a"} 1000.0' in publish(
        ""
    )
    gauges = json.dumps({"last_success_timestamp_seconds": 5000, "other{} 1\nmetric": 1})
    metrics = publish(gauges)
    assert 'imagegen_backup_due_since_timestamp_seconds{cluster="c",member="a"} 5060.0' in metrics
    assert (
        'imagegen_backup_proof_due_since_timestamp_seconds{cluster="c",member="a"} 1000.0'
        in metrics
    )
    assert "other" not in metrics
