"""An intermediate CA: who trusts its chain, when its key is read, signers, and requests."""

from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from imagegen.pki import external_key
from imagegen.pki.pem import KEY_MAKERS, parse_certificates
from tests.conftest import require_program
from tests.helpers.command import Run, tree
from tests.helpers.project import Project
from tests.helpers.terminal import Terminal
from tests.pki.company import Company

SPEC = """
cluster: c
members: [{name: a, address: 127.0.0.9}]
clients: [{name: app}]
pki: {imports: {ca: {certificate: ca.pem, key: ca-key.pem}}}
"""
SIGN = """echo "$IMAGEGEN_CLUSTER $*" >>calls
[ "$2" != none ] || { cat >data; exec openssl pkeyutl -sign -rawin -inkey ca-key.pem -in data; }
exec openssl dgst "-$2" -sign ca-key.pem"""


@pytest.fixture
def company(request) -> Company:
    return Company(KEY_MAKERS[getattr(request, "param", "ecdsa-p256")]())


@pytest.fixture
def project(tmp_path: Path, company: Company) -> Project:
    company.write(tmp_path)
    (tmp_path / "cluster.yaml").write_text(SPEC)
    return Project(tmp_path)


def use_signer(project: Project, script: str = SIGN) -> None:
    require_program("openssl")
    (project.directory / "cluster.yaml").write_text(SPEC.replace(", key: ca-key.pem", ""))
    (project.directory / "signer").write_text(f"#!/bin/sh\n{script}\n")
    (project.directory / "signer").chmod(0o755)


def read_trust(project: Project) -> tuple[str, str]:
    """Return what the member and the clients of the last build trust."""
    output = project.directory / "out/c"
    files = yaml.safe_load((output / "members/a/user-data").read_text())["write_files"]
    [ca] = (file["content"] for file in files if file["path"] == "/etc/etcd/ca.pem")
    return ca, (output / "client/ca.pem").read_text()


@pytest.mark.parametrize("is_root_first", [False, True])
def test_members_trust_the_intermediate_and_clients_the_chain(project, company, is_root_first):
    if is_root_first:
        (project.directory / "ca.pem").write_text(company.root.pem + company.intermediate.pem)
    assert "also trust" not in project.succeed("build cluster.yaml").err
    assert read_trust(project) == (company.intermediate.pem, company.chain_pem)


@pytest.mark.slow
def test_only_the_operator_ends_the_trust_of_a_running_cluster(project, company):
    project.succeed("build cluster.yaml")
    store = project.store
    with store.open_locked() as stored:  # as 0.3.0 has saved it
        ca = replace(stored.pki.ca, certificate_pem=company.chain_pem, issuers_pem="")
        store.save(stored.record, stored.pki.replace_authority(ca))
    warnings = project.succeed("build cluster.yaml --force").err
    assert "also trust CA CN=Company Root" in warnings
    assert read_trust(project) == (company.chain_pem, company.chain_pem)

    (project.directory / "ca.pem").write_text(company.intermediate.pem)
    assert "may restart etcd" in project.succeed("certs renew cluster.yaml").out
    assert "also trust" not in project.succeed("build cluster.yaml --force").err
    assert read_trust(project) == (company.intermediate.pem, company.chain_pem)


def test_commands_that_sign_nothing_work_without_the_key(project):
    project.succeed("build cluster.yaml")
    (project.directory / "ca-key.pem").unlink()
    for command in ("build --force", "diff", "apply", "certs list", "check", "render --member a"):
        project.succeed(f"{command} cluster.yaml")
    error = project.refuse("certs renew cluster.yaml")
    assert "pki.imports.ca.key (ca-key.pem): cannot be read" in error


def test_another_key_does_not_sign(project):
    project.succeed("build cluster.yaml")
    (project.directory / "ca-key.pem").write_text(Company().intermediate.key_pem)
    assert "does not match the CA certificate" in project.refuse(
        "certs revoke cluster.yaml --client app"
    )


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("company", "digest"),
    [
        ("ecdsa-p256", "sha256"),
        ("ecdsa-p384", "sha384"),
        ("rsa-2048", "sha256"),
        ("ed25519", "none"),
    ],
    indirect=["company"],
)
def test_a_signer_builds_renews_and_revokes(project, company, digest):
    use_signer(project)
    project.succeed("build cluster.yaml --ca-signer ./signer")
    project.succeed("certs revoke cluster.yaml --client app --ca-signer ./signer")
    project.succeed("store use 1 cluster.yaml --ca-signer ./signer")
    variables = {"IMAGEGEN_CA_SIGNER": "./signer"}
    assert Run("certs", "renew", "cluster.yaml", cwd=project.directory, env=variables).status == 0
    pki, ca = project.store.load().pki, company.intermediate.certificate
    parse_certificates(pki.members["a"].server.certificate_pem)[0].verify_directly_issued_by(ca)
    assert x509.load_pem_x509_crl(pki.crl_pem.encode()).is_signature_valid(ca.public_key())
    assert not list(project.store.path.rglob("client-ca-key.pem"))
    assert set((project.directory / "calls").read_text().splitlines()) == {f"c ca {digest}"}


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("printf 'sealed\\033[2J' >&2; exit 3", "failed with exit status 3: sealed[2J"),
        ("true", "returned no signature"),
        ("echo text", "returned a signature that does not match"),
        ("echo other | openssl dgst -sha256 -sign ca-key.pem", "does not match"),
        ("sleep 20", "did not return a signature within 0.2 s"),
    ],
)
def test_a_faulty_signer_changes_nothing(project, script, error, monkeypatch):
    project.succeed("build cluster.yaml")
    use_signer(project, script)
    if "sleep" in script:
        monkeypatch.setattr(external_key, "TIMEOUT", 0.2)
    output = tree(project.directory / "out")
    assert error in project.refuse("certs renew cluster.yaml --ca-signer ./signer")
    assert tree(project.directory / "out") == output


@pytest.mark.parametrize("company", ["ecdsa-p256", "rsa-2048", "ed25519"], indirect=True)
def test_the_signature_of_every_kind_of_key_is_verified(project):
    require_program("openssl")
    project.succeed("build cluster.yaml")
    use_signer(project, f"exec <ca.pem\n{SIGN}")  # the right key signs other data
    error = project.refuse("certs revoke cluster.yaml --client app --ca-signer ./signer")
    assert "returned a signature that does not match" in error


def test_a_missing_signer_is_named(project):
    project.succeed("build cluster.yaml")
    use_signer(project)
    error = project.refuse("certs renew cluster.yaml")
    assert "--ca-signer" in error
    assert "`ca_certificate` instead" in error
    assert "cannot be run" in project.refuse("certs renew cluster.yaml --ca-signer ./other")


def request(project: Project, options: str = "") -> x509.CertificateSigningRequest:
    csr = x509.load_pem_x509_csr(project.succeed(f"certs request cluster.yaml {options}").data)
    assert csr.is_signature_valid
    assert csr.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 0
    return csr


def test_a_request_for_the_present_key_keeps_the_name(project, company):
    assert request(project).subject == company.intermediate.certificate.subject
    use_signer(project)
    assert (
        request(project, "--ca-signer ./signer").public_key()
        == company.intermediate.key.public_key()
    )


@pytest.mark.parametrize("company", ["ecdsa-p256", "rsa-2048"], indirect=True)
def test_the_first_request_needs_a_key_or_a_signer_with_its_public_key(project, company):
    use_signer(project)
    (project.directory / "ca.pem").unlink()
    public = company.intermediate.key.public_key()
    text = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (project.directory / "ca.pub").write_bytes(text)
    assert "--key" in project.refuse("certs request cluster.yaml")
    assert "--ca-signer" in project.refuse("certs request cluster.yaml --key ca.pub")
    assert request(project, "--key ca-key.pem").public_key() == public
    peer = request(project, "--key ca.pub --peer --ca-signer ./signer")
    assert peer.subject.rfc4514_string() == "CN=etcd peer CA,O=c"
    assert (project.directory / "calls").read_text() == "c peer-ca sha256\n"


@pytest.mark.slow
def test_the_question_of_a_signer_is_shown(project):
    use_signer(project, f"[ -e calls ] || {{ printf 'PIN: ' >&2; read -r _ </dev/tty; }}\n{SIGN}")
    with Terminal("imagegen build cluster.yaml --ca-signer ./signer", project.directory) as tty:
        tty.answer("PIN:", "1234")
        tty.finish()
