"""Control etcd on this machine: its systemd unit, its installed releases, its answers."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from firstboot import (
    FailedError,
    NotYetError,
    activate_release,
    connect,
    create_client_tls,
    exchange,
    get,
    get_alarm,
    link,
    parse_version,
    run_program,
    run_systemctl,
    show_unit,
    write_file,
)

HEALTH_TIMEOUT = 300  # seconds; reading a large database takes etcd minutes
ENDED = ("failed", "inactive")
#: A file in /run, so that a reboot removes the setting.
SNAPSHOT_SETTING = Path("/run/imagegen-snapshot.env")
MARK = "IMAGEGEN_SNAPSHOT"

#: Advice for the operator, by a part of the last message that etcd logged before it exited.
ADVICE = {
    "no space left": "free space on the data disk",
    "too many learner members": "run `imagegen upgrade` again to fix this",
    "disallowed v2 WAL": "the WAL contains requests of the v2 API",
    "unmarshal should never fail": "the WAL contains requests of the v2 API",
    "unexpected non-metadata legacy v2 request": "the WAL contains requests of the v2 API",
    "failed to unmarshal raft entry": "the WAL contains a damaged entry",
}


class EndedError(FailedError):
    """Raised if etcd has exited. The message is the last error in etcd's log."""


class Etcd:
    """The etcd of this machine: its unit, its installed releases, and the answers of members."""

    def __init__(self, config: dict[str, Any]) -> None:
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

    def select_release(self, release: str, *, before: str | None) -> None:
        """Use this release from the next start on, and record the previous release."""
        path = self.releases / "previous"
        if before:
            link(path, before)
        else:
            path.unlink(missing_ok=True)
        activate_release({**self.config, "install": {"version": release}})
        if not self.unit.exists():  # etcd came in a package, and used its unit until now
            for unit, text in self.config["units"].items():
                write_file(Path(unit), text)
            run_systemctl("daemon-reload")
        os.sync()

    def select_package(self) -> None:
        """Use the etcd of the distribution's package from the next start on."""
        current = self.releases / "current"
        if current.exists():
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
        say(f"etcd {running} is healthy")
        return running

    def wait_until_healthy(self, seconds: int, previous: str | None = None) -> str:
        """Wait until etcd has restarted and is healthy, and return its release.

        Raises:
            EndedError: etcd has exited, or the start check refused it.
            FailedError: etcd is not healthy in time.
        """
        end, trouble = time.monotonic() + seconds, "waiting for other members"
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
        raise FailedError(
            f"etcd is not healthy after {seconds} s: {trouble}", "run: imagegen status SPEC"
        )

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
        if self.dropin.exists():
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


def find_unsafe_alarm(url: str, tls: Any) -> str:
    """Return why an alarm makes a restart of this etcd unsafe; an empty text if it does not.

    While an alarm is raised, etcd 3.4 and etcd 3.5 before 3.5.36 skip the permission checks of
    authentication. A member that restarts then can apply requests differently from the others, and
    their data diverges.
    """
    try:
        with closing(connect(url, tls)) as connection:
            release = read_versions(connection)[0]
            status, health, _ = exchange(connection, "/health")
            if status == 200 or parse_version(release) >= (3, 5, 36):
                return ""
            # This fails if etcd is unhealthy for another reason than the alarm.
            get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
            if not has_authentication(connection):
                return ""
    except (FailedError, NotYetError):
        return ""
    alarm = "".join(re.findall("NOSPACE|CORRUPT", health.decode())) or "NOSPACE or CORRUPT"
    return (
        f"the alarm {alarm} is raised, and restarting etcd {release} now could make the members' "
        "data differ. Run `imagegen status SPEC`, remove the cause, run `etcdctl alarm disarm`, "
        "then run this script again"
    )


def has_authentication(connection: HTTPConnection) -> bool:
    """Tell whether etcd's authentication is enabled: it then rejects a read without a password."""
    try:
        connection.request("POST", "/v3/kv/range", '{"key": "AA==", "serializable": true}')
        response = connection.getresponse()
        response.read()
    except (OSError, HTTPException) as problem:
        raise NotYetError(str(problem)) from problem
    return response.status != 200


def read_versions(connection: HTTPConnection) -> tuple[str, str]:
    """Return the version of this etcd, and the version of its cluster."""
    versions, _ = get(connection, "/version")
    if versions["etcdcluster"] == "not_decided":
        raise NotYetError("the cluster has not agreed on a version yet")
    return versions["etcdserver"], versions["etcdcluster"]


def say(text: str) -> None:
    """Print a line for the operator. Ignore the error if the SSH connection was closed."""
    with suppress(OSError):
        print(f"imagegen: {text}", flush=True)


def explain_exit(invocation: str) -> str:
    """Return the last error of an invocation of etcd, with advice if there is any."""
    match = f"_SYSTEMD_INVOCATION_ID={invocation}"
    _, log = run_program("journalctl", "--no-pager", "--output=cat", "--lines=200", match)
    error = find_last_error(log.splitlines())
    advice = next((ADVICE[part] for part in ADVICE if part in error), "")
    return f"{error} ({advice})" if advice else error


def find_last_error(lines: list[str]) -> str:
    """Return the message that explains etcd's exit, from a log in any of etcd's formats."""
    messages = [parse_log_line(line) for line in reversed(lines)]
    fatal = (text for level, text in messages if level in ("fatal", "panic"))
    # If a setting is invalid, etcd's last message is only a warning.
    return next(fatal, messages[0][1] if messages else "etcd logged no message")


def parse_log_line(line: str) -> tuple[str, str]:
    """Return level and text of a line in etcd's log."""
    try:
        entry = json.loads(line)
        return entry["level"], ": ".join(filter(None, (entry["msg"], entry.get("error"))))
    except (ValueError, KeyError, TypeError):
        return line.partition(": ")[0], line


if __name__ == "__main__":
    if sys.argv[1:2] == ["may-restart"]:  # further arguments: TLS-FILE URL
        tls_files = json.loads(Path(sys.argv[2]).read_text(encoding="utf-8"))
        sys.exit(find_unsafe_alarm(sys.argv[3], create_client_tls(tls_files, "client")) or None)
    print(explain_exit(show_unit("etcd", "InvocationID")["InvocationID"]))
