"""Control etcd during an upgrade: its systemd unit, its installed releases, its answers."""

from __future__ import annotations

import os
import pwd
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from imagegen.on_member.common.connections import connect, create_client_tls, get
from imagegen.on_member.common.contract import EtcdConfig, UpgradeConfig
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.files import link, write_file
from imagegen.on_member.common.health import get_alarm
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.system import run_systemctl, show_unit
from imagegen.on_member.scripts.journal import explain_exit
from imagegen.on_member.scripts.restart_safety import find_unsafe_alarm, read_versions
from imagegen.on_member.scripts.script import is_plain_member, say
from imagegen.on_member.scripts.slow_start import RestartTimeoutError

HEALTH_TIMEOUT = 300  # seconds; reading a large database takes etcd minutes
ENDED = ("failed", "inactive")
#: A file in /run, so that a reboot removes the setting.
SNAPSHOT_SETTING = Path("/run/imagegen-snapshot.env")
MARK = "IMAGEGEN_SNAPSHOT"


class EndedError(FailedError):
    """Raised if etcd has exited. The message is the last error in etcd's log."""


class Etcd:
    """The etcd of this machine: its unit, its installed releases, and the answers of members."""

    def __init__(self, config: UpgradeConfig) -> None:
        self.config, self.service = config, config["service"]
        self.releases, self.unit = Path(config["releases"]), Path(config["unit"])
        self.tls = {role: create_client_tls(config["tls"], role) for role in ("client", "peer")}
        self.dropin = Path(f"/run/systemd/system/{self.service}.d/99-imagegen-snapshot.conf")

    def ask(self) -> tuple[str, str, str]:
        """Return the running release, the cluster's version and the active alarm, if any.

        Raises:
            NotYetError: etcd does not answer, or does not have a quorum.
        """
        with closing(connect(self.config["http_url"], self.tls["client"])) as connection:
            return *read_versions(connection), get_alarm(connection, self.config)

    def get_cluster_version(self, peer_url: str) -> str:
        """Return the cluster's version as a member reports it, even without a quorum.

        Raises:
            NotYetError: the member does not answer, or does not know the version yet.
        """
        with closing(connect(peer_url, self.tls["peer"])) as connection:
            return read_versions(connection)[1]

    def get_data_minor(self) -> int:
        """Return the minor version of the data format, or 0 if etcd does not report it."""
        with closing(connect(self.config["http_url"], self.tls["client"])) as connection:
            versions, _ = get(connection, "/version")
        match = re.match(r"3\.(\d+)", versions.get("storage", ""))
        return int(match[1]) if match else 0

    def read_link(self, name: str = "current") -> str | None:
        """Return the release that a link points to."""
        path = self.releases / name
        return str(path.readlink()) if path.is_symlink() else None

    def record_previous(self, release: str | None) -> None:
        """Record the release to which the member can go back."""
        path = self.releases / "previous"
        if release:
            link(path, release)
        else:
            path.unlink(missing_ok=True)

    def select_release(self, release: str, *, before: str | None) -> None:
        """Use this release from the next start on, and record the previous release."""
        self.record_previous(before)
        activate_release(self.config, release)
        if not exists(self.unit):  # etcd came in a package, and used its unit until now
            kind = "plain" if is_plain_member(self.config) else "guarded"
            for unit, text in (self.config["units"] | self.config["units_by_kind"][kind]).items():
                write_file(Path(unit), text)
            run_systemctl("daemon-reload")
        os.sync()

    def select_package(self) -> None:
        """Use the etcd of the distribution's package from the next start on."""
        current = self.releases / "current"
        if exists(current):
            self.unit.unlink(missing_ok=True)
            for program in current.iterdir():
                Path("/usr/local/bin", program.name).unlink(missing_ok=True)
            current.unlink()
            run_systemctl("daemon-reload")
            run_systemctl("reenable", self.service)
            os.sync()

    def restart(self, release: str | None) -> str:
        """Restart etcd, wait until it is healthy, and return its release.

        Raises:
            FailedError: an alarm makes a restart unsafe, or etcd is not healthy afterwards or runs
                another release than the expected one.
        """
        if problem := find_unsafe_alarm(self.config["http_url"], self.tls["client"]):
            raise FailedError(problem)
        invocation = self.get_state()["InvocationID"]
        run_systemctl("restart", "--no-block", self.service)
        running = self.wait_until_healthy(HEALTH_TIMEOUT, invocation)
        if running != (release or running):
            raise FailedError(f"{self.service} runs etcd {running}, not {release}")
        # etcd has now read the files that earlier scripts installed.
        for path in self.config["until_restart"]:
            Path(path).unlink(missing_ok=True)
        say(f"etcd {running} is healthy", kind="healthy")
        return running

    def wait_until_healthy(self, seconds: int, previous: str | None = None) -> str:
        """Wait until etcd has restarted and is healthy, and return its release.

        Raises:
            EndedError: etcd has exited, or the start check refused it.
            RestartTimeoutError: etcd is not healthy in time.
        """
        end, trouble = time.monotonic() + seconds, ""
        while time.monotonic() < end:
            state = self.get_state()
            if state["InvocationID"] != previous:
                if state["SubState"] == "auto-restart" or state["ActiveState"] in ENDED:
                    raise EndedError(explain_exit(state["InvocationID"]))
                if state["ActiveState"] == "active":
                    try:
                        return self.ask()[0]
                    except NotYetError as problem:
                        trouble = str(problem)
            time.sleep(0.5)
        raise RestartTimeoutError(seconds, trouble)

    def get_state(self) -> dict[str, str]:
        """Return the state of etcd's unit."""
        return show_unit(self.service, "ActiveState", "SubState", "InvocationID", "MainPID")

    @contextmanager
    def snapshot_each_write(self) -> Iterator[None]:
        """Make an etcd that starts inside this context take a snapshot after each write."""
        # A setting in an environment file overrides the same setting in the unit.
        write_file(SNAPSHOT_SETTING, f"ETCD_SNAPSHOT_COUNT=1\n{MARK}=1\n")
        self.dropin.parent.mkdir(parents=True, exist_ok=True)
        write_file(self.dropin, f"[Service]\nEnvironmentFile={SNAPSHOT_SETTING}\n")
        run_systemctl("daemon-reload")
        try:
            yield
        finally:
            self.remove_snapshot_setting()

    def remove_snapshot_setting(self) -> None:
        """Restore the normal snapshot interval from the next start on."""
        if exists(self.dropin):
            self.dropin.unlink()
            run_systemctl("daemon-reload")
        SNAPSHOT_SETTING.unlink(missing_ok=True)

    def has_snapshot_setting(self) -> bool:
        """Tell whether the running etcd takes a snapshot after each write."""
        try:
            environment = Path("/proc", self.get_state()["MainPID"], "environ").read_bytes()
        except OSError:
            return False
        return f"{MARK}=1".encode() in environment.split(b"\0")


def activate_release(config: EtcdConfig, release: str) -> None:
    """Point the links to the release with one rename, and create a user for etcd."""
    owner = config["owner"]
    try:
        pwd.getpwnam(owner)
    except KeyError:
        home = ("--home-dir", "/var/lib/etcd", "--shell", "/usr/sbin/nologin")
        status, output = run_program("useradd", "--system", "--user-group", *home, owner)
        if status:
            raise FailedError(f"useradd: {get_last_line(output)}") from None
    current = locate(config, "opt/etcd/current")
    link(current, release)
    for program in current.iterdir():
        link(
            locate(config, f"usr/local/bin/{program.name}"),
            f"../../../opt/etcd/current/{program.name}",
        )
