"""Stores in git and in CI, and members that someone has changed."""

from __future__ import annotations

import shutil
import subprocess
from unittest.mock import patch

from cryptography import x509

from tests.conftest import require_program
from tests.helpers.command import edit, tree
from tests.helpers.kinds import list_kinds


def test_status_fails_if_a_member_answers_without_a_certificate(simulated):
    edit(simulated["b"].server.locate("/etc/default/etcd"), "ETCD_CLIENT_CERT_AUTH=true\n", "")
    simulated["b"].restart()
    output = simulated.imagegen("status", "cluster.yaml", status=1)
    assert (
        list_kinds(output, about="error") == list_kinds(output, about=" b: ") == ["open-to-anyone"]
    )
    simulated.imagegen("apply", "cluster.yaml", "--ssh", "--yes")
    simulated.imagegen("status", "cluster.yaml")


def test_a_new_runner_compares_the_spec_with_the_store(simulated):
    shutil.rmtree(simulated.output.parent)
    diff = ("diff", "cluster.yaml", "--ignore-output", "--exit-code")
    simulated.imagegen(*diff)
    simulated.write_spec(simulated.path.read_text() + "etcd: {quota: 4GiB}\n")
    assert "ETCD_QUOTA_BACKEND_BYTES" in simulated.imagegen(*diff, status=2)


def test_a_job_that_does_not_save_the_store_signs_nothing(simulated):
    build = ("build", "cluster.yaml", "--force", "--frozen-store")
    simulated.imagegen(*build)
    edit(simulated.path, "{name: app}", "{name: app}, {name: new}")
    before = tree(simulated.folder)
    assert "frozen-store" in list_kinds(simulated.imagegen(*build, status=1))
    simulated.imagegen(*build, "--pki", "missing", "-o", "other", status=1)
    assert tree(simulated.folder) == before


def test_conflict_markers_are_recognised(simulated):
    record = simulated.pki / "made/cluster.json"
    record.write_text(f"<<<<<<< HEAD\n{record.read_text()}=======\n>>>>>>> main\n")
    assert "git merge --abort" in simulated.imagegen("status", "cluster.yaml", status=1)


def test_a_passphrase_does_not_protect_earlier_commits(simulated):
    (simulated.folder / "new").write_text("a passphrase")
    subprocess.run((require_program("git"), "init", "--quiet", simulated.folder), check=True)
    output = simulated.imagegen(
        "store", "passphrase", "cluster.yaml", "--new-passphrase-file", "new"
    )
    assert "certs rotate-ca" in output


def test_a_rescue_accepts_yes_like_other_commands(simulated):
    simulated.imagegen("snapshot", "rescue", "cluster.yaml", "x.db", "--from", "a", "--yes")
    assert simulated.get_script("a", "rescue").exists()


def test_the_crl_of_an_older_version_is_published_with_a_name(simulated):
    add_extension = x509.CertificateRevocationListBuilder.add_extension

    def omit_name(builder, value, critical):
        is_name = isinstance(value, x509.IssuerAlternativeName)
        return builder if is_name else add_extension(builder, value, critical)

    with patch.object(x509.CertificateRevocationListBuilder, "add_extension", omit_name):
        simulated.imagegen("certs", "revoke", "cluster.yaml", "--serial", "7")
    simulated.imagegen("certs", "renew", "cluster.yaml", "--publish", "www")
    published = next((simulated.folder / "www").rglob("client-crl.der")).read_bytes()
    assert b"urn:imagegen:made:client-crl" in published
    assert x509.load_der_x509_crl(published).get_revoked_certificate_by_serial_number(7)
