"""Old copies of the store, and members that were changed by hand, with real etcd and sshd."""

import json
import shlex
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from imagegen.documents import guest
from imagegen.pki.sign import create_authority
from tests.harness.namespaces.cluster import booted
from tests.helpers.command import tree
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import real_archive
from tests.real_etcd.rollouts import Rollouts
from tests.real_etcd.specs import spec_with

pytestmark = pytest.mark.etcd

APPLY, CATCH_UP = ("apply", "cluster.yaml"), ("store", "catch-up", "cluster.yaml")
OLD = ("--pki", "old/pki", "--output", "old/out")
CA, PEER_CA, CRL = "/etc/etcd/ca.pem", "/etc/etcd/peer-ca.pem", "/etc/etcd/client-crl.der"
SETTINGS = "clients: [{name: app}]\nauthentication: true\nrenewal: {}\n"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Rollouts]:
    """Return a cluster, and leave a copy of its first store in old/."""
    spec = spec_with(real_archive(tmp_path, "3.7")[0]) + SETTINGS
    with booted(spec, "3.7", tmp_path, tmp_path) as cluster:
        shutil.copytree(tmp_path / "pki", tmp_path / "old/pki", symlinks=True)
        for member in cluster.members:  # these machines do not run the commands of user-data
            member.run("systemctl", "enable", "--now", "imagegen-renewal.timer")
        cluster.imagegen("auth", "apply", "cluster.yaml", "--yes")
        yield Rollouts(cluster, tmp_path)


def list_differences(site: Rollouts, *options: str) -> list[dict[str, str]]:
    command = ("diff", "cluster.yaml", "--json", *options)
    output = site.ssh.imagegen(*command, cwd=site.folder, yes=False)
    document, _ = json.JSONDecoder().raw_decode(output[output.index("{\n") :])
    return document["differences"]


def list_subjects(site: Rollouts) -> set[tuple[str, str, str]]:
    return {(item["member"], item["kind"], item["subject"]) for item in list_differences(site)}


def change(site: Rollouts, name: str, script: str) -> None:
    done = site.cluster[name].run("sh", "-ec", script)
    assert done.returncode == 0, done.stderr


def test_an_old_copy_brings_back_neither_a_revoked_client_nor_a_key(site: Rollouts) -> None:
    cluster, replace = site.cluster, ("member", "replace", "cluster.yaml", "small-3", *OLD)
    replaced_key = (site.folder / "pki/small/jwt-key.pem").read_text()
    site.run("certs", "revoke", "cluster.yaml", "--client", "app")
    members = cluster.etcdctl("member", "list")
    cluster.stop("small-3")
    assert "old-store" in list_kinds(cluster.imagegen(*replace, status=1))  # by the ports alone
    refusal = site.ssh.imagegen(*replace, cwd=site.folder, status=1, yes=False)
    assert list_kinds(refusal, about="--client app") == ["old-store"]
    assert cluster.etcdctl("member", "list") == members
    cluster.start("small-3")
    cluster.wait_until_healthy()

    site.run("certs", "renew", "cluster.yaml", "--new-keys")
    before = [tree(member.folder / "etc") for member in cluster.members]
    assert "old-store" in list_kinds(site.run(*APPLY, *OLD, status=1))
    assert [tree(member.folder / "etc") for member in cluster.members] == before

    site.run(*CATCH_UP, *OLD)
    site.run("certs", "renew", "cluster.yaml", "--before", "0", *OLD)
    site.run(*APPLY, *OLD)
    assert list_differences(site, *OLD[:2]) == []
    assert not cluster.accepts("app")
    for member in cluster.members:
        assert (member.folder / "etc/etcd/jwt-key.pem").read_text() != replaced_key


def test_a_store_from_before_a_restore_catches_up(site: Rollouts) -> None:
    cluster = site.cluster
    cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    site.run("snapshot", "restore", "cluster.yaml", "saved.db")
    cluster.etcdctl("put", "after", "kept")
    status = ("status", "cluster.yaml", *OLD)
    assert list_kinds(cluster.imagegen(*status, status=1), about="error") == ["unknown-cluster"]
    restarts = site.list_restarts()
    assert "unknown-cluster" in list_kinds(site.run(*APPLY, *OLD, status=1))
    site.run(*CATCH_UP, *OLD)
    cluster.imagegen(*status)
    cluster.imagegen("snapshot", "save", "cluster.yaml", "later.db", *OLD[:2])
    site.run(*APPLY, *OLD)
    assert site.list_restarts() == restarts
    assert cluster.etcdctl("get", "after", "--print-value-only") == "kept"


def test_a_retired_ca_and_a_setting_that_etcd_has_not_read(site: Rollouts) -> None:
    cluster, rotate = site.cluster, ("certs", "rotate-ca", "cluster.yaml", "--client")
    for name in ("client.pem", "client-key.pem"):
        shutil.copy(cluster.client / name, cluster.client / f"retired-{name}")
    site.run(*rotate)
    site.run(*rotate, "--next")
    change(site, "small-2", f"cp {CA} /etc/earlier-ca")
    for _ in range(2):
        site.run(*rotate, "--next")
    cluster.imagegen("build", "cluster.yaml", "--force")
    change(site, "small-2", f"cp /etc/earlier-ca {CA}; systemctl restart etcd")
    retired = {
        "CERT": "retired-client.pem",
        "KEY": "retired-client-key.pem",
        "ENDPOINTS": cluster["small-2"].client_url,
    }
    assert cluster.try_etcdctl("get", "x", **retired).returncode == 0
    assert list_subjects(site) == {("small-2", "ca", CA)}
    site.run(*APPLY)
    assert cluster.try_etcdctl("get", "x", "--command-timeout=3s", **retired).returncode

    quota = "ETCD_QUOTA_BACKEND_BYTES"
    site.spec.write_text(site.spec.read_text() + "etcd: {quota: 4GiB}\n")
    for name in cluster.names:
        change(site, name, f"echo {quota}={4 << 30} >>{guest.ETCD_DEFAULTS}")
    assert list_subjects(site) == {(name, "setting", quota) for name in cluster.names}
    with site.restarting_in_turn():
        site.run(*APPLY)
    assert list_subjects(site) == set()


DEFAULTS, OVERRIDE = guest.ETCD_DEFAULTS, "/etc/systemd/system/etcd.service.d/override.conf"
#: Each member's changes, by the kind and the subject of the difference. imagegen repairs them.
PLANTED = {
    "small-1": {
        ("setting", "ETCD_CLIENT_CERT_AUTH"): f"sed -i /ETCD_CLIENT_CERT_AUTH/d {DEFAULTS}",
        ("setting", "ETCD_PEER_CLIENT_CERT_AUTH"): f"sed -i /PEER_CLIENT_CERT/s/true/0/ {DEFAULTS}",
        ("setting", "ETCD_CLIENT_CRL_FILE"): f"sed -i /CLIENT_CRL_FILE/d {DEFAULTS}",
        ("unknown-setting", "ETCD_MAX_WALS"): f"echo ETCD_MAX_WALS=7 >>{DEFAULTS}",
        ("unknown-ca", PEER_CA): f"cat /etc/foreign-ca >>{PEER_CA}",
        ("crl", CRL): f"cp /etc/earlier-crl {CRL}",
        ("permissions", "/etc/etcd/peer-key.pem"): "chmod 644 /etc/etcd/peer-key.pem",
        ("permissions", DEFAULTS): f"chown etcd {DEFAULTS}",
    },
    "small-2": {
        ("file", guest.PROGRAM): f"echo pass >>{guest.PROGRAM}",
        ("file", guest.RENEWAL_CONFIG): f"rm {guest.RENEWAL_CONFIG}",
        ("file", guest.NEEDRESTART): f": >{guest.NEEDRESTART}",
        ("file", guest.ETCD_DROPIN): f"echo Nice=5 >>{guest.ETCD_DROPIN}",
        ("file", "/etc/etcd/jwt-key.pem"): "cat /etc/etcd/peer-key.pem >/etc/etcd/jwt-key.pem",
        ("unwanted-file", guest.BACKUP_PASSWORD): f"echo word >{guest.BACKUP_PASSWORD}",
        ("service", "imagegen-renewal.timer"): "systemctl stop imagegen-renewal.timer",
        ("restart", CA): f"touch {CA}",
    },
    "small-3": {
        ("certificate", "/etc/etcd/server.pem"): "cp /etc/earlier-server /etc/etcd/server.pem",
        ("key", "/etc/etcd/peer-key.pem"): "echo >>/etc/etcd/peer-key.pem",
        ("restart", "etcd"): f"touch {guest.PENDING}",
    },
}
#: The changes of small-3 that a person has to take back.
PLANTED_IN_UNIT = {
    ("unknown-setting", "ETCD_LOG_LEVEL"): f"printf '[Service]\\n' >{OVERRIDE}"
    f"; echo Environment=ETCD_LOG_LEVEL=warn >>{OVERRIDE}",
    (
        "arguments",
        "etcd",
    ): f"printf 'ExecStart=\\nExecStart={guest.ETCD} --max-wals=9\\n' >>{OVERRIDE}"
    "; systemctl daemon-reload; systemctl restart etcd",
    ("service", "etcd"): "systemctl disable etcd",
}


def test_every_planted_change_is_named_and_repaired(site: Rollouts) -> None:
    assert list_subjects(site) == set()
    site.run("certs", "revoke", "cluster.yaml", "--serial", "7")
    change(site, "small-1", f"cp {CRL} /etc/earlier-crl")
    change(site, "small-3", "cp /etc/etcd/server.pem /etc/earlier-server")
    site.run("certs", "revoke", "cluster.yaml", "--serial", "8")
    site.run("certs", "renew", "cluster.yaml", "--member", "small-3")
    assert list_subjects(site) == set()

    now = datetime.now(UTC)
    foreign = create_authority("ca", cluster="other", algorithm="ecdsa-p256", days=9, now=now)
    (site.cluster["small-1"].folder / "etc/foreign-ca").write_text(foreign.certificate_pem)
    planted = {**PLANTED, "small-3": PLANTED_IN_UNIT | PLANTED["small-3"]}
    for name, changes in planted.items():
        change(site, name, "\n".join(changes.values()))
    expected = {(name, *subject) for name, changes in planted.items() for subject in changes}
    assert len(expected) >= 20
    assert list_subjects(site) == expected

    change(site, "small-3", f"rm {OVERRIDE}; systemctl daemon-reload; systemctl enable etcd")
    remedies = {item["remedy"] for item in list_differences(site)}
    for remedy in sorted(remedies, reverse=True):  # the certificates first
        if remedy.startswith("imagegen "):
            site.run(*shlex.split(remedy.replace("SPEC", "cluster.yaml").replace("--ssh", ""))[1:])
    assert list_subjects(site) == set()
    site.cluster.imagegen("status", "cluster.yaml")
