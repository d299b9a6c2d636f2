"""Run the code of several cloud-init releases on user-data that imagegen has written."""

import json
import subprocess
from base64 import b64encode
from collections.abc import Sequence
from functools import cache
from typing import Any

from tests.conftest import require_program

#: The oldest supported cloud-init and a recent one.
VERSIONS = ("22.4", "25.1")
#: The same, and the newest one that a distribution has.
RELEASES = (*VERSIONS, "26.2")

_MERGED = """
import contextlib, sys, tempfile
from cloudinit import helpers, util
from cloudinit.handlers import CONTENT_END, CONTENT_START
from cloudinit.handlers.cloud_config import CloudConfigPartHandler
from cloudinit.user_data import UserDataProcessor

class Datasource:
    def __init__(self, paths): self.paths = paths
    def get_instance_id(self): return "i"

def merged(raw, folder=None):
    '''Return the cloud-config that modules read if the datasource returns ``raw``.

    To simulate a later boot of the same machine, pass the same folder.
    '''
    with contextlib.nullcontext(folder) if folder else tempfile.TemporaryDirectory() as folder:
        paths = helpers.Paths({"cloud_dir": folder, "run_dir": folder})
        paths.datasource = Datasource(paths)
        util.ensure_dir(paths.get_ipath())
        handler = CloudConfigPartHandler(paths)
        handler.handle_part(None, CONTENT_START, None, None, None, {})
        for part in UserDataProcessor(paths).process(raw).walk():
            if part.is_multipart():
                continue
            kind = part.get_content_type()
            assert kind == "text/cloud-config", kind
            payload = util.fully_decoded_payload(part)
            handler.handle_part(None, kind, part.get_filename(), payload, None, dict(part))
        handler.handle_part(None, CONTENT_END, None, None, None, {})
        return util.load_yaml(open(paths.get_ipath("cloud_config")).read())
"""


# These functions need root. The first one adds its directory to the /etc/sudoers of this machine,
# also if it is a temporary directory.
_WITHOUT_PRIVILEGES = """
from cloudinit.distros import Distro
Distro.ensure_sudo_dir = lambda self, path: util.ensure_dir(path)
util.chownbyid = lambda *arguments: None
"""

# Importing cloud-init takes longer than most requests, so each request runs in a fork.
_SERVER = """
import base64, io, json, os, signal, traceback
replies = os.dup(1)
os.dup2(2, 1)
for line in sys.stdin:
    code, stdin = json.loads(line)
    child = os.fork()
    if not child:
        signal.alarm(300)
        sys.stdin = io.TextIOWrapper(io.BytesIO(base64.b64decode(stdin)))
        try:
            exec(code, globals())
            reply = {"result": result}
        except BaseException:
            reply = {"error": traceback.format_exc()}
        with os.fdopen(replies, "w") as file:
            json.dump(reply, file)
        os._exit(0)
    os.waitpid(child, 0)
    os.write(replies, b"\\n")
"""


@cache
def _start_server(program: str) -> subprocess.Popen[str]:
    """Start a process that runs code with the modules of one cloud-init, until its input ends."""
    return subprocess.Popen(
        [program, "-c", _MERGED + _WITHOUT_PRIVILEGES + _SERVER],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
    )  # fmt: skip


def run_in(version: str, code: str, stdin: bytes = b"") -> Any:
    """Run ``code`` with the modules of this cloud-init, and return its variable ``result``.

    The code can call ``merged(raw)``, and read ``stdin`` from ``sys.stdin.buffer``.
    """
    server = _start_server(require_program(f"cloud-init-python-{version}"))
    assert server.stdin
    assert server.stdout
    print(json.dumps([code, b64encode(stdin).decode()]), file=server.stdin, flush=True)
    reply = json.loads(server.stdout.readline() or "{}")
    assert "result" in reply, reply.get("error", "cloud-init's Python was stopped")[-2000:]
    return reply["result"]


_COMMANDS = """
from contextlib import redirect_stderr, redirect_stdout
from cloudinit.cmd.main import main
result = []
for arguments in json.load(sys.stdin):
    output = io.StringIO()
    with redirect_stdout(output), redirect_stderr(output):
        try:
            status = main(["cloud-init", *arguments])
        except SystemExit as stop:
            status = stop.code
    result.append([status or 0, output.getvalue()])
"""


def run_commands(version: str, *commands: Sequence[str]) -> list[tuple[int | str, str]]:
    """Run cloud-init with each list of arguments, and return exit statuses and output."""
    results = run_in(version, _COMMANDS, json.dumps(commands).encode())
    return [(status, output) for status, output in results]


def merged(version: str, raw: bytes) -> dict[str, Any]:
    """Return the cloud-config that modules read if the datasource returns ``raw`` as user-data."""
    code = "result = merged(sys.stdin.buffer.read())"
    config: dict[str, Any] = run_in(version, code, raw)
    config.pop("merge_how", None)
    return config
