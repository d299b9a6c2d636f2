"""imagegen.health.metrics: parse a member's metrics."""

import pytest
from hypothesis import given
from hypothesis import strategies as some

from imagegen.health.metrics import MemberMetrics, parse_metrics


def format_buckets(name: str, **counts: int) -> str:
    bounds = {"ms1": "0.001", "ms2": "0.002", "s8": "8.192", "all": "+Inf"}
    return "".join(f'{name}_bucket{{le="{bounds[key]}"}} {n}\n' for key, n in counts.items())


FSYNC = "etcd_disk_wal_fsync_duration_seconds"
COMMIT = "etcd_disk_backend_commit_duration_seconds"


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ({"ms1": 99, "ms2": 99, "s8": 99, "all": 99}, None),  # too few
        ({"ms1": 99, "ms2": 100, "s8": 100, "all": 100}, 0.001),
        ({"ms1": 98, "ms2": 100, "s8": 100, "all": 100}, 0.002),
        ({"ms1": 0, "ms2": 0, "s8": 0, "all": 100}, 8.192),
        ({}, None),
    ],
)
def test_the_99th_percentile_of_a_histogram(counts: dict[str, int], expected: float | None) -> None:
    metrics = parse_metrics(
        f"# HELP x\n{format_buckets(FSYNC, **counts)}{format_buckets(COMMIT, ms1=1000)}"
    )
    assert metrics.fsync == expected
    assert metrics.commit == 0.001


@pytest.mark.parametrize(("value", "quota"), [("-1", -1), ("-Inf", -1), ("NaN", 0), ("+Inf", 0)])
def test_a_member_without_a_quota(value: str, quota: int) -> None:
    assert parse_metrics(f"etcd_server_quota_backend_bytes {value}\n").quota == quota


def test_peers_and_quota() -> None:
    text = (
        'etcd_network_active_peers{Local="8e9e05c52164694d",Remote="fd422379fda50e48"} 1\n'
        'etcd_network_active_peers{Local="8e9e05c52164694d",Remote="1"} 0\n'
        'etcd_network_peer_received_bytes_total{From="0"} 37400\n'
        'etcd_network_peer_received_bytes_total{From="fd422379fda50e48"} 1.2804e+06\n'
        "etcd_server_quota_backend_bytes 2.147483648e+09\n"
        'etcd_server_version{server_version="3.6.8"} 1\n'
    )
    peers = {0xFD422379FDA50E48: True, 1: False}
    assert parse_metrics(text) == MemberMetrics(
        quota=2 * 1024**3,
        version="3.6.8",
        peers=peers,
        received={0: 37_400, 0xFD422379FDA50E48: 1_280_400},
    )


@given(text=some.text(alphabet='etcd_{}="., \n0123456789abcdefle+-InfNaN', max_size=200))
def test_invalid_metrics_are_ignored(text: str) -> None:
    """Any text returns metrics instead of an error."""
    assert isinstance(
        parse_metrics(text + f'{FSYNC}_bucket{{le="{text}"}} {text}\n'), MemberMetrics
    )
