"""imagegen.health.probe: status reports of real clusters in every state that has a name."""

import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from threading import Event, Thread
from time import sleep

import pytest
import typer

from imagegen.base.problems import ImagegenError, Severity
from imagegen.cli.inputs import parse_duration
from imagegen.client.client import HttpResponse
from imagegen.client.direct import dial_directly
from imagegen.client.errors import Cause, RefusedError, UnreachableError
from imagegen.client.handshake import fetch_certificates
from imagegen.etcd.ids import compute_cluster_id, compute_member_id, format_id
from imagegen.health.findings.connectivity import ACCIDENTAL
from imagegen.health.peer_caller import create_peer_caller
from imagegen.health.probe import parse_peer_response
from imagegen.health.report import StatusReport, accept_loss, save_observation
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.pki.pem import parse_certificates
from imagegen.session.session import Session
from tests.conftest import make_cluster
from tests.harness.loopback.cluster import NOW, SPEED, LoopbackCluster, get_time
from tests.harness.waiting import eventually
from tests.helpers.releases import install_section


@pytest.fixture(params=["3.4", "3.5"])
def any_cluster(
    starts_servers: None, request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[LoopbackCluster]:
    """A site for each version of etcd; no member is running."""
    cluster = LoopbackCluster(tmp_path, etcd=request.param)
    yield cluster
    cluster.close()


@pytest.fixture
def cluster(starts_servers: None, tmp_path: Path) -> Iterator[LoopbackCluster]:
    """A site; no member is running."""
    cluster = LoopbackCluster(tmp_path)
    yield cluster
    cluster.close()


def get_errors(report: StatusReport) -> set[tuple[str, str]]:
    """Return the kind and place of each error."""
    errors = (f for f in report.findings if f.severity is Severity.ERROR)
    return {(f.kind, f.where) for f in errors}


def get_text(report: StatusReport, kind: str) -> str:
    """Return the message and the hint of the only finding of a kind."""
    [finding] = [f for f in report.findings if f.kind == kind]
    assert finding.hint, finding
    return f"{finding.what} -- {finding.hint}"


# --- healthy clusters -----------------------------------------------------------------


def test_a_healthy_cluster(any_cluster):
    """The tables and the JSON contain every fact."""
    any_cluster.form()
    report = any_cluster.report()
    assert {finding.kind for finding in report.findings} <= SPEED
    assert report.healthy
    document = json.loads(json.dumps(report.to_json()))
    assert document["healthy"] is True
    assert {note["kind"] for note in document["notes"]} - SPEED == {"etcd-release"}
    assert document["cluster_id"] == format_id(any_cluster.loopback.cluster_id)
    assert document["quorum"].items() >= {"voters": 3, "serving": 3, "needed": 2}.items()
    assert {fact["known"] for fact in document["facts"].values()} == {"good"}
    states = [entry.pop("state") for entry in document["members"]]
    assert sorted(states) == ["follower", "follower", "leader"]
    for entry, member in zip(document["members"], any_cluster.members, strict=True):
        assert entry["name"] == member.name
        status = entry["status"]
        assert status["member_id"] == entry["recorded_id"] == format_id(member.member_id)
        assert {fact["known"] for fact in entry["facts"].values()} == {"good"}
        assert entry["peer_answers"] is True
        assert status["version"].startswith(any_cluster.etcd)
        assert (status["revision"], status["behind"]) == (4, 0)
        assert status["quota"] == 2 * 1024**3
        assert 0 < status["db_size_in_use"] <= status["db_size"]
        assert 0 < entry["answer_seconds"] < 5
        assert entry["server_certificate_days"] == entry["peer_certificate_days"] == 1094
    done = any_cluster.run_status()
    [note_of_proof] = done.stderr.splitlines()
    assert (done.returncode, "has-run.json" in note_of_proof) == (0, True)
    lines = done.stdout.splitlines()
    names = [member.name for member in any_cluster.members]
    assert [line.split()[0] for line in lines[:11] if line] == [
        *("member", "icc-etcd", *names),
        *("member", *names),
    ]
    assert "healthy; cluster ID" in lines[11]
    assert "error" not in {line.partition(": ")[0] for line in lines[12:]}


def test_a_status_check_leaves_no_trace(any_cluster):
    """It adds nothing to etcd's raft log, and no errors to its journal."""
    any_cluster.form()
    index = any_cluster.report().state.highest_counters["raft_index"]
    sizes = {m.name: (m.folder / "log").stat().st_size for m in any_cluster.members}
    for _ in range(3):
        assert any_cluster.report().state.highest_counters["raft_index"] == index
    for member in any_cluster.members:
        new_lines = (member.folder / "log").read_text()[sizes[member.name] :]
        assert "reject" not in new_lines
        assert "tls" not in new_lines


def test_the_store_records_members_and_counters(cluster):
    """The first check adds an observation. Later checks update it if something has changed."""
    cluster.form()
    assert cluster.run_status().returncode == 0
    [first] = cluster.observed
    assert first["kind"] == "status"
    assert {(m["name"], int(m["member_id"], 16)) for m in first["members"]} == {
        (m.name, m.member_id) for m in cluster.members
    }
    record = cluster.root / "icc-etcd/cluster.json"
    before = record.read_bytes(), record.stat().st_mtime_ns
    assert cluster.run_status().returncode == 0
    assert (record.read_bytes(), record.stat().st_mtime_ns) == before
    assert cluster.members[0].put("more", "data")
    assert cluster.run_status().returncode == 0
    [second] = cluster.observed
    assert second["revision"] == first["revision"] + 1
    assert second["raft_index"] > first["raft_index"]


def test_a_store_that_is_not_writable_causes_a_warning(cluster):
    """The cluster is still healthy."""
    cluster.form()
    (cluster.root / "icc-etcd/.lock").unlink(missing_ok=True)
    (cluster.root / "icc-etcd/.lock").mkdir()
    done = cluster.run_status()
    assert done.returncode == 0
    assert "cannot save this status" in done.stderr


# --- members that are down ------------------------------------------------------------


def test_one_member_is_down_then_two(any_cluster):
    """The cluster continues without one member. Without two it has no quorum."""
    first, second, third = any_cluster.members
    running = any_cluster.form()
    any_cluster.loopback.end(running[third.name])
    eventually(lambda: any_cluster.report().state.serving)  # the third may have been the leader
    report = any_cluster.report()
    assert get_errors(report) == {("unreachable", third.name)}
    assert "Connection refused" in get_text(report, "unreachable")
    assert report.state.facts.quorum.is_good
    any_cluster.loopback.end(running[second.name])
    eventually(lambda: not any_cluster.status(first).leader)
    report = any_cluster.report()
    assert get_errors(report) == {
        ("unreachable", second.name),
        ("unreachable", third.name),
        ("quorum-unknown", "icc-etcd"),
    }
    text = get_text(report, "quorum-unknown")
    assert f"{first.name}: it has no leader" in text
    assert f"{second.name}, {third.name}: Connection refused" in text
    assert "2 of 3 members" in text
    # Saving data of a survivor is safe. A new cluster needs proof that the others are lost.
    assert "--new-cluster" not in text
    assert report.state_of(report.state.probes[0]) == "no quorum"
    # It still has the member list, so it can be compared with the spec.
    assert {entry.name for entry in report.state.members} == {m.name for m in any_cluster.members}
    assert report.observation() is None
    done = any_cluster.run_status("--json")
    assert done.returncode == 1
    facts = json.loads(done.stdout)["facts"]
    assert (facts["quorum"]["known"], facts["reached"]["known"]) == ("unknown", "bad")


def test_one_of_three_members_has_started_again(any_cluster):
    """Without quorum only its peer port answers."""
    running = any_cluster.form()
    any_cluster.loopback.end(*running.values())
    first = any_cluster.members[0]
    any_cluster.start_etcd(first)
    eventually(lambda: any_cluster.report(timeout=1).state.probes[0].known_members)
    report = any_cluster.report(timeout=6)
    # A slow answer must not look like a clock difference.
    assert "clock-skew" not in {f.kind for f in report.findings}
    assert report.state_of(report.state.probes[0]) == "not serving"
    assert "2 of 3 members" in get_text(report, "quorum-unknown")
    # The peer port returns the member list.
    assert {entry.name for entry in report.state.members} == {m.name for m in any_cluster.members}
    assert "not-listed" not in {kind for kind, _ in get_errors(report)}


def test_no_member_answers(cluster):
    """A firewall could be the reason, so quorum is unknown instead of lost."""
    report = cluster.report()
    assert [kind for kind, _ in sorted(get_errors(report))] == [
        "quorum-unknown",
        *["unreachable"] * 3,
    ]
    assert "Connection refused; 2 of 3 members" in get_text(report, "quorum-unknown")


def test_a_member_that_times_out_does_not_delay_the_others(cluster):
    first, second, third = cluster.members
    cluster.form(first, second)
    with socket.create_server((third.address, 2379)), socket.create_server((third.address, 2380)):
        report = cluster.report(timeout=1)
    assert get_errors(report) == {("unreachable", third.name), ("not-started", third.name)}
    assert "no answer within 1 s" in get_text(report, "unreachable")


def test_another_program_at_the_client_port(cluster):
    """It does not accept TLS connections."""
    cluster.form(*cluster.members[:2])
    third = cluster.members[2]
    server = subprocess.Popen(
        [sys.executable, "-m", "http.server", "2379", "--bind", third.address],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        eventually(lambda: _is_listening(third.address))
        report = cluster.report()
    finally:
        server.kill()
        server.wait()
    assert ("no-tls", third.name) in get_errors(report)


def _is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, 2379)) == 0


def test_a_member_in_its_first_boot(cluster):
    """The first-boot program answers at the peer port before etcd does."""
    first = cluster.members[0]
    check = first.wait_at_start_check()
    report = cluster.report()
    assert ("first-boot", first.name) in get_errors(report)
    assert report.state_of(report.state.probes[0]) == "first boot"
    assert ("unreachable", first.name) not in get_errors(report)
    cluster.loopback.end(check)


# --- other clusters -------------------------------------------------------------------


def test_a_member_that_was_started_with_force_new_cluster(any_cluster):
    """It has the same cluster ID but its own quorum, and accepts writes that the others lack."""
    running, third = any_cluster.form(), any_cluster.members[2]
    any_cluster.loopback.end(running[third.name])
    # With another peer port the others cannot reach it, as after a network failure.
    other_port = f"--listen-peer-urls=https://{third.address}:12380"
    any_cluster.start_etcd(third, "--force-new-cluster", other_port)
    eventually(lambda: third.put("written", "here"))
    eventually(lambda: any_cluster.members[0].put("written", "there"))
    report = any_cluster.report()
    assert ("split", third.name) in get_errors(report)
    assert {probe.cluster_id for probe in report.state.probes} == {any_cluster.loopback.cluster_id}
    assert len(report.state.serving) == 2
    done = any_cluster.run_status()
    assert done.returncode == 1
    assert f"error[split]: {third.name}: " in done.stdout


def test_a_member_with_another_token(any_cluster):
    """It cannot join the cluster. Its peer port returns its cluster ID."""
    first, second, third = any_cluster.members
    any_cluster.form(first, second)
    any_cluster.start_etcd(third, "--initial-cluster-token=etcd-cluster")
    eventually(lambda: any_cluster.report(timeout=1).state.probes[2].cluster_id)
    report = any_cluster.report()
    ids = [compute_member_id([m.peer_url], "etcd-cluster") for m in any_cluster.members]
    assert report.state.probes[2].cluster_id == compute_cluster_id(ids)
    assert ("wrong-token", third.name) in get_errors(report)
    text = get_text(report, "wrong-token")
    assert format_id(report.state.probes[2].cluster_id) in text
    assert "default token, etcd-cluster" in text
    assert report.state.facts.quorum.is_good


def test_a_stale_data_directory(any_cluster):
    """All disks are from an earlier bootstrap with another token and the same addresses."""
    any_cluster.form(flags=("--initial-cluster-token=earlier",))
    report = any_cluster.report()
    assert {kind for kind, _ in get_errors(report)} == {"unknown-cluster"}
    assert "earlier bootstrap" in report.findings[0].what
    assert report.observation() is None


def test_the_accidental_cluster_of_a_package(any_cluster):
    """The package starts one member at http://localhost:2380 with the default token."""
    first, second, third = any_cluster.members
    any_cluster.form(first, second)
    any_cluster.start_etcd(
        third,
        f"--listen-peer-urls=http://{third.address}:2380",
        "--initial-advertise-peer-urls=http://localhost:2380",
        f"--initial-cluster={third.name}=http://localhost:2380",
        "--initial-cluster-token=etcd-cluster",
    )
    eventually(lambda: third.put("a", "1"))
    report = any_cluster.report()
    assert report.state.probes[2].cluster_id == ACCIDENTAL
    assert ("accidental-cluster", third.name) in get_errors(report)
    assert "cdf818194e3a8c32" in get_text(report, "accidental-cluster")
    assert report.state_of(report.state.probes[2]) == "other cluster"


def test_a_foreign_cluster(any_cluster):
    """A member of an unrelated cluster answers at a member's address."""
    first, second, third = any_cluster.members
    any_cluster.form(first, second)
    foreign_url = f"https://{third.address}:12380"
    any_cluster.start_etcd(
        third,
        f"--listen-peer-urls={foreign_url}",
        f"--initial-advertise-peer-urls={foreign_url}",
        f"--initial-cluster={third.name}={foreign_url}",
    )
    eventually(lambda: third.put("a", "1"))
    report = any_cluster.report()
    assert ("foreign-cluster", third.name) in get_errors(report)
    assert foreign_url in get_text(report, "foreign-cluster")


def test_all_disks_are_new(any_cluster):
    """The cluster has the same ID as before, but has lost acknowledged writes."""
    running = any_cluster.form()
    for number in range(20):
        assert any_cluster.members[0].put("key", str(number))
    before = any_cluster.report()
    save_observation(before, any_cluster.root)
    assert any_cluster.report().healthy
    any_cluster.loopback.end(*running.values())
    for member in any_cluster.members:
        member.wipe()
    any_cluster.form()
    report = any_cluster.report()
    assert get_errors(report) == {("data-lost", "icc-etcd")}
    assert {probe.cluster_id for probe in report.state.probes} == {any_cluster.loopback.cluster_id}
    lost_revision = before.state.highest_counters["revision"]
    assert f"revision {lost_revision} and" in get_text(report, "data-lost")
    # The loss remains on record, even if new writes raise the revision again.
    save_observation(report, any_cluster.root)
    for number in range(40):
        assert any_cluster.members[0].put("key", str(number))
    assert any_cluster.report().state.highest_counters["revision"] > lost_revision
    assert get_errors(any_cluster.report()) == {("data-lost", "icc-etcd")}
    accept_loss(any_cluster.report().expected, at=NOW)
    save_observation(any_cluster.report(), any_cluster.root)
    assert any_cluster.report().healthy
    with pytest.raises(ImagegenError, match="no data loss"):
        accept_loss(any_cluster.report().expected, at=NOW)


def test_swapped_addresses(cluster):
    """Two members have each other's address in the spec."""
    cluster.form()
    _, second, third = cluster.members
    swapped = cluster.text.replace(second.address, "OTHER").replace(third.address, second.address)
    report = cluster.report(swapped.replace("OTHER", third.address))
    messages = [f.what for f in report.findings if f.kind == "member-id"]
    assert any(f"which is {third.name}," in message for message in messages)
    assert {where for kind, where in get_errors(report) if kind == "server-certificate"} == {
        second.name + ": server certificate",
        third.name + ": server certificate",
    }


# --- certificates ---------------------------------------------------------------------


def test_invalid_server_certificates(any_cluster):
    """Expired, not valid yet, signed by another CA, or for another address or member.

    etcd reads its certificates at each handshake, so all cases can use one cluster.
    """
    any_cluster.form()
    third = any_cluster.members[2]
    other_pki = issue_pki(any_cluster.model, stored=None, now=NOW).pki
    short = any_cluster.text + "pki: {leaf_days: 30}\n"
    other_address = any_cluster.format_spec(address="127.0.0.99")
    cases = {
        "expired on": any_cluster.issue(short, now=NOW - timedelta(days=900)),
        "not valid before": any_cluster.issue(now=NOW + timedelta(days=10)),
        "a different CA that has the same name": other_pki,
        f"is missing {third.address} from its subject alternative names": replace(
            any_cluster.pki,
            members={third.name: any_cluster.issue(other_address).members["icc-etcd-1"]},
        ),
    }
    for words, pki in cases.items():
        any_cluster.install_credentials(
            third, replace(pki, members={third.name: pki.members[third.name]})
        )
        report = any_cluster.report()
        errors = [f for f in report.findings if f.severity is Severity.ERROR]
        assert {f.where for f in errors} == {
            f"{third.name}: server certificate",
            f"{third.name}: peer certificate",
        }, words
        assert all(words in f.what for f in errors), [f.what for f in errors]
        assert report.state.get_facts(report.state.probes[2]).tls.is_bad
        assert report.state.probes[2].certificates
        assert report.state.facts.quorum.is_good
    any_cluster.install_credentials(third, any_cluster.pki)
    assert any_cluster.report().healthy
    any_cluster.install_credentials(third, any_cluster.pki, "icc-etcd-1")
    report = any_cluster.report()
    assert "presents the certificate of icc-etcd-1" in get_text(report, "wrong-machine")


def test_certificates_are_fetched_with_tls_1_2(cluster):
    """The server's rejection ends the handshake before OpenSSL returns the certificates."""
    cluster.form(flags=("--tls-max-version=TLS1.2",))
    third = cluster.members[2]
    other_pki = issue_pki(cluster.model, stored=None, now=NOW).pki
    cluster.install_credentials(third, other_pki)
    expected = other_pki.members[third.name].server.certificate_pem
    assert fetch_certificates(third.client_url, dial_directly, timeout=5) == parse_certificates(
        expected
    )
    report = cluster.report()
    assert ("server-certificate", f"{third.name}: server certificate") in get_errors(report)


def test_fetching_certificates_does_not_finish_the_handshake(cluster):
    """Nothing is sent to a server that is not trusted."""
    pair = (
        cluster.members[0].folder / "pki/server.pem",
        cluster.members[0].folder / "pki/server-key.pem",
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*pair)
    errors: list[Exception] = []

    def serve() -> None:
        connection, _ = listener.accept()
        with connection:
            connection.settimeout(10)
            try:
                context.wrap_socket(connection, server_side=True)
            except OSError as error:
                errors.append(error)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = Thread(target=serve)
        server.start()
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        certificates = fetch_certificates(url, dial_directly, timeout=5)
        server.join(15)
    assert certificates == parse_certificates(pair[0].read_text())
    # The type of the error depends on the version of Python.
    assert len(errors) == 1
    assert isinstance(errors[0], ssl.SSLEOFError | ssl.SSLZeroReturnError)


def test_certificates_that_expire_soon_or_were_renewed_only_in_the_store(cluster):
    """Both cause warnings, and the cluster is still healthy."""
    cluster.form()
    third = cluster.members[2]
    short = cluster.issue(cluster.text + "pki: {leaf_days: 20}\n")
    # A renewal keeps the key.
    cluster.save(cluster.model, short)
    cluster.install_credentials(third, short)
    cluster.install_credentials(cluster.members[0], short)
    cluster.install_credentials(cluster.members[1], short)
    report = cluster.report()
    assert report.healthy
    assert {f.where for f in report.findings if f.kind == "certificate-expiry"} == {
        *(f"{m.name}: {port} certificate" for m in cluster.members for port in ("server", "peer")),
        str(cluster.root / "icc-etcd/clients/client.pem"),
    }
    assert report.to_json()["members"][2]["server_certificate_days"] == 19
    renewed = issue_pki(cluster.model, stored=short, now=NOW, reissue=True).pki
    cluster.save(cluster.model, renewed)
    report = cluster.report()
    assert report.healthy
    older = [f for f in report.findings if "is not the one in the store" in f.what]
    assert len(older) == 6
    assert all("imagegen certs renew SPEC --before 0`" in f.hint for f in older)


def replace_client(cluster: LoopbackCluster, pki: Pki) -> None:
    cluster.save(cluster.model, replace(cluster.pki, client=pki.client))


def test_an_invalid_client_certificate(any_cluster):
    """Report the certificate in the store, and refer to it for the members that reject it."""
    any_cluster.form()
    where = str(any_cluster.root / "icc-etcd/clients/client.pem")
    short = any_cluster.text + "pki: {leaf_days: 30}\n"
    cases = {
        "expired on": any_cluster.issue(short, now=NOW - timedelta(days=900)),
        "a different CA that has the same name": issue_pki(
            any_cluster.model, stored=None, now=NOW
        ).pki,
    }
    for words, pki in cases.items():
        replace_client(any_cluster, pki)
        report = any_cluster.report()
        assert get_errors(report) == {
            ("client-certificate", where),
            *(("refused", member.name) for member in any_cluster.members),
            ("quorum-unknown", "icc-etcd"),
        }
        assert words in get_text(report, "client-certificate")
        hints = [f.hint for f in report.findings if f.kind == "refused"]
        assert all("in the store is invalid" in hint for hint in hints)
        # The peer ports still return the cluster ID.
        assert {probe.cluster_id for probe in report.state.probes} == {
            any_cluster.loopback.cluster_id
        }


def test_a_member_with_another_client_ca(any_cluster):
    """It rejects a client certificate that is valid."""
    first, second, third = any_cluster.members
    any_cluster.form(first, second)
    other_ca = third.folder / "other-ca.pem"
    other_ca.write_text(issue_pki(any_cluster.model, stored=None, now=NOW).pki.ca.certificate_pem)
    any_cluster.start_etcd(third, f"--trusted-ca-file={other_ca}", "--enable-grpc-gateway=false")
    eventually(lambda: "refused" in {kind for kind, _ in get_errors(any_cluster.report())})
    report = any_cluster.report()
    assert get_errors(report) == {("refused", third.name)}
    assert "ETCD_TRUSTED_CA_FILE" in get_text(report, "refused")


def test_a_member_with_the_cas_of_another_store(any_cluster):
    """It cannot join the cluster, because it rejects the certificates of its peers."""
    first, second, third = any_cluster.members
    any_cluster.form(first, second)
    other_ca = third.folder / "other-ca.pem"
    other_ca.write_text(issue_pki(any_cluster.model, stored=None, now=NOW).pki.ca.certificate_pem)
    any_cluster.start_etcd(
        third, f"--trusted-ca-file={other_ca}", f"--peer-trusted-ca-file={other_ca}"
    )
    eventually(lambda: "rejects the store's" in str(any_cluster.report().findings))
    report = any_cluster.report()
    assert get_errors(report) == {("unreachable", third.name)}
    assert "CA files are not from this store" in get_text(report, "unreachable")


def test_a_member_that_stalls(any_cluster):
    """It is reported as slow, although it answers quickly in between."""
    running = any_cluster.form()
    follower = next(m for m in any_cluster.members if m.member_id != any_cluster.status(m).leader)
    process, stopping = running[follower.name], Event()

    def stall() -> None:
        while not stopping.is_set():
            process.send_signal(signal.SIGSTOP)
            sleep(0.4)
            process.send_signal(signal.SIGCONT)
            sleep(0.05)

    thread = Thread(target=stall)
    thread.start()
    try:
        report = any_cluster.report(timeout=5)
    finally:
        stopping.set()
        thread.join()
    slow = [finding for finding in report.findings if finding.kind == "slow"]
    assert [finding.where for finding in slow] == [follower.name]
    assert report.healthy


@pytest.mark.programs
def test_members_with_an_outdated_crl(tmp_path):
    """The scripts of a revocation have not been run yet."""
    cluster = LoopbackCluster(tmp_path, spec="clients: [{name: backup}]")
    try:
        cluster.form()
        assert "revocation-list" not in cluster.run_status("--json").stdout
        revoke = (
            "certs",
            "revoke",
            str(cluster.path),
            "--client",
            "backup",
            "--pki",
            str(cluster.root),
        )
        done = subprocess.run(
            [sys.executable, "-m", "imagegen", *revoke, "-o", str(tmp_path / "out")],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        report = json.loads(cluster.run_status("--json").stdout)
        assert report["healthy"] is False
        problems = [item for item in report["problems"] if item["kind"] == "revocation-list"]
        assert {item["where"] for item in problems} == {member.name for member in cluster.members}
        assert "accepts revoked certificates" in problems[0]["what"]
    finally:
        cluster.close()


# --- clocks, data, versions -----------------------------------------------------------


def test_clocks_that_differ(cluster):
    """A difference of an hour is an error, because certificates are backdated by an hour."""
    cluster.form()
    for ahead, healthy in ((timedelta(seconds=30), True), (timedelta(hours=2), False)):
        report = cluster.report(clock=lambda ahead=ahead: get_time() + ahead)
        skews = [f for f in report.findings if f.kind == "clock-skew"]
        assert {f.where for f in skews} == {m.name for m in cluster.members}
        assert all(re.search(r"clock is \d:\d\d:\d\d behind", f.what) for f in skews)
        assert report.healthy is healthy


def test_a_certificate_that_is_not_valid_yet_on_the_members_clock(cluster):
    """The member's clock is known from its peer port."""
    first, second, third = cluster.members
    cluster.form(first, second, third)
    early = cluster.issue(now=NOW + timedelta(hours=3)).members[third.name]
    credentials = replace(cluster.pki.members[third.name], server=early.server)
    cluster.install_credentials(third, replace(cluster.pki, members={third.name: credentials}))
    report = cluster.report(clock=lambda: get_time() + timedelta(hours=4))
    messages = [f.what for f in report.findings if f.kind == "server-certificate"]
    assert any(re.search("^is not valid before .* the member's own clock", m) for m in messages)
    assert ("clock-skew", third.name) in get_errors(report)


def test_a_full_database(any_cluster):
    """Report the NOSPACE alarm of a member, and a size close to the quota."""
    any_cluster.form(flags=("--quota-backend-bytes=1048576",))
    value = "x" * 100_000
    eventually(lambda: not all(m.put("big", value) for m in any_cluster.members[:1]), seconds=60)
    eventually(lambda: "alarm-nospace" in {kind for kind, _ in get_errors(any_cluster.report())})
    small = any_cluster.format_spec("etcd: {quota: 1MiB}")

    # The reported size lags behind the size that etcd compares with its quota.
    eventually(lambda: "database" in {f.kind for f in any_cluster.report(small).findings})
    report = any_cluster.report(small)
    alarms = [f for f in report.findings if f.kind == "alarm-nospace"]
    assert {f.where for f in alarms} <= {m.name for m in any_cluster.members}
    assert "imagegen reclaim SPEC" in alarms[0].hint
    assert report.state.facts.quorum.is_good


def test_a_learner_and_members_that_the_spec_or_the_cluster_lacks(any_cluster):
    any_cluster.form()
    url = "https://127.0.0.1:23999"

    def add() -> bool:
        try:
            with any_cluster.caller.connect(any_cluster.members[0].client_url) as etcd:
                etcd.add_learner((url,))
        except RefusedError as error:  # a new cluster rejects changes
            return "unhealthy" not in error.message
        return True

    eventually(add)
    report = any_cluster.report()
    assert get_errors(report) == {("learner", "icc-etcd"), ("not-in-spec", "icc-etcd")}
    assert url in get_text(report, "not-in-spec")
    assert report.state.voter_count == 3
    fourth = "  - {name: icc-etcd-4, address: 127.0.0.1}\n"
    report = any_cluster.report(any_cluster.format_spec("etcd: {}", members=fourth))
    assert ("not-listed", "icc-etcd-4") in {(note.kind, note.where) for note in report.notes}


@pytest.mark.programs
def test_members_with_different_minor_versions(tmp_path):
    """This is a warning, because it is normal during an upgrade."""
    cluster = LoopbackCluster(tmp_path)
    try:
        first, *others = cluster.members
        cluster.start_etcd(first, etcd="3.5")
        for member in others:
            cluster.start_etcd(member, etcd="3.4")
        for member in cluster.members:
            eventually(lambda member=member: member.put("formed", "yes"))
        report = cluster.report()
        assert report.healthy
        assert re.search(
            r"icc-etcd-1 3\.5\.\d+, icc-etcd-2 3\.4\.\d+", get_text(report, "versions")
        )
    finally:
        cluster.close()


def test_missing_fixes(any_cluster):
    """They are a warning for an upstream release and a note for a package."""
    any_cluster.form()
    [note, *_] = any_cluster.report().notes
    [version] = {entry["status"]["version"] for entry in any_cluster.report().to_json()["members"]}
    assert (note.kind, version in note.what) == ("etcd-release", True)
    any_cluster.path.write_text(any_cluster.format_spec(install_section(version)))
    report = any_cluster.report(any_cluster.path.read_text())
    assert report.healthy
    missing, *unsupported = [f for f in report.findings if f.kind == "etcd-release"]
    assert missing.severity is Severity.WARNING
    assert missing.where == ", ".join(member.name for member in any_cluster.members)
    assert version in missing.what
    assert len(unsupported) == (any_cluster.etcd == "3.4")
    done = any_cluster.run_status()
    [note_of_proof] = done.stderr.splitlines()
    assert (done.returncode, "has-run.json" in note_of_proof) == (0, True)
    assert "CVE-2026-73500" in done.stdout


# --- the command ----------------------------------------------------------------------


def test_waiting_until_healthy(cluster):
    """Print a line for each change, and exit with status 0 when the cluster is healthy."""
    first, second, third = cluster.members
    cluster.form(first, second)
    waiting = subprocess.Popen(
        [sys.executable, "-m", "imagegen", "status", str(cluster.path), "--pki", str(cluster.root),
         "--wait", "2m", "--json"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert waiting.stderr
    assert "first boot" in waiting.stderr.readline()
    assert f"{third.name} unreachable" in waiting.stderr.readline()
    cluster.start_etcd(third)
    out, err = waiting.communicate(timeout=120)
    assert waiting.returncode == 0, err
    assert json.loads(out)["healthy"] is True
    *lines, note_of_proof = err.splitlines()
    assert "has-run.json" in note_of_proof
    assert lines[-1].endswith("; healthy")
    assert len(set(lines)) == len(lines)


def test_waiting_ends_after_the_given_time(cluster):
    done = cluster.run_status("--wait", "1s")
    assert done.returncode == 1
    assert "quorum-unknown" in done.stderr
    assert all(f"{member.name}: unreachable" in done.stdout for member in cluster.members)


@pytest.mark.parametrize("wrong", ["5", "5 m", "m", "1d", "-1s", ""])
def test_durations(wrong):
    assert [parse_duration(text) for text in ("90s", "5m", "1h")] == [90, 300, 3600]
    with pytest.raises(typer.BadParameter, match="90s, 5m, 1h"):
        parse_duration(wrong)


def test_a_wrong_duration_is_a_usage_error(cluster):
    done = cluster.run_status("--wait", "")
    assert done.returncode == 2
    assert "90s, 5m, 1h" in done.stderr


@pytest.mark.slow
def test_a_spec_without_a_store(tmp_path):
    """Suggest building the cluster, and create no directory."""
    spec = tmp_path / "c.yaml"
    spec.write_text("cluster: c\nmembers: [{name: a, address: 127.99.6.1}]\n")
    done = subprocess.run(
        [sys.executable, "-m", "imagegen", "status", str(spec), "--pki", str(tmp_path / "pki")],
        capture_output=True, text=True, check=False, env=os.environ,
    )  # fmt: skip
    assert done.returncode == 1
    assert "no store found" in done.stderr
    assert f"imagegen build {tmp_path / 'c.yaml'} --pki {tmp_path / 'pki'}`" in done.stderr
    assert not (tmp_path / "pki").exists()


def test_reports_contain_no_private_keys(cluster):
    """Check the printed report, the JSON and the repr."""
    cluster.form(*cluster.members[:2])
    secrets = [
        path.read_text().split()[4] for path in (cluster.root / "icc-etcd").rglob("*-key.pem")
    ]
    done = cluster.run_status()
    assert not any(secret in done.stdout + done.stderr for secret in secrets)
    assert "PRIVATE" not in json.dumps(cluster.report().to_json())
    assert "PRIVATE" not in repr(cluster.report())


def test_peer_ports_are_probed_only_if_the_store_has_a_key(cluster):
    """A new member of the spec has no key until it is built."""
    cluster.form()
    text = cluster.format_spec(members="  - {name: icc-etcd-4, address: 127.0.0.4}\n")
    expected = Session.from_spec(make_cluster(text).spec, cluster.root).expected
    fourth = expected.cluster.members[3]
    # All certificates contain this machine's address, so any of them works.
    assert create_peer_caller(expected, fourth, cluster.caller)
    stored = replace(expected.stored, pki=replace(expected.stored.pki, members={}))
    assert create_peer_caller(replace(expected, stored=stored), fourth, cluster.caller) is None


# --- responses of peer ports ----------------------------------------------------------

URL = "https://10.0.0.1:2380"
#: The response of etcd 3.5 to /members. Only a learner has the last key.
MEMBERS = [
    {"id": 10, "peerURLs": [URL], "name": "a", "clientURLs": ["https://10.0.0.1:2379"]},
    {"id": 11, "peerURLs": ["https://10.0.0.2:2380"], "isLearner": True},
]


def create_response(content: object) -> HttpResponse:
    text = json.dumps(content).encode()
    return HttpResponse(url=URL, body=text, cluster_id=7, server_time=None, certificate=b"")


def test_the_member_list_of_a_peer_port() -> None:
    """A member that has never started has no name and no client URL."""
    peer = parse_peer_response(create_response(MEMBERS))
    assert (peer.cluster_id, peer.waiting) == (7, False)
    members = [(m.member_id, m.name, m.is_learner, bool(m.client_urls)) for m in peer.members]
    assert members == [(10, "a", False, True), (11, "", True, False)]


def test_the_response_of_the_first_boot_program() -> None:
    """It contains no member list."""
    peer = parse_peer_response(
        create_response({"cluster_id": "ff", "member_id": "a", "waiting": True})
    )
    assert (peer.cluster_id, peer.members, peer.waiting) == (255, (), True)
    refused = {"cluster_id": "ff", "member_id": "a", "waiting": True, "refused": "no \x1b[2Jdata"}
    assert parse_peer_response(create_response(refused)).refusal_reason == "no [2Jdata"


@pytest.mark.parametrize("content", [3, ["a"], [{"name": "a"}], {"cluster_id": 1}])
def test_invalid_responses_of_a_peer_port(content: object) -> None:
    with pytest.raises(UnreachableError) as error:
        parse_peer_response(create_response(content))
    assert error.value.cause is Cause.INVALID_RESPONSE
