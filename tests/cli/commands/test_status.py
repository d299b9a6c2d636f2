"""imagegen.cli.commands.status: the output for simulated members, and their data."""

import shutil
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import jsonschema
import pytest
import typer

from imagegen.base.package_files import load_schema
from imagegen.cli.commands.status import format_tables, print_report, status
from imagegen.client.errors import Cause, classify_refusal
from imagegen.health.facts import bad
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe, PeerProbe
from imagegen.health.report import StatusReport
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import (
    FOREIGN_ID,
    answering,
    build_cluster,
    build_report,
    build_status,
    get_ids,
    silent,
)
from tests.helpers.schemas import forbid_more_fields

LONG = "a-member-whose-name-has-many-more-letters-than-any-table-has-room"
ALARMS = tuple(f"memberID:{get_ids()['a']} alarm:{alarm} " for alarm in ("NOSPACE", "CORRUPT"))
DENIED = classify_refusal("permission denied", url="", code=7, user="u", right="read permission")
WIDEST = build_status(
    "a", db_size=1023 * 1024**3, raft_index=9_999_999, errors=ALARMS, version="3.4.100"
)
CLUSTER_ID = build_cluster().record.cluster_id
REPORTS = {
    "sound": build_report(),
    "nobody": build_report(*(silent(name, Cause.UNREACHABLE) for name in "abc")),
    "widest": build_report(
        answering("a", name=LONG, status=WIDEST, response_seconds=4.9, authentication_error=DENIED,
                  metrics=MemberMetrics(fsync=8.192, commit=8.192)),
        answering("b", quorum_read=bad("no leader"), status=build_status("b", raft_index=0)),
        answering("c", status=build_status("c", cluster_id=FOREIGN_ID)),
    ),
    "no quota": build_report(
        *(answering(name, metrics=MemberMetrics(quota=-1)) for name in "abc")
    ),
    "mixed": build_report(
        silent("a", Cause.CLIENT_CERTIFICATE),
        replace(silent("b"), peer=PeerProbe(cluster_id=CLUSTER_ID, waiting=True)),
        MemberProbe(name="only-listed", client_url="https://192.0.2.99:2379"),
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", REPORTS)
def test_tables_fit_in_80_columns(name: str) -> None:
    lines = list(format_tables(REPORTS[name]))
    assert len(lines) == 2 * (len(REPORTS[name].state.probes) + 1) + 2
    assert max(map(len, lines)) <= 80, "\n".join(lines)


def test_facts_are_yes_no_or_unknown() -> None:
    lines = [line.split() for line in format_tables(REPORTS["mixed"])]
    assert lines[0] == ["member", "state", "reached", "TLS", "rights", "quorum", "alarms", "days"]
    assert lines[2] == ["a", "TLS", "fails", "yes", "NO", "?", "?", "?", "?"]
    assert lines[3] == ["b", "first", "boot", "NO", "?", "?", "?", "?", "?"]


def test_a_member_without_a_quota() -> None:
    last = list(format_tables(REPORTS["no quota"]))[-1].split()
    assert last[0] == "c"
    assert "none" in last


@pytest.mark.parametrize("name", REPORTS)
def test_json_matches_its_schema(name: str) -> None:
    answer: StatusReport = REPORTS[name]
    jsonschema.validate(answer.to_json(), forbid_more_fields(load_schema("health/status")))


@pytest.fixture
def built(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SimulatedCluster:
    """A simulated cluster that the command connects to."""
    built = SimulatedCluster(tmp_path, now=datetime.now(UTC))
    monkeypatch.setattr("imagegen.cli.commands.status.choose_caller", lambda *_: built.who)
    return built


def test_data_is_compared_once_at_the_end_of_waiting(
    built: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    calls: list[str] = []
    built.etcd.on_call = calls.append
    built.etcd.stop("c")

    def start_member(_: float) -> None:
        assert "before hash" not in calls
        built.etcd.start("c")
        built.etcd.pass_time(10)

    monkeypatch.setattr("imagegen.cli.commands.status.time.sleep", start_member)
    status([built.path], pki=built.pki, wait="1m")
    assert calls.count("before hash") == 3
    assert "; a, b and c have the same keys" in capsys.readouterr().out


def test_a_large_database_is_compared_only_on_request(
    built: SimulatedCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    built.etcd.db_size = 2 * 1024**3
    status([built.path], pki=built.pki)
    output = capsys.readouterr().out
    assert "made: healthy" in output
    assert "note[data-not-compared]: made: " in output
    assert "cluster.yaml --compare-data" in output
    status([built.path], pki=built.pki, compare=True)
    assert "have the same keys" in capsys.readouterr().out


def test_members_with_different_data_are_not_healthy(
    built: SimulatedCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    built.etcd.server("b").missing = 1
    with pytest.raises(typer.Exit):
        status([built.path], pki=built.pki)
    output = capsys.readouterr().out
    assert "made: not healthy" in output
    assert "error[data-differs]: b: " in output


def test_an_unreachable_cluster_has_one_cause(capsys: pytest.CaptureFixture[str]) -> None:
    print_report(REPORTS["nobody"])
    *lines, second_step = capsys.readouterr().out.splitlines()
    assert [line.partition(":")[0] for line in lines] == ["a", "b", "c", "error", "hint"]
    assert second_step.startswith("On the member")
    print_report(REPORTS["nobody"], verbose=True)
    assert "0 of 3 voting members are serving" in capsys.readouterr().out


def test_advisories_for_packages_are_printed_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    for verbose in (False, True):
        print_report(REPORTS["sound"], verbose=verbose)
        assert ("note[etcd-release]" in capsys.readouterr().out) is verbose


def test_a_denied_status_is_not_an_unhealthy_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    """Some versions of etcd return the status only to root."""
    denied = classify_refusal("permission denied", url="", code=7, user="u", right="")
    report = build_report(*(replace(silent(name), error=denied) for name in "abc"))
    print_report(report)
    output = capsys.readouterr().out
    assert "made: unknown; " in output
    assert "not healthy" not in output


def test_the_rows_of_a_moved_member_show_both_addresses(simulated):
    simulated.write_spec(simulated.path.read_text().replace("192.0.2.12", "192.0.2.22"))
    output = simulated.imagegen("status", "cluster.yaml", status=1)
    assert "b at 192.0.2.12 " in output
    assert "b at 192.0.2.22 " in output


def test_without_a_store_the_missing_route_is_not_reported(simulated, monkeypatch):
    shutil.rmtree(simulated.pki)
    simulated.etcd.servers.clear()
    monkeypatch.setattr("imagegen.cli.access.RouteWitness.lacks_route", True)
    output = simulated.imagegen("status", status=1)
    assert "no store found" in output
    assert "--ssh" not in output
