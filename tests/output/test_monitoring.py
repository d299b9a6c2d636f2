"""Files for Prometheus; tests/real_etcd/test_monitoring.py uses them with real members."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.conftest import EXAMPLES, require_program
from tests.helpers.command import Run

SPEC = (EXAMPLES / "smallest.yaml").read_text()
FOLDER = Path("out/small/monitoring")
DAY = 86400
CERTIFICATE = "imagegen_certificate_not_{}_timestamp_seconds"
BACKUP = "imagegen_backup_{}"

#: For each case: the metrics with their values every 5 minutes, and the alerts after 24 hours.
CASES: dict[str, tuple[dict[str, str], set[str]]] = {
    "a healthy cluster": (
        {
            'up{job="etcd"}': "1x300",
            "etcd_server_has_leader": "1x300",
            CERTIFICATE.format("before"): "0x300",
            CERTIFICATE.format("after"): f"{90 * DAY}x300",
        },
        set(),
    ),
    "a certificate that nobody renews": (
        {
            CERTIFICATE.format("before"): f"{-1000 * DAY}x300",
            CERTIFICATE.format("after"): f"{20 * DAY}x300",
        },
        {"EtcdCertificateExpires"},
    ),
    "a short lifetime": (
        {CERTIFICATE.format("before"): "0x300", CERTIFICATE.format("after"): f"{14 * DAY}x300"},
        set(),
    ),
    "a backup that only one member has seen": (
        {
            BACKUP.format('last_success_timestamp_seconds{cluster="c",instance="a"}'): "0x300",
            BACKUP.format('last_success_timestamp_seconds{cluster="c",instance="b"}'): "0+300x300",
            BACKUP.format('interval_seconds{cluster="c"}'): "3600x300",
        },
        set(),
    ),
    "an old backup": (
        {
            BACKUP.format('last_success_timestamp_seconds{cluster="c"}'): "0x300",
            BACKUP.format('interval_seconds{cluster="c"}'): "3600x300",
        },
        {"EtcdBackupOld"},
    ),
    "backups that have never worked": (
        {
            BACKUP.format('due_since_timestamp_seconds{cluster="c"}'): "0x300",
            BACKUP.format('proof_due_since_timestamp_seconds{cluster="c"}'): f"{-6 * DAY}x300",
            BACKUP.format('interval_seconds{cluster="c"}'): "3600x300",
        },
        {"EtcdBackupOld", "EtcdBackupUnproven"},
    ),
    "a new member that has not seen the backups yet": (
        {
            BACKUP.format('proven_timestamp_seconds{cluster="c",instance="a"}'): "0x300",
            BACKUP.format('proof_due_since_timestamp_seconds{cluster="c"}'): f"{-9 * DAY}x300",
        },
        set(),
    ),
}


def build(folder: Path, extra: str) -> Run:
    (folder / "cluster.yaml").write_text(SPEC + extra)
    run = Run("build", "cluster.yaml", "--force", cwd=folder)
    assert run.status == 0, run.err
    return run


def test_the_folder_comes_and_goes_with_the_settings(tmp_path):
    """Use Prometheus's own certificate, and leave no key behind."""
    run = build(tmp_path, "renewal: {}\n")
    assert "operator's client certificate" in run.err
    run = build(tmp_path, "renewal: {}\nclients: [{name: prometheus}]\n")
    assert "operator's client certificate" not in run.err
    used = (tmp_path / FOLDER / "client.pem").read_text()
    assert used == (tmp_path / "out/small/client/prometheus.pem").read_text()
    [etcd, node] = yaml.safe_load((tmp_path / FOLDER / "scrape.yaml").read_text())["scrape_configs"]
    assert etcd["static_configs"][0]["targets"] == ["192.0.2.11:2379"]
    assert node["static_configs"][0]["targets"] == ["192.0.2.11:9100"]
    build(tmp_path, "")
    assert not (tmp_path / FOLDER).exists()


@pytest.fixture(scope="module")
def monitoring(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("monitoring")
    build(folder, "renewal: {}\n")
    return folder / FOLDER


def test_prometheus_accepts_the_files(monitoring):
    promtool = require_program("promtool")
    for kind, name in (("config", "scrape.yaml"), ("rules", "alerts.yaml")):
        subprocess.run((promtool, "check", kind, monitoring / name), check=True)


@pytest.mark.parametrize("case", CASES)
def test_alerts_fire_only_with_a_cause(monitoring, tmp_path, case):
    series, expected = CASES[case]
    values = [{"series": name, "values": value} for name, value in series.items()]
    samples = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected]
    test: dict[str, Any] = {
        "interval": "5m",
        "input_series": values,
        "promql_expr_test": [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": "24h",
                "exp_samples": samples,
            }
        ],
    }
    document = {
        "rule_files": [str(monitoring / "alerts.yaml")],
        "evaluation_interval": "5m",
        "tests": [test],
    }
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(document))
    done = subprocess.run(
        (require_program("promtool"), "test", "rules", tmp_path / "test.yaml"),
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
