"""Which published files `published` accepts; tests/real_etcd fetches them."""

from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.on_member.timers import renewal
from imagegen.on_member.timers.published import (
    Files,
    RejectedError,
    choose_certificate,
    is_newer_crl,
)
from imagegen.store.generation import CRL
from tests.conftest import require_program
from tests.harness.simulation.cluster import SimulatedCluster
from tests.pki.signing import sign_again


@pytest.fixture
def store(simulated: SimulatedCluster) -> Path:
    require_program("openssl")
    return simulated.pki / "made"


@pytest.fixture
def present(simulated: SimulatedCluster) -> Files:
    server = simulated["a"].server
    settings = {"path": "ETCD_CERT_FILE", "key": "ETCD_KEY_FILE", "ca": "ETCD_TRUSTED_CA_FILE"}
    return {part: str(server.locate(server.settings[name])) for part, name in settings.items()}


def test_only_a_certificate_that_lasts_longer_is_installed(store, present):
    installed = Path(present["path"])
    assert choose_certificate(sign_again(installed, store), present, ())
    assert not choose_certificate(installed.read_bytes(), present, ())


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"days": 10}, "older"),
        ({"days": -0.5}, "expired"),
        ({"ca": "peer-ca"}, "ca"),
        ({"dns_name": "other.example.org"}, "names"),
    ],
)
def test_a_certificate_that_would_harm_the_member_is_rejected(store, present, changes, reason):
    with pytest.raises(RejectedError, match=f"^{reason}$"):
        choose_certificate(sign_again(Path(present["path"]), store, **changes), present, ())


def test_the_certificate_of_another_member_is_rejected(store, present):
    with pytest.raises(RejectedError, match=r"^key$"):
        choose_certificate((store / "members/b/server.pem").read_bytes(), present, ())


def test_a_new_certificate_does_not_hide_that_the_ca_expires(store, present):
    installed = Path(present["path"])
    installed.write_bytes(sign_again(installed, store, days=5000))
    with pytest.raises(RejectedError, match="ca-expires"):
        choose_certificate(sign_again(installed, store, days=6000), present, ())


def test_another_name_needs_a_member_that_can_test_it(store, present, monkeypatch):
    monkeypatch.setattr(renewal, "connects", lambda *_: False)
    config = {"own_urls": {}, "other_urls": [{"https://b": present}]}
    renamed = sign_again(Path(present["path"]), store, common_name="other")
    with pytest.raises(RejectedError, match="names"):
        renewal.install_and_test(config, present, renamed)


def test_only_a_newer_crl_of_the_same_ca_is_installed(simulated, store, present, tmp_path):
    def revoke(serial: str) -> bytes:
        simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", serial)
        crl = x509.load_pem_x509_crl((store / CRL).read_bytes())
        return crl.public_bytes(Encoding.DER)

    older, installed, newer = map(revoke, ("01", "02", "03"))
    (tmp_path / "client-crl.der").write_bytes(installed)
    files = {"path": str(tmp_path / "client-crl.der"), "ca": present["ca"]}
    assert is_newer_crl(newer, files, "made")
    assert not is_newer_crl(installed, files, "made")
    for crl, ca, reason in (
        (older, present["ca"], "older"),
        (newer + b"\0", present["ca"], "file"),
        (newer, str(store / "peer-ca.pem"), "ca"),
    ):
        with pytest.raises(RejectedError, match=f"^{reason}$"):
            is_newer_crl(crl, files | {"ca": ca}, "made")
