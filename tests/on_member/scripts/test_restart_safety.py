"""Test imagegen.on_member.scripts.restart_safety."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from imagegen.on_member.scripts.restart_safety import find_unsafe_alarm


@contextmanager
def serve_etcd(version: str, alarm: str, *, authentication: bool) -> Iterator[str]:
    """Answer as an etcd with this alarm does, and yield the URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            assert self.path == "/v3/kv/range"
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(400 if authentication else 200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def do_GET(self) -> None:
            body = {"etcdserver": version, "etcdcluster": version}
            is_healthy = not alarm or self.path != "/health"
            if self.path.startswith("/health"):
                body = {"health": str(is_healthy).lower(), "reason": "" if is_healthy else alarm}
            self.send_response(200 if is_healthy else 503)
            text = json.dumps(body).encode()
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        def log_message(self, *_: object) -> None:
            pass

    Handler.protocol_version = "HTTP/1.1"
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("version", "alarm", "authentication", "blocks"),
    [
        ("3.4.44", "ALARM NOSPACE", True, True),
        ("3.4.44", "ALARM NOSPACE", False, False),
        ("3.5.35", "ALARM CORRUPT", True, True),
        ("3.5.35", "", True, False),
        ("3.5.36", "ALARM NOSPACE", True, False),
        ("3.6.0", "ALARM NOSPACE", True, False),
    ],
)
def test_an_alarm_blocks_a_restart_of_older_etcd(version, alarm, authentication, blocks) -> None:
    """Those versions skip permission checks meanwhile, and a restart could split the data."""
    with serve_etcd(version, alarm, authentication=authentication) as url:
        problem = find_unsafe_alarm(url, None)
    assert bool(problem) is blocks
    assert not blocks or alarm.split()[1] in problem
    assert find_unsafe_alarm(url, None) == ""  # etcd is down, so starting it is safe
