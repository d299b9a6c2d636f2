"""The members' code gets the same results from the simulated openssl as from the real one."""

import subprocess
from datetime import timedelta

import pytest

from imagegen.on_member.common import crls, openssl
from tests.conftest import require_program
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.openssl import run_openssl


@pytest.mark.slow
def test_the_simulation_answers_like_openssl(simulated, tmp_path, monkeypatch):
    require_program("openssl")
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--client", "app", "--serial", "0abc")
    simulated.run_scripts("revoke", order="a")
    server = simulated["a"].server
    crl = server.locate(server.settings["ETCD_CLIENT_CRL_FILE"]).read_bytes()
    expired = SimulatedCluster(tmp_path / "old", now=simulated.now - timedelta(days=1500))

    def ask_about(cluster: SimulatedCluster) -> list[object]:
        store = cluster.pki / "made"
        certificate = (store / "members/a/server.pem").read_bytes()
        keys = [path.read_bytes() for path in sorted(store.glob("members/a/*-key.pem"))]
        cas = [store / name for name in ("client-ca.pem", "peer-ca.pem", "missing.pem")]
        return [
            [openssl.read_field(certificate, f) for f in ("-serial", "-startdate", "-enddate")],
            [openssl.is_key_of(certificate, key) for key in (*keys, b"", certificate + keys[1])],
            [openssl.is_trusted(certificate, ca) for ca in cas],
            [openssl.is_trusted(certificate, ca, "-no_check_time") for ca in cas],
            [crls.is_signed_crl(crl, ca) for ca in cas],
            [crls.read_revoked_serials(data) for data in (crl, b"")],
        ]

    def run(command, input, **_):
        return subprocess.CompletedProcess(command, *run_openssl(input, *command[1:]))

    real = [ask_about(simulated), ask_about(expired)]
    monkeypatch.setattr(subprocess, "run", run)
    assert [ask_about(simulated), ask_about(expired)] == real
