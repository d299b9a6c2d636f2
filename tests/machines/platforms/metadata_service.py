"""Serve each machine its own metadata, and the package source to all of them.

`python metadata_service.py PAGES PACKAGES` listens on port 80. The directory PAGES has a JSON file
for each client address, with the pages in base64 by their paths.
"""

import base64
import json
import sys
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any


class MetadataHandler(SimpleHTTPRequestHandler):
    """Answers with the client's page if there is one, and otherwise with a file."""

    def __init__(self, *arguments: Any, pages: Path, directory: str) -> None:
        self._pages = pages
        super().__init__(*arguments, directory=directory)

    def do_GET(self) -> None:
        """Send a page. A listing has the same content with and without a final slash."""
        file = self._pages / f"{self.client_address[0]}.json"
        pages = json.loads(file.read_text()) if file.exists() else {}
        path = self.path.partition("?")[0]
        page = pages.get(path, pages.get(f"{path}/"))
        if page is None:
            super().do_GET()
            return
        body = base64.b64decode(page)
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        """Send a page, such as EC2's session token."""
        self.do_GET()


if __name__ == "__main__":
    handler = partial(MetadataHandler, pages=Path(sys.argv[1]), directory=sys.argv[2])
    ThreadingHTTPServer(("", 80), handler).serve_forever()
