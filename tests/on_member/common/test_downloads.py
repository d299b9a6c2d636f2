"""Download from HTTPS servers whose certificates people have made with openssl."""

import ssl
import subprocess
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest

from imagegen.on_member.timers.renewal import fetch_published
from tests.conftest import ROOT, require_program

DOWNLOAD = """
import sys
from pathlib import Path
from imagegen.on_member.common.release import download
print(download({"url": sys.argv[1]}, Path("copy")), end="")
"""


@pytest.fixture
def url(tmp_path):
    """Serve a file with a certificate from ca.pem, which lacks the key usage of a CA."""
    openssl = (require_program("openssl"), "req", "-x509", "-nodes", "-newkey", "ed25519")
    for options in (
        "-subj /CN=ca -keyout ca.key -out ca.pem",
        "-subj /CN=www -keyout www.key -out www.pem -CA ca.pem -CAkey ca.key "
        "-addext subjectAltName=IP:127.0.0.1",
    ):
        subprocess.run((*openssl, *options.split()), cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "file").write_text("content")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "www.pem", tmp_path / "www.key")
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as www:
        www.socket = tls.wrap_socket(www.socket, server_side=True)
        threading.Thread(target=www.serve_forever, daemon=True).start()
        yield f"https://127.0.0.1:{www.server_port}/file"
        www.shutdown()


def test_published_files_need_no_trusted_server(url, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    assert fetch_published(url) == b"content"


@pytest.mark.programs
@pytest.mark.parametrize("python", ["/usr/bin/python3", "python-3.15"])
def test_a_release_needs_a_server_that_curl_would_trust(url, tmp_path, python):
    def download(**settings):
        command = (require_program(python), "-Bc", DOWNLOAD, url)
        environment = {"PYTHONPATH": str(ROOT), **settings}
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

    assert "CERTIFICATE_VERIFY_FAILED" in download()
    assert download(SSL_CERT_FILE="ca.pem") == ""
    assert (tmp_path / "copy").read_text() == "content"
