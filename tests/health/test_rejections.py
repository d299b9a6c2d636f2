"""`status --ssh` names rejected clients.

rejected-connections.txt has lines that real etcd has logged, each below its cause and its clients.
"""

import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from imagegen.health.rejections import RejectionReason, read_rejections
from tests.harness.simulation.machine import OPERATOR_ADDRESS
from tests.health.rejection_lines import (
    EXPIRED,
    NO_CERTIFICATE,
    REVOKED,
    format_rejection,
    write_journal,
)
from tests.helpers.command import append

_, *SECTIONS = Path(__file__).with_name("rejected-connections.txt").read_text().split("## ")
REASONS = {
    "expired": RejectionReason.EXPIRED,
    "not valid yet": RejectionReason.NOT_VALID_YET,
    "unknown CA": RejectionReason.UNKNOWN_CA,
    "distrusts the server": RejectionReason.DISTRUST,
    "wrong name": RejectionReason.DISTRUST,
    "no certificate": RejectionReason.NO_CERTIFICATE,
    "HAProxy check-ssl": RejectionReason.NO_CERTIFICATE,
    "revoked": RejectionReason.REVOKED,
}


@pytest.mark.parametrize("section", SECTIONS, ids=lambda text: text[:20].partition("\n")[0])
def test_real_lines_have_their_reasons(simulated, section):
    cluster, seen = simulated.load_model(), set()
    caller = SimpleNamespace(
        run_on_members=lambda _, words: {"a": simulated.run("a", *words).stdout}
    )
    for cause, clients, line in re.findall(r"(?m)^# (.*): (.*)\n(.*)", section):
        expected = REASONS.get(cause)
        if cause == "unknown CA" and "jetcd" in clients:
            expected = RejectionReason.NO_CERTIFICATE
        if '"EOF"' in line or "peer endpoint" in line:
            expected = None
        write_journal(simulated["a"], line)
        entries = read_rejections(cluster, ["a"], caller).entries
        assert [entry.reason for entry in entries] == ([expected] if expected else []), line
        assert all(f'"{entry.address}:' in line for entry in entries)
        seen.add(expected)
    assert seen >= {*RejectionReason}


def find(cluster, *lines: str) -> list[dict]:
    """Return the findings for these lines in the log of b. The cluster must count as healthy."""
    for name in cluster.names:
        write_journal(cluster[name], *(lines if name == "b" else ()))
    return ask_status(cluster)


def ask_status(cluster) -> list[dict]:
    done = cluster.try_imagegen("status", "--ssh", "--json")
    assert done.returncode == 0
    report = json.loads(done.stdout)
    return [
        item for item in report["problems"] + report["notes"] if item["kind"] == "rejected-client"
    ]


@pytest.mark.parametrize(
    ("address", "error", "attempts", "severities"),
    [
        ("198.51.100.7", EXPIRED, 2, ["warning"]),
        ("198.51.100.7", EXPIRED, 1, []),
        ("198.51.100.7", NO_CERTIFICATE, 2, ["note"]),
        ("198.51.100.7", REVOKED, 2, []),
        (OPERATOR_ADDRESS, NO_CERTIFICATE, 2, []),
        (OPERATOR_ADDRESS, EXPIRED, 2, ["warning"]),
    ],
    ids=["expired", "once", "health check", "revoked", "status itself", "beside imagegen"],
)
def test_what_is_reported(simulated, address, error, attempts, severities):
    findings = find(simulated, *[format_rejection(address, error)] * attempts)
    assert [finding["severity"] for finding in findings] == severities
    assert all(finding["where"] == "b" and address in finding["what"] for finding in findings)


def test_damaged_lines_are_skipped_and_the_logs_text_is_not_printed(simulated):
    forged = format_rejection("203.0.113.1", EXPIRED)
    lines = (
        forged[:-20],
        'rejected connection certificate {"a": ' + "[" * 5000,
        'rejected connection certificate {"remote-addr": null, "error": 7}',
        "rejected connection certificate \udcff\0 {}",
        format_rejection("stranger", EXPIRED),
        format_rejection("[fe80::1%stranger]", f"{EXPIRED} stranger\x1b[2J", server_name=forged),
    )
    [finding] = find(simulated, *lines, *lines)
    assert re.fullmatch(r".*has expired: fe80::1 \(\d+ s ago\)", finding["what"])
    assert "stranger" not in str(finding)


@pytest.mark.slow
def test_only_a_part_of_a_flood_is_read_and_printed(simulated):
    lines = [format_rejection(f"[2001:db8::{n // 2:x}]", EXPIRED) for n in range(100_000)]
    [finding] = find(simulated, *lines)
    assert finding["what"].count("2001:db8:") == 10
    assert finding["what"].endswith(" and 2490 more")


def test_a_log_that_is_not_available_is_a_note(simulated):
    write_journal(simulated["a"])
    assert [(item["severity"], item["where"]) for item in ask_status(simulated)] == [
        ("note", "b, c")
    ]
    append(simulated.path, "etcd: {settings: {ETCD_LOG_LEVEL: error}}\n")
    assert [item["where"] for item in find(simulated)] == ["a, b, c"]
