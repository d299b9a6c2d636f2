"""Read over SSH why a member does not serve: its routes, cloud-init's marks, and etcd's unit.

Only the log and the owner of the data may need root. sudo is used only if etcd is not running,
and the user cannot read them.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from ipaddress import ip_address

from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.shell_scripts import compose_shell_command
from imagegen.on_member.scripts.journal import find_last_error
from imagegen.specification.setting_types import Address

#: raft stops if the leader remembers entries that this member had acknowledged, and now lacks.
_LOST_ENTRIES = re.compile(r"tocommit\(\d+\) is out of range")
#: The start check's words. Released members use them too, so they must stay.
_NOT_MOUNTED = re.compile(r"the data disk is not mounted at (\S+)")
#: systemd's words before etcd starts, once it is ready, and after it has exited with an error.
_STARTING, _READY = re.compile(r"Starting etcd\b"), re.compile(r"Started etcd\b")
_EXITED = re.compile(r"Main process exited, code=exited")
#: The units that start etcd, at first boot or later.
_STARTERS = ("etcd.service", "cloud-final.service", "imagegen-firstboot.service")
#: A restart is listed as a start once etcd has stopped.
_STOPPING = re.compile(r"\betcd\.service +(stop|restart) +running")
_LINES_OF_ONE_START = 10
_LOG_LINES, _LINE_LENGTH = 3, 240


@frozen
class Diagnosis:
    """What one machine shows of the reasons for which a member may not serve."""

    #: The address from which it connects to each peer.
    sources: Mapping[Address, Address]
    #: The files that turn on DHCP.
    dhcp_files: list[str]
    #: The instance-ids of its seeds, and whether cloud-init is disabled, and ignores further ones.
    last_seeds: list[str]
    is_disabled: bool
    #: The modules for a seed's commands that cloud-init has not run, although it has finished.
    missing_modules: list[str]
    #: The member as which etcd last started.
    data_owner: str
    #: The end of etcd's log, and whether there is data. Empty and false while etcd runs.
    log: list[str]
    has_idle_data: bool
    #: The data directory with which etcd last started.
    last_directory: str = ""
    #: Whether each of systemd's jobs is "running" or "waiting", by its unit.
    jobs: Mapping[str, str] = field(default_factory=dict)
    #: Whether systemd is waiting for etcd's process to end.
    is_stopping: bool = False

    @classmethod
    def parse(cls, output: str) -> Diagnosis:
        """Read what diagnose.sh has printed."""

        def select(label: str) -> list[str]:
            lines = re.findall(rf"^imagegen-{label} (.*)", output, re.MULTILINE)
            return [_make_printable(line) for line in lines]

        sources = {}
        for peer, source in re.findall(r"imagegen-route (\S+) .*\bsrc (\S+)", output):
            with suppress(ValueError):  # the route to its own address begins with "local"
                sources[ip_address(peer)] = ip_address(source)
        start = re.match(
            r"\S+ (?P<directory>\S+) (?P<owner>[\w.-]+) ", "".join(select("last-start"))
        )
        return cls(
            sources=sources,
            dhcp_files=select("dhcp-file"),
            last_seeds=select("last-seed"),
            is_disabled=bool(select("disabled")),
            missing_modules=select("missing-module"),
            data_owner=start["owner"] if start else "",
            last_directory=start["directory"] if start else "",
            log=select("log"),
            has_idle_data=bool(select("data")),
            jobs=dict(re.findall(r"(\S+) +start +(running|waiting)", "\n".join(select("job")))),
            is_stopping=any(map(_STOPPING.search, select("job"))),
        )

    @property
    def has_old_disk(self) -> bool:
        """Tell whether etcd has crashed because it lacks writes that it had acknowledged."""
        return has_ended_with(self.log, _LOST_ENTRIES)

    def find_missing_mount(self) -> str:
        """Return the mount point for which the start check has last stopped etcd, if any."""
        points = _NOT_MOUNTED.findall("\n".join(self.log[-_LINES_OF_ONE_START:]))
        return points[-1] if points else ""

    def list_awaited_units(self) -> list[str]:
        """Return the units that are still starting, if systemd has queued the start of etcd."""
        if all(self.jobs.get(unit) != "waiting" for unit in _STARTERS):
            return []
        return [unit for unit, state in self.jobs.items() if state == "running"]

    def find_exit_error(self) -> str:
        """Return the error with which etcd has last exited, unless it has been ready since."""
        error = ""
        messages: list[str] = []
        for line in self.log:
            if _EXITED.search(line):
                error = find_last_error(messages)
            elif _READY.match(line):
                error = ""
            messages = [] if _STARTING.match(line) else [*messages, line]
        return _make_printable(error)[:_LINE_LENGTH]

    def summarize_log(self) -> list[str]:
        """Return the last lines of the log, after etcd's last fatal error if there is one."""
        fatal = [line for line in self.log if re.search(r'"(fatal|panic)"|^panic: ', line)]
        lines = dict.fromkeys((*fatal[-1:], *self.log[-_LOG_LINES:]))
        return [_make_printable(_extract_message(line))[:_LINE_LENGTH] for line in lines]


def has_ended_with(log: Sequence[str], failure: re.Pattern[str]) -> bool:
    """Tell whether etcd has logged a failure, and no later run has ended in order."""
    for line in reversed(log):
        if failure.search(line):
            return True
        if "closed etcd server" in line:
            break
    return False


def _extract_message(line: str) -> str:
    with suppress(ValueError, TypeError, KeyError):
        entry = json.loads(line)
        return f"{entry['msg']}: {entry['error']}" if "error" in entry else str(entry["msg"])
    return line


def _make_printable(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text)


def diagnose_members(
    cluster: Cluster, names: Iterable[str], caller: Caller
) -> dict[str, Diagnosis]:
    """Ask the machines of these members, if the caller may log in."""
    if caller.run_on_members is None:
        return {}
    paths = (guest.MARKS, guest.STATE_DIRECTORY, guest.CLOUD_INIT_OFF, guest.ETCD_DROPIN, "/etc")
    peers = (str(member.peer_address) for member in cluster.members)
    command = compose_shell_command("diagnose", *paths, cluster.data_directory, *peers)
    outputs = caller.run_on_members(list(names), command)
    return {name: Diagnosis.parse(output) for name, output in outputs.items()}
