"""A certificate without a common name still has a subject, which RFC 5280 requires."""

from datetime import UTC, datetime

from cryptography import x509

from imagegen.pki import sign
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import BUILD, RENEW, read_certificate, read_pki
from tests.health.builders import SPEC


def test_an_empty_subject_stays_until_its_renewal(tmp_path, monkeypatch):
    spec = f"{SPEC}clients: [{{name: app, password: true}}]\n"
    with monkeypatch.context() as patch:  # sign as 0.9.0 did
        patch.setattr(sign, "_create_subject", lambda leaf: sign._create_name(leaf.common_name))
        cluster = SimulatedCluster(tmp_path, spec, now=datetime.now(UTC))
    cluster.imagegen(*BUILD)
    assert read_certificate(read_pki(cluster).clients["app"]).subject == x509.Name([])
    cluster.imagegen(*RENEW, "--client=app")
    assert read_certificate(read_pki(cluster).clients["app"]).subject.rfc4514_string() == "OU=app"
