"""Check with each etcd what the members' protections rely on, and the way out of a bypass."""

import sys

import pytest
import yaml

from imagegen.documents import guest
from tests.docs.pages import read_section
from tests.harness.namespaces.cluster import formed
from tests.helpers.kinds import list_kinds
from tests.helpers.own_certificates import name_files
from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa
from tests.real_etcd.clusters import running

pytestmark = pytest.mark.etcd

SHARE_CRL = """
from pathlib import Path
from imagegen.client.client import create_caller
from imagegen.operations.certs.shared_crl import share_crl
store = Path("pki/small")
assert share_crl(create_caller(store), [{url!r}], (store / "client-crl.pem").read_text())
"""


def test_each_member_reads_a_missed_crl_at_the_peer_port(etcd, tmp_path):
    with running(tmp_path, etcd) as cluster:

        def take_crl(member):
            settings = (f"{name}={value}" for name, value in member.settings.items())
            program = sys.executable, str(member.folder / guest.PROGRAM.lstrip("/"))
            done = member.run("env", *settings, "timeout", "30", *program, "take-crl")
            assert done.returncode == 0, done.stderr
            return "had missed" in done.stdout + done.stderr

        for user in ("root", "client"):
            cluster.etcdctl("user", "add", user, "--no-password")
            cluster.etcdctl("user", "grant-role", user, "root")
        assert not any(map(take_crl, cluster.members))
        cluster.imagegen("certs", "revoke", "cluster.yaml", "--client", "reader")
        assert cluster.accepts("reader")
        cluster.etcdctl("auth", "enable")
        script = SHARE_CRL.format(url=cluster.members[0].client_url)
        done = cluster.try_imagegen(script=script)
        assert done.returncode == 0, done.stderr
        assert all(map(take_crl, cluster.members))
        assert "revocation-list" not in list_kinds(cluster.imagegen("status", "cluster.yaml"))


def test_a_user_with_a_members_name_is_renamed(tmp_path):
    """Follow the manual, in a cluster whose members and imagegen have one certificate."""
    ca, address = BroughtCa(tmp_path), "10.240.0.11"
    ca.issue("all", usages=(SERVER, CLIENT), names=["a"], addresses=[address, "127.0.0.1"])
    ca.issue("operator", usages=[CLIENT])
    imports = {"ca_certificate": "ca.pem", "shared": name_files("all"), "client": name_files("all")}
    pki = {"layout": "shared", "allow_shared_key": True, "imports": imports}
    spec = {"cluster": "c", "members": [{"name": "a", "address": address}], "pki": pki}
    with formed(yaml.safe_dump(spec), "3.6", tmp_path) as cluster:
        spec = yaml.safe_load((tmp_path / "cluster.yaml").read_text()) | {"authentication": True}
        (tmp_path / "cluster.yaml").write_text(yaml.safe_dump(spec))
        cluster.imagegen("build", "cluster.yaml", "--refresh")
        cluster.imagegen("apply", "cluster.yaml")
        cluster.run_scripts("apply")
        cluster.imagegen("auth", "apply", "cluster.yaml", "--yes")
        output = cluster.imagegen("status", "cluster.yaml", status=1)
        assert list_kinds(output, about="error") == ["member-is-user"]

        section = read_section("authentication", "A member with the name of a user")
        for line in section.splitlines():
            if line.strip().startswith("etcdctl "):
                cluster.etcdctl(*line.split()[1:])
        spec["pki"]["imports"]["client"] = name_files("operator")
        (tmp_path / "cluster.yaml").write_text(yaml.safe_dump(spec))
        cluster.imagegen("build", "cluster.yaml", "--refresh")
        cluster.etcdctl("user", "delete", "all")
        cluster.imagegen("status", "cluster.yaml")
        cluster.imagegen("auth", "plan", "cluster.yaml", "--exit-code")
