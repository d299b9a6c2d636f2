"""`imagegen certs list` does not take a renewal in the store for one on the machines."""

import shutil
from datetime import timedelta
from pathlib import Path
from unittest.mock import patch

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.base.timestamps import format_timestamp
from imagegen.operations.certs import pending_renewals
from imagegen.operations.certs.certificates import list_certificates
from imagegen.session.load import load_spec
from imagegen.store.store import Store
from tests.conftest import EXAMPLES, NOW
from tests.harness.simulation.operator import read_pki
from tests.helpers.command import Run

SPEC = (EXAMPLES / "smallest.yaml").read_text()


class Operator:
    """A directory with a cluster that was built on day 0."""

    def __init__(self, folder: Path, settings: str) -> None:
        self.folder = folder
        (folder / "cluster.yaml").write_text(f"{SPEC}{settings}\n")
        assert self.run(0, "build").status == 0

    def run(self, day: int, command: str, *options: str) -> Run:
        now = format_timestamp(NOW + timedelta(days=day))
        return Run(*command.split(), "cluster.yaml", *options, "--now", now, cwd=self.folder)


@pytest.fixture
def renewed(tmp_path: Path) -> Operator:
    """A client whose certificate of 300 days was renewed by the daily command on day 250."""
    operator = Operator(tmp_path, "clients: [{name: app, days: 300}]")
    run = operator.run(250, "certs renew", "--publish", "www")
    assert "still use their old certificates: app" in run.out
    return operator


def test_a_client_that_was_not_handed_out_counts_with_its_old_certificate(renewed):
    run = renewed.run(280, "certs list", "--within", "30")
    assert run.status == 1
    assert "client app: the renewed certificate has not been distributed" in run.err
    assert "expires in 20 days" in run.err
    assert renewed.run(280, "certs list", "--within", "10").status == 0
    assert "expired on" in renewed.run(301, "certs list").err


@pytest.mark.slow
def test_after_a_build_the_certificate_in_use_is_not_known(renewed):
    assert renewed.run(251, "build", "--force").status == 0
    run = renewed.run(280, "certs list", "--within", "30")
    assert run.status == 0
    assert "note: small: client app: was renewed, but imagegen cannot tell which" in run.err
    assert renewed.run(301, "certs list", "--within", "30").err == ""


def test_the_store_knows_what_the_last_build_has_written(renewed):
    shutil.move(renewed.folder / "out", renewed.folder / "elsewhere")
    assert renewed.run(280, "certs list", "--within", "30").status == 1
    (renewed.folder / "pki/small/build.json").unlink()  # as in a store of 0.3.0
    run = renewed.run(280, "certs list", "--within", "30")
    assert run.status == 0
    assert "warning: small: client app: was renewed, but imagegen cannot tell which" in run.err
    assert renewed.run(280, "certs list", "--within", "30", "-o", "elsewhere").status == 1


def test_a_renewed_ca_is_not_known_to_be_on_the_members(tmp_path):
    operator = Operator(tmp_path, "pki: {ca_days: 400, leaf_days: 400}")
    assert operator.run(350, "certs renew", "--publish", "www").status == 0
    run = operator.run(386, "certs list", "--within", "30")
    assert run.status == 1
    assert "copy of the CA: the renewed certificate has not been distributed" in run.err
    assert operator.run(386, "build", "--force").status == 0
    run = operator.run(386, "certs list", "--within", "30")
    assert run.status == 0
    for name in ("client-ca", "peer-ca"):
        assert f"warning: small: {name}: was renewed, but this offline check cannot tell" in run.err
    assert "members' certificates: were renewed, but this offline check cannot tell" in run.err


def test_the_list_knows_which_certificates_the_output_lacks(simulated):
    simulated.imagegen("certs", "renew", "--member", "b")
    listed = list_certificates(read_pki(simulated), now=NOW, output=simulated.output)
    lacking = {item.name: item.in_output for item in listed if not item.in_output}
    assert lacking == {"peer-ca": None, "b server": False, "b peer": False}
    (simulated.output / "client/ca.pem").unlink()
    with pytest.raises(ImagegenError, match="cannot read the build output"):
        list_certificates(read_pki(simulated), now=NOW, output=simulated.output)


def test_nobody_distributes_the_certificate_of_the_backups(tmp_path):
    (tmp_path / "password").touch(mode=0o600)
    (tmp_path / "password").write_text("a" * 32)
    backup = "backup: {repository: /srv/share, password_file: password, client: saver}"
    operator = Operator(tmp_path, f"clients: [{{name: saver, days: 300}}]\n{backup}")
    assert operator.run(250, "certs renew", "--client", "saver").status == 0
    errors = operator.run(280, "certs list", "--within", "30").err
    assert "The members use this certificate" in errors
    assert "distribute " not in errors.lower()


def test_the_last_build_is_read_once_for_all_clients(tmp_path):
    Operator(tmp_path, "clients: [{name: a}, {name: b}]")
    spec = load_spec(tmp_path / "cluster.yaml", now=NOW).spec
    store = Store(tmp_path / "pki", spec.cluster)
    clients = pending_renewals.PendingRenewals(
        spec=spec, store=store, pki=store.load_existing().pki, now=NOW
    )
    with patch.object(pending_renewals, "read_state", wraps=pending_renewals.read_state) as read:
        assert not list(clients.check_clients(tmp_path / "out"))
    assert read.call_count == 1
