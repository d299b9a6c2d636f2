"""imagegen.session.load: file encodings, and checks that need the whole cluster."""

import base64
import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError, Problem, ProblemsError
from imagegen.pki.issue import issue_pki
from imagegen.pki.pem import convert_crl_to_der
from imagegen.pki.sign import sign_crl
from imagegen.session.load import load_spec
from tests.conftest import NOW, make_cluster
from tests.helpers.openpgp import EXPIRED_KEY, EXTENDED_KEY, PUBLIC_KEY
from tests.specification.specs import PLAIN


@pytest.mark.parametrize(
    ("metrics", "address"),
    [
        ("metrics_url: 'https://127.0.0.1:2379'", "127.0.0.1"),
        ("metrics_url: 'https://0.0.0.0:2379'", "0.0.0.0"),
        ("metrics: {port: 2379}", "127.0.0.1"),
        ("metrics: {port: 2379, at: member}", "10.0.0.1"),
    ],
)
def test_metrics_cannot_use_the_client_port(tmp_path, metrics, address):
    """The operator's settings and those that imagegen derives are checked together."""
    spec = tmp_path / "c.yaml"
    spec.write_text(f"{PLAIN}etcd: {{{metrics}}}\n")
    with pytest.raises(ProblemsError, match=f"{address} port 2379") as caught:
        load_spec(spec, now=NOW)
    key = metrics.partition(":")[0]
    assert f"etcd.{key}, ETCD_LISTEN_CLIENT_URLS: " in caught.value.problems[0].what
    assert caught.value.problems[0].where.startswith(f"{spec}:6:")


def test_metrics_cannot_use_a_port_of_another_setting(tmp_path):
    spec = tmp_path / "c.yaml"
    more = 'settings: {ETCD_LISTEN_CLIENT_HTTP_URLS: "https://127.0.0.1:2381"}'
    spec.write_text(f"{PLAIN}distribution: debian-13\netcd: {{metrics: {{port: 2381}}, {more}}}\n")
    with pytest.raises(ProblemsError, match=r"127\.0\.0\.1 port 2381"):
        load_spec(spec, now=NOW)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_encodings_of_a_spec(tmp_path, encoding):
    spec = tmp_path / "c.yaml"
    spec.write_bytes(f"# Köln\n{PLAIN}".encode(encoding))
    assert load_spec(spec, now=NOW).spec.members[0].name == "a"


def test_utf_16_is_named(tmp_path):
    (tmp_path / "c.yaml").write_bytes(PLAIN.encode("utf-16"))
    with pytest.raises(ImagegenError, match="is not UTF-8"):
        load_spec(tmp_path / "c.yaml", now=NOW)


CRL = "etcd: {settings: {ETCD_PEER_CRL_FILE: /etc/etcd/peer-crl.der}}\n"
JWT = "etcd: {settings: {ETCD_AUTH_TOKEN: 'jwt,priv-key=/etc/jwt.key,sign-method=ES256'}}\n"


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (CRL, "warning: ETCD_PEER_CRL_FILE: /etc/etcd/peer-crl.der"),
        (JWT, "warning: ETCD_AUTH_TOKEN: /etc/jwt.key"),
        (f"{JWT}extra_user_data: {{write_files: [{{path: /etc/jwt.key}}]}}\n", ""),
        (JWT.replace("/etc/jwt.key", "/etc/etcd/server-key.pem"), ""),
    ],
)
def test_a_missing_file_that_a_setting_names_is_reported(tmp_path, settings, expected):
    """Without it etcd exits or rejects all clients. An image may contain the file."""
    severity, _, what = expected.partition(": ")
    problems = _load_problems(tmp_path, PLAIN + settings)
    assert [str(problem.severity) for problem in problems] == [severity] * bool(expected)
    assert all(f"etcd.settings.{what}" in problem.what for problem in problems)


def test_a_crl_must_have_a_format_that_etcd_reads(tmp_path):
    """etcd 3.6 and later do not accept PEM."""
    authority = issue_pki(make_cluster(PLAIN), stored=None, now=NOW).pki.ca
    pem = sign_crl(authority, {}, name="c:client-crl", now=NOW)
    der = base64.b64encode(convert_crl_to_der(pem)).decode()
    spec = PLAIN + CRL.replace("/etc/etcd/peer-crl.der", "/etc/crl")
    for content, valid in ((json.dumps(pem), False), (f"{der}, encoding: b64", True)):
        file = f"extra_user_data: {{write_files: [{{path: /etc/crl, content: {content}}}]}}\n"
        problems = _load_problems(tmp_path, spec + file)
        assert len(problems) == (not valid)
        assert all("/etc/crl" in problem.what for problem in problems)


def _load_problems(folder: Path, text: str) -> Sequence[Problem]:
    """Return all errors or warnings of a spec."""
    spec = folder / "c.yaml"
    spec.write_text(text)
    try:
        return load_spec(spec, now=NOW).warnings
    except ProblemsError as error:
        return error.problems


def test_an_expired_key_of_an_apt_source_is_reported(tmp_path):
    """apt rejects the source only if all of its keys have expired."""
    keys = (EXPIRED_KEY, EXTENDED_KEY, PUBLIC_KEY, EXPIRED_KEY + PUBLIC_KEY)
    sources = [
        {"name": f"s{n}", "uri": "http://a", "suite": "s", "components": ["main"], "key": key}
        for n, key in enumerate(keys)
    ]
    (tmp_path / "c.yaml").write_text(f"{PLAIN}install: {json.dumps({'apt': {'sources': sources}})}")
    problems = [str(p) for p in load_spec(tmp_path / "c.yaml", now=NOW).problems]
    [expired] = [problem for problem in problems if "expired" in problem]
    assert "install.apt.sources[0].key: expired on 2020-12-31" in expired
