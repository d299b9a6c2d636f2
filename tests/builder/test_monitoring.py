"""Files for Prometheus; tests/real_etcd/test_monitoring.py uses them with real members."""

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from cryptography import x509

from tests.conftest import EXAMPLES, ROOT, require_program
from tests.helpers.command import Run
from tests.helpers.dashboard import read_panels

SPEC = (EXAMPLES / "smallest.yaml").read_text()
FOLDER = Path("out/small/monitoring")
DAY = 86400
CERTIFICATE = "imagegen_certificate_not_{}_timestamp_seconds"
BACKUP = "imagegen_backup_{}"
UP = 'up{job="etcd",cluster="small",instance="%s"}'
NODE = 'up{job="node",cluster="small",instance="%s"}'
CLIENT = 'imagegen_client_not_after_timestamp_seconds{cluster="small",client="client"}'
TRIP = 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd",cluster="far",le="%s"}'
TRIP_LIMIT = 'imagegen_built_round_trip_limit_seconds{cluster="far"}'
TRIPS_OF_300_MS = {TRIP % 0.2048: "0x300", TRIP % 0.4096: "0+9x300", TRIP % "+Inf": "0+9x300"}
ELECTIONS = 'etcd_server_leader_changes_seen_total{job="etcd",cluster="small",instance="a"}'
CRL = 'imagegen_crl_number{cluster="small",instance="%s",file="peer-crl.der"}'
BUILT_CRL = 'imagegen_built_crl_number{cluster="small",file="peer-crl.der"}'
DISK = 'node_filesystem_%s_bytes{cluster="small",instance="a",fstype="%s"}'
PEER = 'etcd_network_active_peers{job="etcd",cluster="small",instance="a",Remote="%s"}'
PROCESS = 'process_%s{job="etcd",cluster="small",instance="%s"}'
STARTS = {PROCESS % ("start_time_seconds", name): "1x300" for name in "bc"}
STARTS |= {PROCESS % ("cpu_seconds_total", name): "0+1x300" for name in "abc"}
STARTS |= {PROCESS % ("start_time_seconds", "a"): "0+300x300"}

#: For each case: the metrics with their values every 5 minutes, and the alerts after 24 hours.
#: Member `a` is up unless the case says otherwise.
CASES: dict[str, tuple[dict[str, str], set[str]]] = {
    "a healthy cluster": (
        {
            "etcd_server_has_leader": "1x300",
            CERTIFICATE.format("before"): "0x300",
            CERTIFICATE.format("after"): f"{90 * DAY}x300",
        },
        set(),
    ),
    "two clusters of other tools": (
        {
            f'etcd_server_proposals_{state}_total{{job="{job}"}}': values
            for job, values in (("etcd", "900000+60x300"), ("old", "500+6x300"))
            for state in ("applied", "committed")
        },
        set(),
    ),
    "round trips of 110 ms": (
        {TRIP % 0.1024: "0x300", TRIP % 0.2048: "0+9x300", TRIP % "+Inf": "0+9x300"},
        set(),
    ),
    "round trips of 300 ms": (TRIPS_OF_300_MS, {"EtcdSlowNetwork"}),
    "round trips that the spec expects": (TRIPS_OF_300_MS | {TRIP_LIMIT: "0.8192x300"}, set()),
    "no targets": ({UP % "a": ""}, {"EtcdNotMonitored"}),
    "one member of three is down": ({UP % "b": "1x300", UP % "c": "0x300"}, {"EtcdMemberDown"}),
    "all members are down": (
        {UP % name: "0x300" for name in "abc"},
        {"EtcdMemberDown", "EtcdNoQuorum"},
    ),
    "two members of four are down": (
        {UP % "b": "1x300", UP % "c": "0x300", UP % "d": "0x300"},
        {"EtcdMemberDown", "EtcdNoQuorum"},
    ),
    "a broken link": ({UP % "b": "1x300", PEER % "b": "0x300"}, {"EtcdLinkDown"}),
    "a removed peer": ({UP % "b": "1x300", PEER % "b": "1x300", PEER % "c": "0x300"}, set()),
    "a crash every five minutes": (
        STARTS | {PROCESS % ("cpu_seconds_total", "a"): "2 1 " * 150},
        {"EtcdMemberRestarts"},
    ),
    "steps of the clock, which change the start time": (STARTS, set()),
    "node exporter is down": ({NODE % "a": "0x300"}, {"EtcdNodeExporterDown"}),
    "node exporter of another machine is down": ({NODE % "web": "0x300"}, set()),
    "a member without metrics": (
        {'up{job="etcd",cluster="small",instance="b",reports="renewal"}': "1x300"},
        {"EtcdMetricMissing"},
    ),
    "an election every minute": ({ELECTIONS: "0+5x300"}, {"EtcdFrequentElections"}),
    "an election every 15 minutes": ({ELECTIONS: "0+0.33x300"}, set()),
    "a clock that is an hour behind": (
        {'node_time_seconds{cluster="small",instance="a"}': "-3600+300x300"},
        {"EtcdClockWrong"},
    ),
    "a right clock": ({'node_time_seconds{cluster="small",instance="a"}': "0+300x300"}, set()),
    "a full disk": (
        {DISK % ("avail", "ext4"): "5x300", DISK % ("size", "ext4"): "100x300"},
        {"EtcdDiskNearlyFull"},
    ),
    "a seed, which is always full": (
        {DISK % ("avail", "iso9660"): "0x300", DISK % ("size", "iso9660"): "100x300"},
        set(),
    ),
    "an alarm from before a restart": (
        {
            'imagegen_alarm_active{cluster="small",alarm_type="NOSPACE"}': "1x300",
            'etcd_debugging_server_alarms{cluster="small",alarm_type="NOSPACE"}': "0x300",
        },
        {"EtcdAlarmRaised"},
    ),
    "a client that reports an old file": (
        {CLIENT: f"{20 * DAY}x300"},
        {"EtcdClientCertificateExpires"},
    ),
    "a certificate that nobody renews": (
        {
            CERTIFICATE.format("before"): f"{-1000 * DAY}x300",
            CERTIFICATE.format("after"): f"{20 * DAY}x300",
        },
        {"EtcdCertificateExpires"},
    ),
    "a CRL that one member lacks": (
        {CRL % "a": "2x300", CRL % "b": "4x300"},
        {"EtcdRevocationMissing"},
    ),
    "a CRL that all members lack": (
        {CRL % "a": "2x300", BUILT_CRL: "4x300"},
        {"EtcdRevocationMissing"},
    ),
    "a CRL that is newer than the build": ({CRL % "a": "4x300", BUILT_CRL: "2x300"}, set()),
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
    "different data, and then successful runs": (
        {
            BACKUP.format('failed{cluster="c",reason="data"}'): "_x12 1 1 stale",
            BACKUP.format('failed{cluster="c"}'): "0x11 stale _ 0x286",
        },
        {"EtcdDataDiffers"},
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


@pytest.mark.slow
def test_the_folder_comes_and_goes_with_the_settings(tmp_path):
    """Use Prometheus's own certificate, and leave no key behind."""
    run = build(tmp_path, "renewal: {}\n")
    assert "operator's client certificate" not in run.err
    used = (tmp_path / FOLDER / "client.pem").read_text()
    assert used == (tmp_path / "out/small/client/prometheus.pem").read_text()
    [etcd, node] = yaml.safe_load((tmp_path / FOLDER / "scrape.yaml").read_text())["scrape_configs"]
    assert etcd["static_configs"][0]["targets"] == ["192.0.2.11:2379"]
    assert node["static_configs"][0]["targets"] == ["192.0.2.11:9100"]
    build(tmp_path, "")
    assert not (tmp_path / FOLDER).exists()


@pytest.mark.slow
def test_a_build_records_the_number_of_the_crl(tmp_path):
    build(tmp_path, "renewal: {}\n")
    assert Run("certs", "revoke", "cluster.yaml", "--client", "client", cwd=tmp_path).status == 0
    build(tmp_path, "renewal: {}\n")
    crl = x509.load_pem_x509_crl((tmp_path / "pki/small/client-crl.pem").read_bytes())
    number = crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number
    [group] = yaml.safe_load((tmp_path / FOLDER / "clients.yaml").read_text())["groups"]
    assert group["rules"][-1] == {
        "record": "imagegen_built_crl_number",
        "expr": f"vector({number})",
        "labels": {"cluster": "small", "file": "client-crl.der"},
    }


@pytest.mark.parametrize(("heartbeat", "limit"), [(100, 0.2048), (300, 0.8192), (2000, 1.6384)])
def test_the_limit_for_round_trips_follows_the_heartbeat(heartbeat, limit, tmp_path):
    timing = f"heartbeat_interval_ms: {heartbeat}, election_timeout_ms: {10 * heartbeat}"
    build(tmp_path, f"renewal: {{}}\netcd: {{{timing}}}\n")
    assert f"vector({limit})" in (tmp_path / FOLDER / "clients.yaml").read_text()


@pytest.fixture(scope="module")
def monitoring(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("monitoring")
    build(folder, "renewal: {}\n")
    return folder / FOLDER


@pytest.mark.programs
def test_prometheus_accepts_the_files(monitoring):
    promtool = require_program("promtool")
    for kind, name in (
        ("config", "scrape.yaml"),
        ("rules", "alerts.yaml"),
        ("rules", "clients.yaml"),
    ):
        subprocess.run((promtool, "check", kind, monitoring / name), check=True)


def test_another_user_can_read_a_copy_except_for_the_key(monitoring):
    modes = {path.name: path.stat().st_mode & 0o777 for path in (monitoring, *monitoring.iterdir())}
    assert modes.pop("monitoring") == 0o755
    assert modes.pop("client-key.pem") == 0o600
    assert set(modes.values()) == {0o644}
    assert monitoring.parent.stat().st_mode & 0o777 == 0o700


@pytest.mark.slow
def test_check_reports_only_a_readable_key(tmp_path):
    build(tmp_path, "renewal: {}\n")
    assert Run("check", "out", cwd=tmp_path).status == 0
    (tmp_path / FOLDER / "client-key.pem").chmod(0o644)
    assert "client-key.pem: has mode 0644" in Run("check", "out", cwd=tmp_path).err


def test_missing_data_is_never_green_and_an_expiry_is_not_cut_off(monitoring):
    panels = read_panels(monitoring.parent)
    first_row = [panel for panel in panels if panel["gridPos"]["y"] == 0]
    assert sum(panel["gridPos"]["w"] for panel in first_row) == 24
    for panel in first_row:
        assert panel["targets"][0]["instant"]  # a range would show the last value that existed
        assert panel["fieldConfig"]["defaults"]["thresholds"]["steps"][0]["color"] != "green"
    axes = [panel["fieldConfig"]["defaults"] for panel in panels if "expires" in panel["title"]]
    assert axes == [{"unit": "s"}] * 2


def list_alerts(monitoring: Path) -> list[dict[str, Any]]:
    groups = yaml.safe_load((monitoring / "alerts.yaml").read_text())["groups"]
    return [rule for group in groups for rule in group["rules"] if "alert" in rule]


@pytest.mark.parametrize(
    ("age", "left", "fires"), [(345, 20, True), (5, 20, False), (999, 22, False)]
)
def test_a_certificate_expires_in_its_last_weeks_and_its_last_quarter(monitoring, age, left, fires):
    """This expression means the same in Python, so the test does not need Prometheus."""
    [rule] = (rule for rule in list_alerts(monitoring) if rule["alert"] == "EtcdCertificateExpires")
    values = {CERTIFICATE.format("before"): -age * DAY, CERTIFICATE.format("after"): left * DAY}
    assert eval(rule["expr"], {"time": lambda: 0, **values}) is fires


def test_each_metric_of_an_alert_has_an_alert_for_its_absence(monitoring):
    alerts = list_alerts(monitoring)
    watched = {alert["labels"].get("metric") for alert in alerts}
    used = set(
        re.findall(r"\b(?:etcd|grpc_server|imagegen|node)_\w+", str([a["expr"] for a in alerts]))
    )
    assert used - watched == {
        # Alerts have a second source for these.
        "etcd_debugging_server_alarms",
        "imagegen_client_not_after_timestamp_seconds",
        "node_time_seconds",
        # These are written together with a watched one.
        "imagegen_backup_due_since_timestamp_seconds",
        "imagegen_backup_last_success_timestamp_seconds",
        "imagegen_backup_proof_due_since_timestamp_seconds",
        "imagegen_backup_proven_timestamp_seconds",
        "imagegen_built_client_not_before_timestamp_seconds",
        "imagegen_built_crl_number",
        "imagegen_built_round_trip_limit_seconds",
        "imagegen_crl_number",
        "imagegen_renewal_failed",
        # A rule records this from the metrics of the process.
        "imagegen_recent_restarts",
        # A single member has no peers, and node exporter may have other labels.
        "etcd_network_active_peers",
        "imagegen_peer_round_trip_median_seconds",
        "node_filesystem_avail_bytes",
        "node_filesystem_files",
        "node_filesystem_files_free",
        "node_filesystem_size_bytes",
    }


def test_alerts_for_silent_members_name_both_causes(monitoring):
    summaries = {
        alert["alert"]: alert["annotations"]["summary"] for alert in list_alerts(monitoring)
    }
    for name in ("EtcdMemberDown", "EtcdNoQuorum"):
        assert re.search("down, or .* certificates", summaries[name])


def test_the_manual_has_each_alert(monitoring):
    documented = re.findall(
        r"^\| `(Etcd\w+)`", (ROOT / "docs/monitoring-details.md").read_text(), re.MULTILINE
    )
    assert set(documented) == {alert["alert"] for alert in list_alerts(monitoring)}


@pytest.mark.programs
@pytest.mark.parametrize("case", CASES)
def test_alerts_fire_only_with_a_cause(monitoring, tmp_path, case):
    series, expected = CASES[case]
    series = {UP % "a": "1x300"} | series
    values = [{"series": name, "values": value} for name, value in series.items() if value]
    samples = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected]
    test: dict[str, Any] = {
        "interval": "5m",
        "input_series": values,
        "promql_expr_test": [
            {
                "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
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


def test_a_plain_cluster_gets_the_files_without_timers(monitoring, tmp_path):
    assert Run("build", EXAMPLES / "icc-etcd-plain.yaml", cwd=tmp_path).status == 0
    folder = tmp_path / "out/icc-etcd/monitoring"
    etcd, _ = yaml.safe_load((folder / "scrape.yaml").read_text())["scrape_configs"]
    assert etcd["relabel_configs"][0]["replacement"] == "clients"  # alerts expect no timer
    assert (folder / "dashboard.json").read_text() == (monitoring / "dashboard.json").read_text()
