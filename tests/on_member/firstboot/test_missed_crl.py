"""Any client can write the key with the CRL, so a member takes only what its CA has signed."""

import base64
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.shared_crl import CRL_KEY_PREFIX
from imagegen.on_member.firstboot import missed_crl
from imagegen.pki.pem import convert_crl_to_der
from imagegen.pki.sign import sign_crl

NOW = datetime.now(UTC)


def sign(authority, *serials, name="c:client-crl"):
    entries = dict.fromkeys(serials, NOW)
    return convert_crl_to_der(sign_crl(authority, entries, name=name, now=NOW, passphrase=None))


@pytest.fixture
def installed(config, credentials, loopback_pki, monkeypatch):
    """Return the member's CRL, which has the serial number 1."""
    path = Path(config["root"], "client-crl.der")
    path.write_bytes(sign(loopback_pki.ca, 1))
    monkeypatch.setenv("ETCD_CLIENT_CRL_FILE", str(path))
    monkeypatch.setenv("ETCD_TRUSTED_CA_FILE", credentials["client_ca"])
    for use, name in missed_crl.PEER_FILES.items():
        monkeypatch.setenv(f"ETCD_PEER_{name}_FILE", credentials[f"peer_{use}"])
    return path


def test_only_the_longest_sound_list_is_taken(config, installed, loopback_pki, monkeypatch):
    ca, newest = loopback_pki.ca, sign(loopback_pki.ca, 1, 2, 3)
    unsound = [
        sign(loopback_pki.peer_ca, *range(1, 9)),
        sign(ca, *range(1, 9), name="other:client-crl"),
        sign(ca, *range(1, 9), name="c:peer-crl"),
        sign(ca, *range(2, 9)),
        sign(ca, *range(1, 9)) + b"more",
        b"damaged",
    ]

    def offer(*crls):
        keys = (CRL_KEY_PREFIX + base64.b64encode(crl) + b";" for crl in crls)
        answer = b"".join((CRL_KEY_PREFIX, b"A;", *keys))
        monkeypatch.setattr(missed_crl, "read_lease", lambda _: answer)
        return missed_crl.take_missed_crl(config)

    assert not offer(*unsound)
    assert offer(*unsound, sign(ca, 1, 2), newest)
    assert not offer(sign(ca, 1, 2), newest)
    assert installed.read_bytes() == newest


@pytest.mark.parametrize("status", [400, 404, 405, None])
def test_a_request_without_an_answer_changes_nothing(config, installed, monkeypatch, status):
    before, off = installed.read_bytes(), NotYetError("refused")
    monkeypatch.setattr(missed_crl, "connect", Mock(side_effect=None if status else off))
    monkeypatch.setattr(missed_crl, "get", Mock(side_effect=off))
    monkeypatch.setattr(missed_crl, "ask_for_lease", lambda _: (status, b""))
    assert not missed_crl.take_missed_crl(config)
    assert installed.read_bytes() == before
