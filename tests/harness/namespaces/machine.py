"""Small machines from namespaces.

A machine is a network namespace and a mount namespace, which exist as long as a sleeping process.
They have no names outside. When the process ends, its interfaces and mounts disappear, and it ends
with the test, even if the test is killed. So an interrupted run leaves nothing behind.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.inspection.seed.write_files import decode_content

# The only variable that etcd and its clients get from the test's environment, without proxies.
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
#: The environment of commands. Tests check the kinds of messages instead of their words.
ENVIRONMENT = {"PATH": PATH, "IMAGEGEN_KINDS": "1"}
# Directories that each machine has for itself: for the seed's files and for etcd's data.
OWN_DIRECTORIES = ("etc", "var/lib")
#: Seconds for a step that takes a few on an idle machine.
PATIENCE = 400

#: The files of a certificate and its key.
type Pair = tuple[Path | str, Path | str]


def _spawn(
    *command: str, env: Mapping[str, str] | None = None, **options: Any
) -> subprocess.Popen[bytes]:
    """Start a process that ends with the test, even if the test is killed.

    It has its own session, so that ^C reaches only the test, which then stops it in order.
    """
    return subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", *command],
        stdin=subprocess.DEVNULL,
        env={"PATH": PATH, **(env or {})},
        start_new_session=True,
        **options,
    )


class Machine:
    """A machine with its own network, /etc, /tmp and /var/lib; other files are the host's."""

    #: The machine's namespaces, and the process that keeps them after it has printed "on".
    SPACES: tuple[str, ...] = ("--net", "--mount")
    INIT = "echo on; exec sleep infinity"

    def __init__(self, folder: Path, own: tuple[str, ...] = OWN_DIRECTORIES) -> None:
        self.folder = folder
        for name in own:
            (folder / name).mkdir(parents=True)
        # Killed programs leave temporary files. They disappear with the machine, which can read all
        # of the host's files and change only those of the tests.
        binds = """
            mount -t tmpfs tmpfs /mnt
            mkdir /mnt/kept /mnt/new /mnt/work
            mount --bind "$1" /mnt/kept
            mount -t overlay -o lowerdir=/tmp,upperdir=/mnt/new,workdir=/mnt/work overlay /tmp
            mount --no-mtab --move /mnt/kept "$1"
        """ + "".join(f'mount --bind "$0/{name}" /{name}; ' for name in own)
        # unshare first makes all mounts private, so that they do not affect the host.
        self._keeper = _spawn(
            *("unshare", *self.SPACES, "sh", "-ec"),
            f"{binds} ip link set lo up; {self.INIT}",
            str(folder),
            str(folder.parents[-3]),  # the directory below /tmp for all tests
            stdout=subprocess.PIPE,
        )
        assert self._keeper.stdout
        # Before this line, the process may still be in the host's namespaces.
        assert self._keeper.stdout.readline() == b"on\n", "no namespaces to be had here"

    @property
    def pid(self) -> int:
        """Return the ID of the process that keeps the machine's namespaces."""
        return self._keeper.pid

    def close(self) -> None:
        """Stop the machine; its interfaces and mounts disappear."""
        if self._keeper.stdout:
            self._keeper.stdout.close()
        self._keeper.kill()
        self._keeper.wait()

    def inside(self, *command: str) -> tuple[str, ...]:
        """Return the command line that runs a command on this machine."""
        return ("nsenter", f"--target={self.pid}", "--net", "--mount", *command)

    def run(
        self, *command: str, stdin: str = "", timeout: float = 30
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on this machine, and return its output and exit status."""
        return subprocess.run(
            self.inside(*command),
            input=stdin, capture_output=True, text=True, timeout=timeout, env=ENVIRONMENT,
            check=False,
        )  # fmt: skip

    @contextmanager
    def while_running(self, *command: str) -> Iterator[None]:
        """Run a program on this machine while the context is open."""
        process = _spawn(
            *self.inside(*command), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            yield
        finally:
            # To enter another PID namespace, nsenter starts the program as its child.
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            for child in children.read_text().split():
                with suppress(ProcessLookupError):  # it has ended by itself
                    os.kill(int(child), signal.SIGKILL)
            process.kill()
            process.wait()

    def ip(self, *commands: str) -> None:
        """Configure the network with commands for ip(8)."""
        done = self.run("ip", "-batch", "-", stdin="\n".join(commands))
        assert done.returncode == 0, done.stderr

    def curl(
        self,
        url: str,
        *,
        ca: Path | str,
        credential: Pair | None = None,
        data: str | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Request an https URL with TLS 1.2, so that a rejection is part of the handshake.

        Uses HTTP/1.1, as members do: the peer port does not support HTTP/2.
        """
        options = ["--http1.1", "--tls-max", "1.2", "--cacert", str(ca)]
        if credential:
            options += ["--cert", str(credential[0]), "--key", str(credential[1])]
        if data is not None:
            options += ["--data", data]
        return self.run("curl", "--silent", "--show-error", "--max-time", "10", *options, url)


class Member(Machine):
    """A member's machine with the files of its seed, and its etcd.

    Files and etcd belong to root here, because first boot has not run.
    """

    def __init__(
        self,
        folder: Path,
        entry: dict[str, Any],
        user_data: str,
        etcd: str,
        own: tuple[str, ...] = (),
    ) -> None:
        super().__init__(folder, (*OWN_DIRECTORIES, *own))
        self.name: str = entry["name"]
        self.member_id = int(entry["member_id"], 16)
        self.peer_url: str = entry["peer_url"]
        self.client_url: str = entry["client_url"]
        self._etcd_program = etcd
        self._etcd: subprocess.Popen[bytes] | None = None
        self.write_files(user_data)

    def write_files(self, user_data: str) -> None:
        """Write the files in this user-data, as cloud-init does."""
        for file in yaml.safe_load(user_data)["write_files"]:
            path = self.folder / file["path"].lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(decode_content(file))
            path.chmod(int(file.get("permissions", "0644"), 8))

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the addresses that the member advertises, for its network interfaces."""
        hosts = (urlsplit(url).hostname or "" for url in (self.peer_url, self.client_url))
        return tuple(dict.fromkeys(hosts))

    @cached_property
    def settings(self) -> dict[str, str]:
        """Return etcd's environment, as systemd reads it."""
        return parse_env((self.folder / guest.ETCD_DEFAULTS.lstrip("/")).read_text())

    @property
    def peer_credential(self) -> Pair:
        """Return the paths of the member's peer certificate and key."""
        return self.settings["ETCD_PEER_CERT_FILE"], self.settings["ETCD_PEER_KEY_FILE"]

    @property
    def log(self) -> str:
        """Return the log of etcd."""
        return (self.folder / "log").read_text()

    def start(self, **changes: str) -> None:
        """Start etcd with the environment from the seed and these changes."""
        with (self.folder / "log").open("ab") as log:
            self._etcd = _spawn(
                *self.inside(self._etcd_program),
                env=self.settings | changes,
                stdout=log,
                stderr=log,
            )

    def kept_running(self) -> AbstractContextManager[None]:
        """Run etcd while the context is open, and start it again when it ends, like systemd."""
        variables = (f"{name}={value}" for name, value in self.settings.items())
        loop = 'while :; do "$0" 2>>"$1"; sleep 1; done'
        log = str(self.folder / "log")
        return self.while_running("env", *variables, "sh", "-c", loop, self._etcd_program, log)

    @property
    def started(self) -> bool:
        """Tell whether etcd has ever been started."""
        return self._etcd is not None

    @property
    def running(self) -> bool:
        """Tell whether etcd is running."""
        return self._etcd is not None and self._etcd.poll() is None

    def start_check(self) -> subprocess.Popen[bytes]:
        """Run the start check from the seed in the background."""
        path = self.folder / guest.CONFIG.lstrip("/")
        config = json.loads(path.read_text())
        path.write_text(json.dumps({**config, "console": str(self.folder / "console")}))
        program = str(self.folder / guest.PROGRAM.lstrip("/"))
        path_to_tools = f"{Path(self._etcd_program).resolve().parent}:{PATH}"
        return _spawn(
            *self.inside(sys.executable, program, "start-check"), env={"PATH": path_to_tools}
        )

    def boot(self) -> None:
        """Start etcd after the start check has allowed it."""
        assert self.start_check().wait(180) == 0, self.result
        self.start()

    @property
    def result(self) -> dict[str, Any]:
        """Return the result of first boot."""
        result: dict[str, Any] = json.loads((self.folder / guest.RESULT.lstrip("/")).read_text())
        return result

    def run_script(
        self, script: Path, *arguments: str, host: str = "", wrapper: Sequence[str] = ()
    ) -> subprocess.CompletedProcess[str]:
        """Run a script of imagegen with this host name; the test restarts etcd for it."""
        request = self.folder / "restart"
        restart = f"touch {request}; while [ -e {request} ]; do sleep 0.1; done"
        command = self.inside(
            *("unshare", "--uts", "sh", "-c", 'hostname "$0"; "$@"', host or self.name),
            *("env", f"IMAGEGEN_RESTART={restart}", *wrapper, "sh", str(script), *arguments),
        )
        with subprocess.Popen(
            command, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process:
            end = time.monotonic() + PATIENCE
            # In this thread, because the kernel kills etcd with the thread that started it.
            while process.poll() is None:
                assert time.monotonic() < end, process.kill()
                if request.exists():
                    self.stop()
                    self.__dict__.pop("settings", None)  # the file may have changed
                    self.start()
                    request.unlink()
                time.sleep(0.05)
            outputs = process.communicate()
        return subprocess.CompletedProcess(command, process.returncode, *outputs)

    def stop(self) -> None:
        """Stop etcd with SIGTERM, like systemd; a leader first transfers its leadership."""
        if self._etcd:
            self._etcd.terminate()
            self._etcd.wait(30)

    def kill(self) -> None:
        """Kill etcd with SIGKILL, without a clean shutdown."""
        if self._etcd:
            self._etcd.kill()
            self._etcd.wait()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend etcd with SIGSTOP while the context is open."""
        assert self._etcd
        self._etcd.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._etcd.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self.kill()
        super().close()
