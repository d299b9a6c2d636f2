"""A REST server for restic that lets clients read, but fails each write."""

from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread


@contextmanager
def rejecting_writes(repository: str, status: int) -> Iterator[str]:
    """Yield the address of a server that sends reads on to a repository."""

    class Handler(BaseHTTPRequestHandler):
        def redirect(self) -> None:
            self.send_response(307)
            self.send_header("Location", repository.removeprefix("rest:") + self.path[1:])
            self.end_headers()

        def reject(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_error(status)

        def log_message(self, *_: object) -> None:
            pass

        do_GET = do_HEAD = redirect  # noqa: N815 - http.server's names
        do_POST = do_DELETE = reject  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"rest:http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
