"""Change settings of running members with `imagegen apply`, without leaving any member down."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.machine import Member
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.helpers.quotations import not_prose
from tests.helpers.releases import real_archive
from tests.real_etcd.clusters import running
from tests.real_etcd.specs import CLIENTS, spec_with

pytestmark = pytest.mark.etcd


def quota(cluster: NamespaceCluster, member: Member) -> float:
    """Return a member's database quota in bytes, as etcd reports it."""
    client = cluster.client
    pair = ("--cacert", client / "ca.pem", "--cert", client / "client.pem")
    key = ("--key", client / "client-key.pem")
    metrics = member.run("curl", "--silent", *pair, *key, f"{member.client_url}/metrics").stdout
    [line] = [line for line in metrics.splitlines() if line.startswith("etcd_server_quota_backend")]
    return float(line.split()[1])


def test_a_setting_reaches_running_members(etcd: str, tmp_path: Path) -> None:
    """Change one member after another without losing a write; a second run changes nothing."""
    with running(tmp_path, etcd) as cluster:
        spec = tmp_path / "cluster.yaml"
        before = spec.read_text()
        spec.write_text(f"{before}\netcd: {{quota: 4GiB}}\n")
        assert "imagegen apply" in cluster.imagegen("diff", "cluster.yaml")
        cluster.imagegen("apply", "cluster.yaml")
        with cluster.written_to() as writer:
            cluster.run_scripts("apply")
        assert not writer.writes().failed
        assert {quota(cluster, member) for member in cluster.members} == {4 * 1024**3}
        for output in cluster.run_scripts("apply"):
            assert "restarting" not in output

        cluster.imagegen("build", "cluster.yaml", "--force")
        spec.write_text(before)
        assert "ETCD_QUOTA_BACKEND_BYTES" in cluster.imagegen("diff", "cluster.yaml")
        cluster.imagegen("apply", "cluster.yaml")
        for member in cluster.members:
            with (member.folder / guest.ETCD_DEFAULTS.lstrip("/")).open("a") as settings:
                settings.write("ETCD_MAX_WALS=7\n")  # set manually
        for output in cluster.run_scripts("apply"):
            assert "unmanaged-setting" in list_kinds(output)
        for member in cluster.members:
            assert member.settings["ETCD_MAX_WALS"] == "7"
            assert quota(cluster, member) == 2 * 1024**3


#: etcd cannot start with this setting while the port is in use.
TAKEN = {"ETCD_LISTEN_METRICS_URLS": "http://127.0.0.1:2222"}


@contextmanager
def taken_port(member: Member) -> Iterator[None]:
    """Keep the port of ``TAKEN`` in use on a member while the context is open."""
    with member.while_running("python3", "-m", "http.server", "2222"):
        url = TAKEN["ETCD_LISTEN_METRICS_URLS"]
        eventually(lambda: member.run("curl", "--silent", url).returncode == 0, "port in use")
        yield


def test_settings_are_restored_if_etcd_does_not_start(etcd: str, tmp_path: Path) -> None:
    """Restore the old settings if etcd cannot start with the new ones, such as a port in use."""
    archive, _ = real_archive(tmp_path, etcd)
    with booted(spec_with(archive), etcd, tmp_path, archive.parent) as cluster:
        spec = tmp_path / "cluster.yaml"
        spec.write_text(f"{spec.read_text()}\netcd: {json.dumps({'settings': TAKEN})}\n")
        assert cluster.try_imagegen("apply", "cluster.yaml").returncode == 0
        first = cluster.members[0]
        script = str(tmp_path / "out/small/apply" / first.name / "apply.sh")
        defaults = first.folder / guest.ETCD_DEFAULTS.lstrip("/")
        with taken_port(first):
            failed = first.run("sh", script, timeout=300)
        assert failed.returncode == 1, failed.stdout
        assert "settings-reverted" in list_kinds(failed.stdout)
        assert TAKEN.keys().isdisjoint(parse_env(defaults.read_text()))
        cluster.wait_until_healthy()
        again = first.run("sh", script, timeout=300)
        assert again.returncode == 0, again.stderr
        assert parse_env(defaults.read_text()).items() >= TAKEN.items()


@pytest.mark.parametrize("etcd", ["3.6"])
def test_a_setting_gets_its_new_name(etcd: str, tmp_path: Path) -> None:
    """Remove the old name of a setting, because etcd 3.6 does not start with both."""
    archive, _ = real_archive(tmp_path, etcd)
    check, time = "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME"
    new = {"ETCD_FEATURE_GATES": "InitialCorruptCheck=true", "ETCD_CORRUPT_CHECK_TIME": "5h"}
    before, after = (
        spec_with(archive) + yaml.safe_dump({"etcd": {"settings": settings}})
        for settings in ({check: "true", time: "4h"}, new)
    )
    with booted(before, etcd, tmp_path, archive.parent) as cluster:
        (tmp_path / "cluster.yaml").write_text(after)
        # After this build, no document contains the old names.
        assert cluster.try_imagegen("build", "cluster.yaml", "--force").returncode == 0
        assert cluster.try_imagegen("apply", "cluster.yaml").returncode == 0
        first = cluster.members[0]
        script = tmp_path / "out/small/apply" / first.name / "apply.sh"
        leaves_it = script.with_name("leaves-it.sh")
        leaves_it.write_text(script.read_text().replace(f'"{check}": ""', '"ETCD_OTHER": ""'))
        failed = first.run("sh", str(leaves_it))
        assert "settings-reverted" in list_kinds(failed.stdout)
        assert (
            not_prose("cannot specify both flags: --experimental-initial-corrupt-check")
            in failed.stderr
        )
        done = first.run("sh", str(script))
        assert done.returncode == 0, done.stdout + done.stderr
        assert new.items() <= first.settings.items()
        assert not {check, time} & first.settings.keys()


@pytest.mark.parametrize("etcd", ["3.6"])
def test_a_revoked_client_remains_rejected(etcd: str, tmp_path: Path) -> None:
    """Do not restore settings without the CRL after an interrupted revocation."""
    archive, _ = real_archive(tmp_path, etcd)
    with booted(spec_with(archive) + CLIENTS, etcd, tmp_path, archive.parent) as cluster:
        first = cluster.members[0]
        # Only a member without a CRL restarts for a revocation.
        first.run("sed", "-i", "/CLIENT_CRL_FILE/d", guest.ETCD_DEFAULTS)
        first.run("systemctl", "restart", "etcd")
        cluster.wait_until_healthy()

        def apply(kind: str, restart: str) -> str:
            script = tmp_path / "out/small" / kind / first.name / "apply.sh"
            command = ("env", f"IMAGEGEN_RESTART={restart}", "sh", str(script))
            return first.run(*command, timeout=300).stdout

        assert (
            cluster.try_imagegen("certs", "revoke", "cluster.yaml", "--client", "backup").returncode
            == 0
        )
        assert "done" not in apply("revoke", "systemctl restart etcd; kill -9 $PPID")
        spec = tmp_path / "cluster.yaml"
        spec.write_text(f"{spec.read_text()}\netcd: {json.dumps({'settings': TAKEN})}\n")
        assert cluster.try_imagegen("apply", "cluster.yaml").returncode == 0
        with taken_port(first):
            output = apply("apply", "systemctl restart etcd")
        assert "settings-reverted" in list_kinds(output)
        cluster.wait_until_healthy()
        refused = {"CERT": "backup.pem", "KEY": "backup-key.pem", "ENDPOINTS": first.client_url}
        assert cluster.try_etcdctl("get", "x", "--command-timeout=3s").returncode == 0
        assert cluster.try_etcdctl("get", "x", "--command-timeout=3s", **refused).returncode != 0
