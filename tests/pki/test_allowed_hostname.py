"""ETCD_CLIENT_CERT_ALLOWED_HOSTNAME is compared with the certificates of clients and members."""

import json

import pytest

from tests.helpers.command import Run
from tests.helpers.own_certificates import OwnCertificates, name_files
from tests.operations.edits.operator import make_spec
from tests.real_etcd.brought import CLIENT


@pytest.mark.parametrize(
    ("allowed", "clients", "rejected"),
    [
        ("localhost", [], []),
        ("LocalHost", [], []),
        ("127.0.0.1", [], []),
        ("admin.example.org,localhost", [], []),
        ("localhost", [{"name": "app"}], ["app"]),
        ("admin.example.org", [], ["a", "b", "c"]),
        ("a", [], ["client", "b", "c"]),
    ],
)
def test_check_names_the_certificates_that_etcd_would_reject(tmp_path, allowed, clients, rejected):
    settings = {"ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": allowed}
    own = OwnCertificates(tmp_path, make_spec(clients=clients, etcd={"settings": settings}))
    own.let_imagegen_sign()
    names = ["localhost", "*.example.org"]
    own.ca.issue("admin", usages=[CLIENT], names=names, addresses=["127.0.0.1"])
    own.spec["pki"]["imports"]["client"] = name_files("admin")
    (tmp_path / "c.yaml").write_text(json.dumps(own.spec))

    check = Run("check", "--strict", "--json", "c.yaml", cwd=tmp_path)
    assert check.status == bool(rejected), check.out
    [result] = json.loads(check.out)
    notes = [item["what"] for item in result["problems"] if "ALLOWED_HOSTNAME" in item["what"]]
    assert [name for note in notes for name in note.rpartition(": ")[2].split(", ")] == rejected
