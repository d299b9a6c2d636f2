"""Let running members fetch certificates and CRLs from a web server."""

import json
import re
import shutil
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

from imagegen.documents import guest
from tests.conftest import EXAMPLES
from tests.harness.namespaces.cluster import (
    NamespaceCluster,
    booted,
    build,
    formed_from,
    require_namespaces,
)
from tests.harness.namespaces.machine import Member
from tests.harness.namespaces.packages import offer, package
from tests.harness.namespaces.systemd import Packaged
from tests.harness.versions import spec_for
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.pki.signing import sign_again
from tests.real_etcd.published import fetch, publish, serve
from tests.real_etcd.specs import spec_of_debian

pytestmark = pytest.mark.etcd

SPEC = (
    (EXAMPLES / "smallest.yaml").read_text()
    + """
renewal: {url: "http://192.0.2.1:8080"}
clients: [{name: writer, days: 30}, {name: reader}]
"""
)
#: How long a certificate is valid in the first test, and its lifetime in the spec.
LIFE, LEAF_DAYS = timedelta(minutes=3), timedelta(days=1)
ROUNDS = 12


@contextmanager
def running(
    folder: Path, etcd: str, pki: str, *, now: datetime | None = None, spec: str = SPEC
) -> Iterator[NamespaceCluster]:
    """Form a cluster whose members fetch their certificates from the operator's machine."""
    require_namespaces(etcd)
    built = build(spec_for(etcd, f"{spec}pki: {pki}\n"), folder, now=now)
    (folder / "www").mkdir()
    with formed_from(built, etcd, folder / "lab", own=("usr/local",)) as cluster:
        for member in cluster.members:
            (member.folder / guest.METRICS.lstrip("/")).mkdir(parents=True)
        yield cluster


def read(member: Member, name: str) -> bytes:
    return (member.folder / "etc/etcd" / name).read_bytes()


@pytest.mark.parametrize("etcd", ["3.6"])  # it takes minutes, and does not depend on the version
def test_certificates_renew_for_a_dozen_lifetimes(etcd, tmp_path):
    """Renew short-lived certificates again and again; no request fails, and nobody helps."""
    backdated = LEAF_DAYS - LIFE
    pki = f"{{leaf_days: {LEAF_DAYS.days}}}"
    with running(tmp_path, etcd, pki, now=datetime.now(UTC) - backdated) as cluster:
        for part in ("", "-key"):  # a certificate that outlasts the test
            shutil.copy(cluster.client / f"writer{part}.pem", cluster.client / f"client{part}.pem")
        for member in cluster.members:  # within ten seconds instead of a day
            program = member.folder / guest.RENEWAL_PROGRAM.lstrip("/")
            program.write_text(program.read_text().replace("DAY=24*3600", "DAY=10"))
        formation = [len(member.log) for member in cluster.members]
        with cluster.written_to() as writer:
            for number in range(ROUNDS):
                now = f"{datetime.now(UTC) - backdated:%Y-%m-%dT%H:%M:%SZ}"
                assert "sign " in publish(cluster, "--before", "1", "--now", now)
                if number in (4, 8):  # the web server is away
                    for member in cluster.members:
                        assert fetch(member) == {"server.pem": "fetch", "peer.pem": "fetch"}
                    continue
                with serve(cluster, tmp_path):
                    time.sleep(1)
                    eventually(lambda: all(map(is_current, cluster.members)), "new certificates")
        for member, start in zip(cluster.members, formation, strict=True):
            lines = member.log[start:].splitlines()
            assert not [line for line in lines if "rejected connection" in line]
        writes = writer.writes()
        assert not writes.failed
        assert not writes.retried
        cluster.members[0].stop()
        cluster.members[0].start()
        assert cluster.members[0].running


def is_current(member: Member) -> bool:
    """Run the member's program, and tell whether it has installed the published certificates."""
    assert fetch(member) == {}
    published = member.folder.parents[1] / "www/small/members" / member.name
    return all(read(member, file.name) == file.read_bytes() for file in published.iterdir())


@pytest.mark.parametrize("minutes", [60, pytest.param(5, marks=pytest.mark.full)])
def test_status_warns_until_members_and_clients_have_a_renewed_ca(etcd, minutes, tmp_path):
    """Follow the hints. With five minutes, also wait until the earlier certificates expire."""
    end = datetime.now(UTC) + timedelta(minutes=minutes)
    pki = "{ca_days: 400, leaf_days: 400}"
    spec = SPEC.replace(", days: 30", "")
    with running(tmp_path, etcd, pki, now=end - timedelta(days=400), spec=spec) as cluster:
        first, second, third = cluster.members

        def check_status() -> dict[str, str]:
            done = cluster.try_imagegen("status", "cluster.yaml", "--json")
            assert done.returncode == 0, done.stdout
            problems = json.loads(done.stdout)["problems"]
            return {problem["where"]: problem["what"] for problem in problems}

        assert "A CA was renewed" in publish(cluster)
        with serve(cluster, tmp_path):
            reasons = dict.fromkeys(("server.pem", "peer.pem"), "ca-expires")
            eventually(lambda: fetch(second) == reasons, "the member keeps its certificates")
        second.stop()
        second.start()
        cluster.wait_until_healthy()
        cluster.imagegen("certs", "renew", "cluster.yaml", "--before", "0")
        assert cluster.run_script(first.name, "renew").returncode == 0
        problems = check_status()
        for ca in ("client-ca", "peer-ca"):
            assert problems[ca].endswith(": small-2, small-3")

        for member in (second, third):
            assert cluster.run_script(member.name, "renew").returncode == 0
        problems = check_status()
        assert not problems.keys() & {"client-ca", "peer-ca"}
        assert "not been distributed" in problems["client reader"]
        if minutes < 60:
            assert cluster.accepts("reader")
            eventually(lambda: datetime.now(UTC) > end, "the expiry", seconds=minutes * 60)
            eventually(lambda: not cluster.accepts("reader"), "the client is rejected")
            assert "expired on" in check_status()["client reader"]
        cluster.imagegen("build", "cluster.yaml", "--force")
        assert cluster.accepts("reader")
        assert not [where for where in check_status() if "client" in where]


def test_members_reject_wrong_files(etcd, tmp_path):
    """Keep the present file, and report the reason."""
    with running(tmp_path, etcd, "{}") as cluster, serve(cluster, tmp_path):
        member, store = cluster.members[0], tmp_path / "pki/small"
        published = tmp_path / "www/small/members/small-1/server.pem"
        publish(cluster)
        assert fetch(member) == {}
        present = read(member, "server.pem")
        wrong = {
            "key": published.parents[1].joinpath("small-2/server.pem").read_bytes(),
            "ca": sign_again(published, store, ca="peer-ca"),
            "names": sign_again(published, store, dns_name="small-1"),
            "expired": sign_again(published, store, days=-0.01),
            "older": sign_again(published, store, days=10),
            "file": b"<!DOCTYPE html><title>Log in</title>",
        }
        for reason, content in wrong.items():
            published.write_bytes(content)
            assert fetch(member) == {"server.pem": reason}
            assert read(member, "server.pem") == present


def test_a_certificate_that_others_reject_is_taken_back(etcd, tmp_path):
    """Restore the old certificate, and try again later instead of at once."""
    with running(tmp_path, etcd, "{layout: lab}") as cluster, serve(cluster, tmp_path):
        member, file = cluster.members[0], "kubernetes.pem"
        published = tmp_path / "www/small/members/small-1/member.pem"
        publish(cluster)
        present = read(member, file)
        # Members accept only one common name from each other, which openssl does not know.
        new = sign_again(published, tmp_path / "pki/small", ca="ca", common_name="stranger")
        published.write_bytes(new)
        assert fetch(member) == {}
        assert read(member, file) == present  # until a random time within a day
        schedule = member.folder / "var/lib/imagegen-renewal/schedule.json"
        [(name, (digest, start, _))] = json.loads(schedule.read_text()).items()
        assert time.time() < start < time.time() + 24 * 3600
        schedule.write_text(json.dumps({name: [digest, 0, ""]}))
        for _ in range(2):
            assert fetch(member) == {file: "connection"}
            assert read(member, file) == present
        assert member.log.count("stranger") <= 10
        cluster.wait_until_healthy()


def test_members_install_a_published_crl_at_once(etcd, tmp_path):
    """Reject a client without any script on the members, once they have a CRL."""
    with running(tmp_path, etcd, "{}") as cluster, serve(cluster, tmp_path):
        published = tmp_path / "www/small/client-crl.der"
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "writer")
        cluster.run_scripts("revoke")
        publish(cluster)
        older = published.read_bytes()
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        assert str(published.name) in publish(cluster)
        assert cluster.accepts("reader")
        for member in cluster.members:
            assert fetch(member) == {}
        assert not cluster.accepts("reader")
        assert cluster.accepts("client")
        published.write_bytes(older)
        assert fetch(cluster.members[0]) == {"client-crl.der": "older"}
        assert not cluster.accepts("reader")


def test_files_are_checked_completely_while_etcd_is_stopped(etcd, tmp_path):
    """Reject what openssl tolerates and etcd does not, and replace a damaged file."""
    with running(tmp_path, etcd, "{layout: lab}") as cluster, serve(cluster, tmp_path):
        member = cluster.members[0]
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "writer")
        cluster.run_scripts("revoke")
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        publish(cluster, "--before", "2000")
        for stopped in cluster.members:
            stopped.stop()
        crl, leaf = (
            tmp_path / "www/small" / name
            for name in ("client-crl.der", "members/small-1/member.pem")
        )
        good = {path: path.read_bytes() for path in (crl, leaf)}
        installed = {name: read(member, name) for name in ("client-crl.der", "kubernetes.pem")}
        longer = ssl.PEM_cert_to_DER_cert(good[leaf].decode()) + b"\0"
        for damaged_crl, damaged_leaf in (
            (good[crl] + b"\n", ssl.DER_cert_to_PEM_cert(longer).encode()),
            (b"\x30\x83\0" + good[crl][2:], good[leaf] + good[leaf][:300]),
        ):
            crl.write_bytes(damaged_crl)
            leaf.write_bytes(damaged_leaf)
            assert fetch(member) == dict.fromkeys(installed, "file")
            assert {name: read(member, name) for name in installed} == installed

        # An earlier version has installed a damaged file with the newest number.
        crl.write_bytes(good[crl])
        leaf.write_bytes(
            sign_again(
                member.folder / "etc/etcd/kubernetes.pem",
                tmp_path / "pki/small",
                ca="ca",
                common_name="stranger",
            )
        )
        (member.folder / "etc/etcd/client-crl.der").write_bytes(good[crl] + b"\n")
        fetch(member)
        hurry(member)
        assert fetch(member) == {"kubernetes.pem": "names"}
        assert read(member, "client-crl.der") == good[crl]
        leaf.write_bytes(good[leaf])
        (member.folder / "etc/etcd/kubernetes.pem").write_bytes(b"")
        assert fetch(member) == {}
        for stopped in cluster.members:
            stopped.start()
        cluster.wait_until_healthy()


def hurry(member: Member) -> None:
    """Let the next run install the certificates that are waiting for their random time."""
    schedule = member.folder / "var/lib/imagegen-renewal/schedule.json"
    entries = json.loads(schedule.read_text()).items()
    schedule.write_text(json.dumps({name: [entry[0], 0, ""] for name, entry in entries}))


def test_a_booted_member_renews_its_certificates(tmp_path):
    """Enable the timer as first boot does, and run the unit with its restrictions."""
    served = tmp_path / "served"
    served.mkdir()
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    spec = spec_of_debian(12) + "renewal: {url: 'http://192.0.2.1:8080/published'}\n"
    with booted(spec, "3.4", tmp_path, served, Packaged) as cluster:
        member = cluster.members[0]
        (member.folder / guest.METRICS.lstrip("/")).mkdir(parents=True)
        user_data = (tmp_path / "out/small/members/small-1/user-data").read_text()
        assert member.run("sh", "-c", yaml.safe_load(user_data)["runcmd"][-1]).returncode == 0
        assert "imagegen-renewal.timer" in member.run("systemctl", "list-timers").stdout

        done = cluster.try_imagegen(
            *("certs", "renew", "cluster.yaml", "--before", "2000", "--publish", "served/published")
        )
        assert done.returncode == 0, done.stderr
        for _ in range(2):
            done = member.run("systemctl", "start", "imagegen-renewal")
            assert done.returncode == 0, member.run("journalctl", "-u", "imagegen-renewal").stdout
            hurry(member)
        for file in (served / "published/small/members/small-1").iterdir():
            assert read(member, file.name) == file.read_bytes()
        metrics = (member.folder / guest.METRICS.lstrip("/") / "imagegen_renewal.prom").read_text()
        sound = re.findall(r'file="(.*?)",reason=""} 0', metrics)
        assert sorted(Path(name).name for name in sound) == [
            "client-crl.der",
            "peer.pem",
            "server.pem",
        ], metrics
        cluster.wait_until_healthy()


def test_members_that_were_off_renew_expired_certificates(tmp_path):
    """Renew before etcd starts, although no member has a quorum; never keep etcd from starting."""
    served = tmp_path / "served"
    served.mkdir()
    offer(served, package("3.4"), package("3.4", "etcd-client"))
    spec = spec_of_debian(12) + "renewal: {url: 'http://192.0.2.1:8080/published'}\n"
    with booted(spec, "3.4", tmp_path, served, Packaged) as cluster:
        cluster.etcdctl("put", "before", "kept")
        for member in cluster.members:
            member.stop()
            for name, ca in (("server.pem", "client-ca"), ("peer.pem", "peer-ca")):
                path = member.folder / "etc/etcd" / name
                path.write_bytes(sign_again(path, tmp_path / "pki/small", ca=ca, days=-0.001))
        done = cluster.try_imagegen(
            "certs", "renew", "cluster.yaml", "--publish", "served/published"
        )
        assert done.returncode == 0, done.stderr
        for member in cluster.members:
            member.start()
        cluster.wait_until_healthy()
        assert cluster.etcdctl("get", "before", "--print-value-only") == "kept"

        # A renewal that never ends, as with a server that sends a byte now and then.
        member = cluster.members[0]
        dropin = member.folder / "etc/systemd/system/imagegen-renewal.service.d/hang.conf"
        dropin.parent.mkdir()
        dropin.write_text("[Service]\nExecStartPre=/bin/sleep infinity\n")
        member.run("systemctl", "daemon-reload")
        assert member.run("systemctl", "restart", "etcd", timeout=120).returncode == 0
        assert member.run("systemctl", "is-active", "imagegen-renewal").stdout == "activating\n"
        cluster.wait_until_healthy()


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_a_withheld_crl_for_peers_shows_in_status_and_metrics(etcd, layout, tmp_path):
    def revoke(serial: str) -> None:
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--serial", serial)

    def read_number() -> float:
        text = (first.folder / guest.METRICS.lstrip("/") / "imagegen_renewal.prom").read_text()
        return float(re.findall(r'crl_number\{.*file="peer-crl.der".*\} (.*)', text)[0])

    with running(tmp_path, etcd, f"{{layout: {layout}}}") as cluster, serve(cluster, tmp_path):
        first, published = cluster.members[0], tmp_path / "www/small/peer-crl.der"
        revoke("0a")
        cluster.run_scripts("revoke")
        publish(cluster)
        earlier = published.read_bytes()
        revoke("0b")
        publish(cluster)
        published.write_bytes(earlier)
        for member in cluster.members:
            assert fetch(member) == {}
        withheld = read_number()
        status = cluster.try_imagegen("status", "cluster.yaml")
        assert list_kinds(status.stdout + status.stderr, about="peer").count("revocation-list") == 3
        publish(cluster)
        for member in cluster.members:
            assert fetch(member) == {}
        assert read_number() > withheld
        status = cluster.try_imagegen("status", "cluster.yaml")
        assert "CRL" not in status.stdout + status.stderr
