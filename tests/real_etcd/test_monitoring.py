"""Let a real Prometheus watch running members, and cause each problem that has an alert."""

import json
import re
import time
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.documents import guest
from imagegen.on_member.timers.backup import FIRST_STATUS
from imagegen.on_member.timers.backup_tools import FAILURES
from imagegen.store.generation import CRL
from tests.conftest import EXAMPLES, ROOT, require_program
from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    build,
    formed_from,
    require_namespaces,
)
from tests.harness.namespaces.machine import Member
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.helpers.dashboard import read_colours, read_panels
from tests.pki.signing import sign_again
from tests.real_etcd.large_packets import enlarge_send_buffers, lose_large_packets, try_large_write
from tests.real_etcd.published import fetch, publish, serve

from .prometheus import SHORTER, Prometheus, export_metrics

pytestmark = pytest.mark.etcd

SPEC = (
    (EXAMPLES / "smallest.yaml").read_text()
    + """
renewal: {url: "http://192.0.2.1:8080"}
backup: {repository: /srv/backups, password_file: password}
etcd: {quota: 16MiB}
clients: [{name: prometheus}, {name: app}]
"""
)
PUT_MEGABYTE = "set -a; . ./etcdctl.env; head -c 1000000 /dev/zero | etcdctl put big-"


@pytest.fixture
def cluster(etcd, tmp_path):
    require_namespaces(etcd)
    (tmp_path / "password").write_text("correct horse\n")
    built = build(spec_for(etcd, SPEC), tmp_path)
    with formed_from(built, etcd, tmp_path / "lab", own=("usr/local",)) as cluster:
        for member in cluster.members:
            get_metrics_folder(member).mkdir(parents=True)
        yield cluster


def get_metrics_folder(member: Member) -> Path:
    return member.folder / guest.METRICS.lstrip("/")


def report_backup(member: Member, age: timedelta, status: int) -> None:
    """Report a run of the backup program, and the age of the newest backup."""
    state = member.folder / "var/lib/imagegen-backup"
    state.mkdir(exist_ok=True)
    made = time.time() - age.total_seconds()
    facts = {"last_success_timestamp_seconds": made, "proven_timestamp_seconds": made}
    (state / "facts.json").write_text(json.dumps(facts))
    result = f"SERVICE_RESULT={'exit-code' if status else 'success'}"
    settings = ("STATE_DIRECTORY=/var/lib/imagegen-backup", result, f"EXIT_STATUS={status}")
    done = member.run("env", *settings, guest.BACKUP_PROGRAM, "publish")
    assert done.returncode == 0, done.stderr


def test_prometheus_fires_each_alert(cluster, etcd, tmp_path):
    """Stay silent without a cause, show data in every graph, and report each cause."""
    require_program("strace")
    small = "size=1M,nr_inodes=50"
    publish(cluster)
    with serve(cluster, tmp_path):
        for member in cluster.members:
            assert member.run("mount", "-t", "tmpfs", "-o", small, "s", "/srv").returncode == 0
            eventually(lambda member=member: not fetch(member), "the web server answers")
            report_backup(member, timedelta(), 0)
    with ExitStack() as stack, ExitStack() as first_exporter:
        for member in cluster.members:
            (first_exporter if member is cluster.members[0] else stack).enter_context(
                export_metrics(member)
            )
        server = stack.enter_context(
            Prometheus(cluster, tmp_path / "out/small", tmp_path).running()
        )
        enlarge_send_buffers(cluster)  # before the next step restarts the members
        check_silence(cluster, server)
        check_dashboard(cluster, server, etcd)
        cause_faults_of_timers(cluster, server, tmp_path)
        wait_for_red(cluster, server, "Firing alerts", "Newest backup", "Proven backup")
        first_exporter.close()
        cause_elections(cluster, server)
        server.wait_for("EtcdNodeExporterDown", "EtcdMetricMissing")
        cut_off_a_member(cluster, server)
        slow_down_a_member(cluster, server)
        block_the_writes(cluster, server)
        crash_a_member(cluster, server)
        fill_the_database(cluster, server)
        for member in cluster.members[1:]:
            member.kill()
        server.wait_for("EtcdMemberDown", "EtcdNoQuorum")
        wait_for_red(cluster, server, "Members")
        expire_certificates(cluster, server)
        server.forget_targets()
        server.wait_for("EtcdNotMonitored")
        colours = read_colours(cluster.output, server.query)
        del colours["Client certificates"]  # the rules have these dates
        assert "green" not in set().union(*colours.values())
    assert not server.untested


def check_silence(cluster: NamespaceCluster, server: Prometheus) -> None:
    """No alert fires on an idle cluster, or while one member after another restarts."""
    eventually(lambda: len(server.query("count_over_time(up[1m]) > 10")) == 6, "20 s of metrics")
    assert not (alerts := server.query("ALERTS")), str(alerts)
    for member in cluster.members:
        member.stop()
        member.start()
        cluster.wait_until_healthy()
    eventually(lambda: not server.query("ALERTS"), "no alert is pending")
    assert not server.list_fired()


def check_dashboard(cluster: NamespaceCluster, server: Prometheus, etcd: str) -> None:
    queries = [item["expr"] for panel in read_panels(cluster.output) for item in panel["targets"]]
    for query in (text.replace("btrfs", SHORTER["btrfs"]) for text in queries):
        needs_3_5 = "apply_duration" in query and etcd == "3.4"
        if not (needs_3_5 or "handling_seconds" in query):  # that needs ETCD_METRICS=extensive
            eventually(lambda query=query: bool(server.query(query)), query)
        assert "NaN" not in [series["value"][1] for series in server.query(query)], query
    colours = read_colours(cluster.output, server.query)
    assert colours == {title: {"green"} for title in colours}


def wait_for_red(cluster: NamespaceCluster, server: Prometheus, *titles: str) -> None:
    for title in titles:
        eventually(lambda t=title: "red" in read_colours(cluster.output, server.query)[t], title)


def expire_certificates(cluster: NamespaceCluster, server: Prometheus) -> None:
    """Let a member report that one of its own files and a client's file have expired."""
    member = cluster.members[0]
    for path in (member.folder / "etc/etcd/server.pem", cluster.client / "app.pem"):
        path.write_bytes(sign_again(path, cluster.folder / "pki/small", days=-0.001))
    fetch(member)
    report_client_file(member, cluster.client / "app.pem")
    with export_metrics(member):
        for metric in ("certificate", "client"):
            query = f"imagegen_{metric}_not_after_timestamp_seconds < time()"
            eventually(lambda query=query: bool(server.query(query)), query)
        wait_for_red(cluster, server, "Member certificates", "Client certificates")


def cause_faults_of_timers(cluster: NamespaceCluster, server: Prometheus, folder: Path) -> None:
    first, second, third = cluster.members
    # The web server is away, and certificates expire in ten minutes.
    for path in (first.folder / "etc/etcd/server.pem", cluster.client / "app.pem"):
        path.write_bytes(sign_again(path, folder / "pki/small", days=0.007))
    assert fetch(first) == {"server.pem": "fetch", "peer.pem": "fetch"}
    report_client_file(first, cluster.client / "app.pem")
    for member in cluster.members:
        report_backup(member, timedelta(days=20), FIRST_STATUS + FAILURES.index("data"))
    # Only one member has the CRL of a revocation.
    cluster.imagegen("certs", "revoke", "cluster.yaml", "--serial", "1234")
    crl = x509.load_pem_x509_crl((folder / "pki/small" / CRL).read_bytes())
    (second.folder / "etc/etcd/client-crl.der").write_bytes(crl.public_bytes(Encoding.DER))
    for member, offset in ((second, "+1 hour"), (third, "-1 day")):
        program = (require_program("faketime"), offset, guest.RENEWAL_PROGRAM)
        assert member.run("env", "STATE_DIRECTORY=/tmp", *program).returncode == 0
    second.run("sh", "-c", "head -c 2M /dev/zero >/srv/full")
    third.run("sh", "-c", "cd /srv && touch $(seq 50)")
    server.wait_for(
        *("EtcdRenewalFails", "EtcdCertificateExpires", "EtcdClientCertificateExpires"),
        *("EtcdBackupOld", "EtcdBackupUnproven", "EtcdBackupFails", "EtcdDataDiffers"),
        *("EtcdClockWrong", "EtcdRenewalStopped", "EtcdDiskNearlyFull"),
        "EtcdRevocationMissing",
    )
    full_disks = 'ALERTS{alertname="EtcdDiskNearlyFull", alertstate="firing"}'
    eventually(lambda: len(server.query(full_disks)) == 2, "the alerts for space and for inodes")


def report_client_file(machine: Member, certificate: Path) -> None:
    """Run the commands that the manual gives to a client's machine."""
    page = (ROOT / "docs/monitoring-details.md").read_text()
    [script] = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    script = script.replace("/etc/app/app.pem", str(certificate)).replace("demo", "small")
    done = machine.run("sh", "-ec", script)
    assert done.returncode == 0, done.stderr


def cause_elections(cluster: NamespaceCluster, server: Prometheus) -> None:
    def move_leader() -> None:
        for member in cluster.members:
            cluster.try_etcdctl("move-leader", f"{member.member_id:x}")
        time.sleep(2)

    server.wait_for("EtcdFrequentElections", meanwhile=move_leader)


def cut_off_a_member(cluster: NamespaceCluster, server: Prometheus) -> None:
    *others, member = cluster.members

    def write_to_both_sides() -> None:
        for url in (member.client_url, others[0].client_url):
            cluster.try_etcdctl("put", "a", "b", "--command-timeout=2s", ENDPOINTS=url)

    member.ip(*(f"route add blackhole {other.addresses[0]}" for other in others))
    server.wait_for(
        "EtcdNoLeader", "EtcdMemberLags", "EtcdProposalsFail", meanwhile=write_to_both_sides
    )
    member.ip(*(f"route delete blackhole {other.addresses[0]}" for other in others))
    cluster.wait_until_healthy()


def slow_down_a_member(cluster: NamespaceCluster, server: Prometheus) -> None:
    first, *_, member = cluster.members

    def write() -> None:
        cluster.try_etcdctl("put", "a", "b", ENDPOINTS=first.client_url)
        time.sleep(1)

    attach = ("strace", "--follow-forks", "--output=/dev/null", f"--attach={member._etcd.pid}")
    delays = ("--inject=fdatasync:delay_enter=600000", "--inject=write:delay_enter=300000")
    with cluster.operator.while_running(*attach, "--trace=fdatasync,write", *delays):
        server.wait_for("EtcdSlowDisk", "EtcdSlowNetwork", meanwhile=write)
    cluster.wait_until_healthy()


def block_the_writes(cluster: NamespaceCluster, server: Prometheus) -> None:
    assert "EtcdWritesStuck" not in server.list_fired()  # neither when cut off, nor when slow
    with lose_large_packets(cluster):
        server.wait_for("EtcdWritesStuck", meanwhile=lambda: try_large_write(cluster))
    cluster.wait_until_healthy()


def crash_a_member(cluster: NamespaceCluster, server: Prometheus) -> None:
    """Kill a member again and again. After each start, it cannot reach another follower."""
    leader = cluster.find_leader()
    member, other = (member for member in cluster.members if member is not leader)

    def crash() -> None:
        member.kill()
        member.start()
        cluster.wait_until_healthy()
        time.sleep(3)  # longer than the interval of the scrapes

    assert "EtcdMemberRestarts" not in server.list_fired()
    member.ip(f"route add blackhole {other.addresses[0]}")
    server.wait_for("EtcdMemberRestarts", meanwhile=crash)
    server.wait_for("EtcdLinkDown")
    member.ip(f"route delete blackhole {other.addresses[0]}")


def fill_the_database(cluster: NamespaceCluster, server: Prometheus) -> None:
    def write() -> bool:
        return cluster.shell(f"{PUT_MEGABYTE}{time.time()}").returncode == 0

    eventually(lambda: not write() and "NOSPACE" in cluster.etcdctl("alarm", "list"), "the quota")
    fetch(cluster.members[1])
    server.wait_for("EtcdDatabaseNearQuota", "EtcdAlarmRaised", "EtcdRequestsFail", meanwhile=write)
    deleted = json.loads(cluster.etcdctl("del", "--prefix", "big-", "--write-out=json"))
    cluster.etcdctl("compact", "--physical", str(deleted["header"]["revision"]))
    # etcd counts the free pages at its next commits.
    server.wait_for("EtcdDatabaseFragmented", meanwhile=lambda: cluster.etcdctl("del", "a"))


@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_members_report_active_alarms(cluster, alarm):
    """Report an alarm also after a restart, and when it is raised for the second time."""
    member = cluster.members[0]

    def list_active() -> set[str]:
        fetch(member)
        text = (get_metrics_folder(member) / "imagegen_alarms.prom").read_text()
        values = dict(re.findall(r'alarm_type="(\w+)"\} (\d)', text))
        assert values.keys() == {"NOSPACE", "CORRUPT"}
        return {name for name, value in values.items() if value == "1"}

    def raise_alarm() -> None:
        request = {"action": "ACTIVATE", "alarm": alarm, "memberID": str(member.member_id)}
        done = cluster.operator.curl(
            f"{member.client_url}/v3/maintenance/alarm",
            ca=cluster.client / "ca.pem", credential=cluster.client_credential,
            data=json.dumps(request),
        )  # fmt: skip
        assert alarm in done.stdout, done.stdout + done.stderr

    assert list_active() == set()
    raise_alarm()
    assert list_active() == {alarm}
    member.stop()
    assert list_active() == {alarm}
    (get_metrics_folder(member) / "imagegen_alarms.prom").unlink()
    member.start()
    eventually(lambda: fetch(member) and any(get_metrics_folder(member).glob("*alarms*")), "etcd")
    assert list_active() == {alarm}
    cluster.etcdctl("alarm", "disarm", ENDPOINTS=member.client_url)
    assert list_active() == set()
    raise_alarm()
    assert list_active() == {alarm}
