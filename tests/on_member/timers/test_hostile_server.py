"""The web server for renewals sends any file that was ever published, also for other members.

Two clusters have the same intermediate CA, which signs for both ports. etcd is not running, so no
connection test can help the member.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from hypothesis import given, settings
from hypothesis import strategies as st

from imagegen.on_member.common import crls, openssl
from imagegen.on_member.timers import renewal
from imagegen.pki.model import CertificateAuthority
from imagegen.pki.pem import convert_crl_to_der, parse_certificates
from imagegen.pki.sign import sign_crl
from tests.conftest import require_program
from tests.helpers.project import Project
from tests.pki.chains import make
from tests.pki.company import Company

CERTIFICATE, CRLS = "members/m1/member.pem", ("client-crl.der", "peer-crl.der")
NAMES = (*CRLS, CERTIFICATE)
SPEC = """
cluster: {name}
members: [{{name: m1, address: 127.0.0.8}}, {{name: m2, address: 127.0.0.9}}]
renewal: {{url: "https://www.example.org"}}
pki: {{layout: lab, leaf_days: {days}, imports: {{ca: {{certificate: ca.pem, key: ca-key.pem}}}}}}
"""


@dataclass(frozen=True)
class History:
    """The files of m1 after each publication, and everything else that the server can send."""

    company: Company
    key: bytes
    versions: list[dict[str, bytes]]
    others: list[bytes]


def publish_history(folder: Path, name: str, company: Company) -> list[dict[str, bytes]]:
    """Revoke and renew three times, each time with a shorter lifetime. Both clusters revoke 0a."""
    project, versions = Project(folder / name), []
    company.write(project.directory)
    for step, days in enumerate((300, 200, 100, 90)):
        (project.directory / "c.yaml").write_text(SPEC.format(name=name, days=days))
        now = f"--now {datetime.now(UTC) - timedelta(days=4 - step):%FT%TZ}"
        if not step:
            project.succeed(f"build c.yaml {now}")
        project.succeed(f"certs revoke c.yaml --serial {10 + step:x} {now}")
        project.succeed(f"certs renew c.yaml --before 999 --publish www {now}")
        www = project.directory / "www" / name
        files = filter(Path.is_file, www.rglob("*"))
        versions.append({str(path.relative_to(www)): path.read_bytes() for path in files})
    return versions


@pytest.fixture(scope="module")
def history(tmp_path_factory) -> History:
    require_program("openssl")
    folder, company = tmp_path_factory.mktemp("history"), Company()
    versions, foreign = (publish_history(folder, name, company) for name in ("own", "other"))
    root = CertificateAuthority(
        name="root", certificate_pem=company.root.pem, key_pem=company.root.key_pem
    )
    now = datetime.now(UTC)
    revoked = dict.fromkeys([*list_serials(versions[-1][CRLS[0]]), *range(1, 99)], now)
    root_crl = convert_crl_to_der(sign_crl(root, revoked, name="own:client-crl", now=now))
    files = {data for version in (*versions, *foreign) for data in version.values()}
    key = (folder / "own/pki/own/members/m1/member-key.pem").read_bytes()
    return History(company, key, versions, [*sorted(files), root_crl])


def list_serials(crl: bytes) -> set[int]:
    return {entry.serial_number for entry in x509.load_der_x509_crl(crl)}


class Member:
    """The files of m1, which trusts the whole chain as members of 0.3.0 do."""

    def __init__(self, folder: Path, history: History, version: int = 0) -> None:
        self.folder = folder
        (folder / "ca.pem").write_text(history.company.chain_pem)
        (folder / "key.pem").write_bytes(history.key)
        self.paths = {name: folder / Path(name).name for name in NAMES}
        for name, path in self.paths.items():
            path.write_bytes(history.versions[version][name])

    def read(self, name: str) -> bytes:
        return self.paths[name].read_bytes()

    def fetch(self, name: str, content: bytes) -> str:
        """Let the member fetch one file, and return why it has kept the installed one."""
        ca = str(self.folder / "ca.pem")
        files = {name: {"path": str(path), "ca": ca} for name, path in self.paths.items()}
        files[CERTIFICATE]["key"] = str(self.folder / "key.pem")
        config = {"cluster": "own", "url": "", "own_urls": {}, "other_urls": []}
        config["crls"] = {name: files[name] for name in CRLS}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(renewal, "fetch_published", lambda _: content)
            patch.setattr(renewal, "is_time", lambda *_: True)
            return renewal.try_update(config, self.folder, name, files[name])


@pytest.fixture(scope="module", autouse=True)
def _remember_fields() -> Iterator[None]:
    """Run openssl once for each question that does not name a file."""
    run, remembered = openssl.openssl, cache(openssl.openssl)

    def ask(data: bytes, *arguments: object) -> str:
        return (run if "-CAfile" in arguments else remembered)(data, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        for module in (crls, openssl):
            patch.setattr(module, "openssl", ask)
        yield


@pytest.mark.slow
@settings(max_examples=12, deadline=None, derandomize=True)
@given(data=st.data())
def test_no_mix_of_files_loses_a_revocation_or_blocks_the_right_ones(history, data):
    own = [version[CERTIFICATE] for version in history.versions]
    any_file = st.integers(0, len(history.others) - 1).map(history.others.__getitem__)
    crls = st.sampled_from([file for file in history.others if not file.startswith(b"-----")])
    appended = st.tuples(st.sampled_from(own), any_file).map(b"".join)
    answers = st.one_of(
        st.tuples(st.sampled_from(NAMES), any_file),
        st.tuples(st.sampled_from(CRLS), crls),
        st.tuples(st.just(CERTIFICATE), st.sampled_from(own) | appended),
    )
    with TemporaryDirectory() as folder:
        member = Member(Path(folder), history)
        for name, content in data.draw(st.lists(answers, min_size=4, max_size=8)):
            published = [version[name] for version in history.versions]
            before = published.index(member.read(name))
            member.fetch(name, content)
            assert member.read(name) in published[before:]
        for name in NAMES:
            assert member.fetch(name, history.versions[-1][name]) == ""
            assert member.read(name) == history.versions[-1][name]


@pytest.mark.parametrize("name", CRLS)
def test_only_the_crls_of_this_port_and_cluster_are_installed(history, tmp_path, name):
    member, published = Member(tmp_path, history), [v[name] for v in history.versions]
    for content in history.others:
        if content not in published and not content.startswith(b"-----"):
            assert member.fetch(name, content) in ("other-crl", "ca")
    assert member.read(name) == published[0]


def test_a_longer_lifetime_does_not_make_a_certificate_newer(history, tmp_path):
    member = Member(tmp_path, history, version=2)
    assert member.fetch(CERTIFICATE, history.versions[0][CERTIFICATE]) == "older"


def test_a_revoked_certificate_does_not_even_replace_a_damaged_one(history, tmp_path):
    member, certificate = Member(tmp_path, history), history.versions[0][CERTIFICATE]
    ca, now = history.company.intermediate, datetime.now(UTC)
    authority = CertificateAuthority(name="ca", certificate_pem=ca.pem, key_pem=ca.key_pem)
    revoked = {parse_certificates(certificate.decode())[0].serial_number: now}
    crl = sign_crl(authority, revoked, name="own:peer-crl", now=now)
    member.paths["peer-crl.der"].write_bytes(convert_crl_to_der(crl))
    member.paths[CERTIFICATE].write_bytes(b"")
    assert member.fetch(CERTIFICATE, certificate) == "revoked"


def test_a_forged_issuer_is_dropped(history, tmp_path):
    """Its serial number could be that of a certificate that will be revoked."""
    member, ca = Member(tmp_path, history), history.company.intermediate
    leaf = parse_certificates(history.versions[1][CERTIFICATE].decode())[0].public_bytes(
        Encoding.PEM
    )
    forged = make(ca.certificate.subject, make("Company Root"), key=ca.key)
    assert member.fetch(CERTIFICATE, leaf + forged.pem.encode()) == ""
    assert member.read(CERTIFICATE) == leaf


def test_the_right_file_replaces_one_with_an_extra_certificate(history, tmp_path):
    member, right = Member(tmp_path, history), history.versions[0][CERTIFICATE]
    member.paths[CERTIFICATE].write_bytes(right + history.versions[0]["members/m2/member.pem"])
    assert member.fetch(CERTIFICATE, right) == ""
    assert member.read(CERTIFICATE) == right
