"""Run commands in a virtual machine through QEMU's guest agent."""

import base64
import json
import secrets
import socket
import subprocess
from pathlib import Path
from typing import Any

from tests.harness.virtual.host import BootError, wait_for
from tests.helpers.quotations import not_prose

#: QEMU's options for the guest agent, whose socket is in the machine's folder.
AGENT_OPTIONS = (
    *("-device", "virtio-serial-pci"),
    *("-chardev", "socket,id=agent,path=agent.sock,server=on,wait=off"),
    *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
)


class AgentSilentError(BootError):
    """The guest agent does not answer: the guest is off, busy or still booting."""


class GuestAgent:
    """QEMU's guest agent, which runs commands in the guest without network, keys or users."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def call(self, command: str, *, timeout: float = 30, **arguments: object) -> Any:
        """Send a request and return its answer."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout)
            try:
                connection.connect(str(self._path))
                stream = connection.makefile("rwb")
                # Answers to an earlier, interrupted request come before the 0xff.
                token = secrets.randbits(31)
                stream.write(b"\xff" + _request("guest-sync-delimited", id=token))
                stream.flush()
                while stream.read(1) not in (b"\xff", b""):
                    pass
                if json.loads(stream.readline() or "{}") != {"return": token}:
                    raise AgentSilentError(f"{command}: out of step with the guest agent")
                stream.write(_request(command, **arguments))
                stream.flush()
                answer = json.loads(stream.readline() or "{}")
            except OSError as error:
                raise AgentSilentError(f"{command}: {error}") from None
        if "error" in answer:
            raise BootError(f"{command}: {answer['error']['desc']}")
        return answer.get("return")

    def run(self, *argv: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        """Run a program in the guest until it ends."""
        pid = self.call("guest-exec", path=argv[0], arg=list(argv[1:]), **{"capture-output": True})[
            "pid"
        ]

        def ended() -> dict[str, Any] | None:
            status: dict[str, Any] = self.call("guest-exec-status", pid=pid)
            return status if status["exited"] else None

        status = wait_for(ended, what=" ".join(argv), timeout=timeout)
        out, err = (
            base64.b64decode(status.get(key, "")).decode(errors="replace")
            for key in ("out-data", "err-data")
        )
        code = status.get("exitcode", -status.get("signal", 0))
        return subprocess.CompletedProcess(argv, code, out, err)

    def read(self, path: str) -> str | None:
        """Return the content of a small file, or None if it does not exist."""
        try:
            handle = self.call("guest-file-open", path=path)
        except AgentSilentError:
            raise
        except BootError as error:
            if not_prose("No such file") in str(error):
                return None
            raise
        try:
            answer = self.call("guest-file-read", handle=handle, count=1 << 20)
        finally:
            self.call("guest-file-close", handle=handle)
        return base64.b64decode(answer["buf-b64"]).decode()

    def write(self, path: str, content: str) -> None:
        """Write a file for root. Unlike an argument, its content is not in any log."""
        handle = self.call("guest-file-open", path=path, mode="w")
        try:
            encoded: Any = base64.b64encode(content.encode()).decode()
            self.call("guest-file-write", handle=handle, **{"buf-b64": encoded})
        finally:
            self.call("guest-file-close", handle=handle)


def _request(command: str, **arguments: object) -> bytes:
    return json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n"
