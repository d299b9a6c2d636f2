"""Interrupt imagegen.on_member.timers.renewal. tests/real_etcd runs it as users do."""

import errno
import ssl
import time
from pathlib import Path
from typing import Any

import pytest

from imagegen.on_member.timers import renewal
from imagegen.on_member.timers.published import RejectedError, choose_certificate
from imagegen.pki.issue import issue_pki
from tests.conftest import NOW, make_cluster, require_program


@pytest.fixture
def credential() -> Any:
    require_program("openssl")
    cluster = make_cluster("cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n")
    return issue_pki(cluster, stored=None, now=NOW).pki.members["a"].server


@pytest.fixture
def files(tmp_path: Path) -> dict[str, str]:
    return {part: str(tmp_path / f"{part}.pem") for part in ("path", "key", "ca")}


@pytest.fixture
def config(tmp_path: Path, files: dict[str, str]) -> dict[str, Any]:
    require_program("openssl")
    return {
        **{"cluster": "c", "member": "a", "url": "https://www.example.org", "crls": {}},
        **{"certificates": {"server.pem": files}, "own_urls": {"url": files}, "other_urls": []},
        **{"http_url": "url", "metrics": str(tmp_path)},
    }


def test_renewal_continues_after_a_power_cut(tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.json"
    schedule.write_text("")
    assert renewal.is_time(schedule, "members/a/server.pem", b"new", time.time())


def test_renewal_keeps_a_file_with_the_only_copy_of_the_key(credential, files) -> None:
    """A script writes such a file for a moment when it replaces a key."""
    Path(files["path"]).write_text(credential.certificate_pem + credential.key_pem)
    Path(files["key"]).symlink_to(Path(files["path"]).name)
    with pytest.raises(RejectedError, match="key"):
        choose_certificate(credential.certificate_pem.encode(), files, ())


def test_renewal_rejects_a_certificate_that_etcd_cannot_read(credential, files) -> None:
    Path(files["path"]).write_text(credential.certificate_pem)
    Path(files["key"]).write_text(credential.key_pem)
    with pytest.raises(RejectedError, match="file"):
        choose_certificate(ssl.PEM_cert_to_DER_cert(credential.certificate_pem), files, ())


@pytest.mark.parametrize("content", [b"new", b"from a script"])
def test_renewal_restores_only_its_own_file(config, files, monkeypatch, content: bytes) -> None:
    """A script can replace the certificate and its key while renewal tests connections."""
    certificate = Path(files["path"])
    certificate.write_bytes(b"old")

    def connects(*_: object) -> bool:
        if certificate.read_bytes() == b"old":
            return True
        certificate.write_bytes(content)
        return False

    monkeypatch.setattr(renewal, "connects", connects)
    monkeypatch.setattr(time, "sleep", lambda _: None)
    with pytest.raises(RejectedError, match="connection"):
        renewal.install_and_test(config, files, b"new")
    assert certificate.read_bytes() == (b"old" if content == b"new" else content)


def test_renewal_reports_a_full_disk(config, files, tmp_path: Path, monkeypatch) -> None:
    Path(files["path"]).touch()

    def is_time(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(renewal, "fetch_published", lambda _: b"new")
    monkeypatch.setattr(renewal, "choose_certificate", lambda *_: b"new")
    monkeypatch.setattr(renewal, "is_time", is_time)
    renewal.renew(config, tmp_path)
    assert 'reason="disk"} 1' in (tmp_path / "imagegen_renewal.prom").read_text()


def test_a_certificate_that_has_failed_is_reported_until_its_next_attempt(tmp_path, monkeypatch):
    monkeypatch.setattr("random.uniform", lambda *_: 3600)
    arguments = (tmp_path / "schedule.json", "server.pem", b"new")
    assert renewal.is_time(*arguments, expiry=0)
    with pytest.raises(RejectedError, match="connection"):
        renewal.is_time(*arguments, expiry=time.time() + 1e6)
