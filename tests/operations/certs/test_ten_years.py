"""Nothing expires unannounced in ten years with default lifetimes and a daily renewal."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from imagegen.base.problems import Severity
from tests.conftest import require_program
from tests.operations.certs.years import Years

DAYS = 3700
NOTICE = 14
#: Clients fail at the end of each lifetime, and when the CA ends, because the operator waits.
FAILURES = 4
#: The days on which the web server is away, and on which a member is off.
TROUBLES = {
    "none": ((), {}),
    "during renewals": (
        (*range(1030, 1100), *range(2060, 2090)),
        {"c": (*range(2000, 2200), *range(3500, 3620))},
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("trouble", TROUBLES)
def test_every_failure_is_announced_two_weeks_earlier(tmp_path, trouble):
    """The operator ignores every warning until clients fail, and then follows the hints."""
    years, (away, off) = Years(tmp_path), TROUBLES[trouble]
    metrics: dict[int, dict[str, float]] = {}
    hints: dict[int, str] = {}
    failures: dict[int, list[str]] = {}
    for day in range(1, DAYS):
        years.go_to(day)
        for name, member in years.members.items():
            if not member.is_on:
                member.started = years.now
            member.is_on = day not in off.get(name, ())
        holders = (years.client, *years.members.values())
        # On all other days, the command has nothing to sign.
        if day % 100 == 1 or any((holder.expiry - years.now).days < 62 for holder in holders):
            years.publish()
            for name in (name for name, member in years.members.items() if member.is_on):
                years.fetch(name, is_served=day not in away)
            warnings = [item for item in years.check_status() if item.severity is not Severity.NOTE]
            hints[day] = " ".join(item.hint for item in warnings)
        if not years.works:
            failures[day] = list_expected_alerts(years)
            follow_hints(years, hints[day - NOTICE])
            assert years.works, hints[day - NOTICE]
            assert not years.check_status()
        metrics[day] = dict(list_metrics(years))
    assert len(failures) == FAILURES
    announced = [(metrics[day - NOTICE], alerts) for day, alerts in failures.items()]
    check_alerts(tmp_path, [*announced, *((metrics[day], []) for day in (500, 1500, DAYS - 1))])


def list_expected_alerts(years: Years) -> list[str]:
    """Return the alert for each kind of certificate that has expired."""
    expiry = {
        "EtcdClientCertificateExpires": years.client.expiry,
        "EtcdCertificateExpires": min(m.expiry for m in years.members.values() if m.is_on),
    }
    return [alert for alert, end in expiry.items() if end < years.now]


def follow_hints(years: Years, hints: str) -> None:
    if "certs renew SPEC" in hints:
        years.run_scripts("".join(name for name, member in years.members.items() if member.is_on))
    if "imagegen build SPEC --refresh" in hints:
        years.hand_out()


def list_metrics(years: Years) -> Iterator[tuple[str, float]]:
    """Yield the dates that Prometheus has on this day, in seconds from now."""
    certificates = {("built_client", 'client="app"'): years.client.leaves["app"]}
    for name, member in years.members.items():
        for file, item in {"ca": member.ca, **member.leaves}.items() if member.is_on else ():
            certificates["certificate", f'member="{name}",file="{file}"'] = item
    for (kind, labels), item in certificates.items():
        dates = {"before": item.not_valid_before_utc, "after": item.not_valid_after_utc}
        for part, date in dates.items():
            metric = f'imagegen_{kind}_not_{part}_timestamp_seconds{{cluster="made",{labels}}}'
            yield metric, (date - years.now).total_seconds()


def check_alerts(folder: Path, days: list[tuple[dict[str, float], list[str]]]) -> None:
    """Let promtool evaluate the shipped alerts for certificates with the metrics of some days."""
    groups = yaml.safe_load((folder / "out/made/monitoring/alerts.yaml").read_text())["groups"]
    rules = [group for group in groups if group["name"] == "etcd-certificates"]
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": rules}))
    tests = [
        {
            "interval": "5m",
            "input_series": [
                {"series": name, "values": f"{at:.0f}x24"} for name, at in dates.items()
            ],
            "promql_expr_test": [
                {
                    "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
                    "eval_time": "2h",
                    "exp_samples": [{"labels": f'{{alertname="{a}"}}', "value": 1} for a in alerts],
                }
            ],
        }
        for dates, alerts in days
    ]
    document = {"rule_files": ["rules.yaml"], "evaluation_interval": "5m", "tests": tests}
    (folder / "test.yaml").write_text(yaml.safe_dump(document))
    command = (require_program("promtool"), "test", "rules", folder / "test.yaml")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
