"""`imagegen adopt` with a simulated cluster, whose store stands for the old tool's files."""

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from imagegen.store.store import Store
from tests.helpers.kinds import list_kinds

OPTIONS = {
    "--endpoint": "https://192.0.2.11:2379",
    "--ca": "pki/made/client-ca.pem",
    "--ca-key": "pki/made/client-ca-key.pem",
    "--peer-ca": "pki/made/peer-ca.pem",
    "--peer-ca-key": "pki/made/peer-ca-key.pem",
    "--cert": "pki/made/clients/app.pem",
    "--key": "pki/made/clients/app-key.pem",
    "--pki": "new",
    "--output": "new.yaml",
}


def adopt(cluster, changes=(), *, name="prod", status=0):
    options = (f"{key}={value}" for key, value in (OPTIONS | dict(changes)).items() if value)
    return cluster.imagegen("adopt", name, *options, status=status)


def read_spec(cluster):
    return yaml.safe_load((cluster.folder / "new.yaml").read_text())


def test_the_spec_and_the_store_describe_the_running_cluster(simulated):
    simulated.etcd.quota = 4 << 30
    (simulated.folder / "etcd.env").write_text("ETCD_MAX_WALS=7\n")
    output = adopt(simulated, {"--config": "etcd.env"})
    spec, stored = read_spec(simulated), Store(simulated.folder / "new", "prod").load_existing()
    assert [member["address"] for member in spec["members"]] == [f"192.0.2.1{n}" for n in "123"]
    assert spec["etcd"]["quota"] == "4GiB"
    assert list(spec["etcd"]["settings"]) == ["ETCD_MAX_WALS"]
    assert "clients" not in spec
    assert "without a certificate" not in output
    assert stored.record.cluster_id == simulated.etcd.cluster_id
    assert stored.pki.peer_ca.certificate_pem == (simulated.pki / "made/peer-ca.pem").read_text()
    simulated.imagegen("status", "new.yaml", "--pki", "new")


def test_a_cluster_is_adopted_once_but_an_interrupted_run_continues(simulated):
    adopt(simulated)
    assert "file-exists" in list_kinds(adopt(simulated, status=1))
    (simulated.folder / "new.yaml").unlink()
    assert "already-adopted" in list_kinds(adopt(simulated, name="other", status=1))
    adopt(simulated)
    assert read_spec(simulated)["cluster"] == "prod"


def test_wrong_options_are_named_and_nothing_is_written(simulated):
    for changes, words in (
        ({"--endpoint": "https://192.0.2.11"}, "with a port"),
        ({"--endpoint": "http://192.0.2.11:2379"}, "Plain HTTP"),
        ({"--endpoint": "https://192.0.2.99:2379"}, "a running member"),
        ({"--ca-key": None}, "--ca-key"),
        ({"--peer-ca-key": None}, "--peer-ca-key"),
        ({"--peer-ca-key": "missing.pem"}, "--peer-ca-key"),
        ({"--peer-ca": None, "--peer-ca-key": None}, "--peer-ca"),
        ({"--key": OPTIONS["--ca-key"]}, "unencrypted key"),
    ):
        assert words in adopt(simulated, changes, status=1), changes
    assert not list(simulated.folder.glob("new*"))


@pytest.mark.parametrize(
    ("down", "status", "words"), [("c", 0, "cannot tell"), ("bc", 1, "quorum")]
)
def test_members_that_are_down(simulated, down, status, words):
    for name in down:
        simulated.stop(name)
    simulated.etcd.pass_time(30)
    assert words in adopt(simulated, status=status)


def test_an_unknown_quota_leaves_room_for_the_data(simulated):
    simulated.etcd.quota, simulated.etcd.db_size = 0, (3 << 30) - 4096
    assert "is a guess" in adopt(simulated)
    assert read_spec(simulated)["etcd"]["quota"] == "6GiB"


def test_a_ca_that_strict_clients_reject_gets_a_warning(simulated):
    ca = simulated.pki / "made/client-ca.pem"
    old = x509.load_pem_x509_certificate(ca.read_bytes())
    key = load_pem_private_key((simulated.pki / "made/client-ca-key.pem").read_bytes(), None)
    builder = x509.CertificateBuilder(
        old.issuer,
        old.subject,
        key.public_key(),
        1,
        old.not_valid_before_utc,
        old.not_valid_after_utc,
        [item for item in old.extensions if not isinstance(item.value, x509.KeyUsage)],
    )
    (simulated.folder / "ca.pem").write_bytes(
        builder.sign(key, SHA256()).public_bytes(Encoding.PEM)
    )
    assert "strict-clients" in list_kinds(adopt(simulated, {"--ca": "ca.pem"}))
