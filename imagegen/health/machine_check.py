"""Read over SSH what a member's ports do not show: its stamp, disk, settings and first boot.

This needs neither root nor a lock.
"""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field

from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.client.errors import Cause, get_cause
from imagegen.cluster.cluster import Cluster
from imagegen.documents import guest
from imagegen.documents.shell_scripts import compose_shell_command
from imagegen.health.cluster_state import ClusterState
from imagegen.health.diagnosis import Diagnosis
from imagegen.on_member.common.environment import parse_environment


@frozen
class MemberStamp:
    """The stamp on a member: see :mod:`imagegen.on_member.scripts.stamp`."""

    #: Empty if the member has none.
    id: str = ""
    #: When a script has left it, and the command that wrote the script. Empty for a seed's stamp.
    time: str = ""
    command: str = ""
    is_done: bool = False
    #: Whether an old root disk could not take everything from the copy beside the data.
    is_behind: bool = False

    @classmethod
    def parse(cls, text: str) -> MemberStamp:
        """Read the file. A damaged one counts as missing, as it does for scripts."""
        match = re.match(r"([0-9a-f]+)\n(?:(\S+) (.*)\n(done\n)?)?", text)
        if not match:
            return cls()
        stamp_id, time, command, done = match.groups("")
        if time == "behind":
            return cls(id=stamp_id, is_behind=True)
        return cls(id=stamp_id, time=time, command=command, is_done=bool(done))

    def describe(self) -> str:
        """Return what has left the stamp."""
        return f"`{self.command}` at {self.time}" if self.command else "its seed"


@frozen
class FirstBootResult:
    """What the first-boot program has recorded in result.json."""

    cluster_id: str
    state: str
    step: str
    reason: str
    hint: str
    site_errors: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> FirstBootResult | None:
        """Read the file; None if it is missing or damaged."""
        with suppress(ValueError, TypeError, KeyError):
            result = json.loads(text)
            keys = ("cluster_id", "state", "step", "reason", "hint")
            texts = {key: _format_line(result[key]) for key in keys}
            return cls(**texts, site_errors=tuple(map(_format_line, result.get("site_errors", ()))))
        return None


def _format_line(value: object) -> str:
    """Return a member's text as one line."""
    return " ".join(str(value).split())


@frozen
class MachineFacts:
    """The answers of the members' machines, by name."""

    stamps: Mapping[str, MemberStamp] = field(default_factory=dict)
    #: Bytes that etcd's user can still write to the data directory.
    free_space: Mapping[str, int] = field(default_factory=dict)
    #: Free inodes there, unless the file system has no fixed number of them.
    free_inodes: Mapping[str, int] = field(default_factory=dict)
    #: The variables in /etc/default/etcd; none if the user may not read it.
    settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    first_boots: Mapping[str, FirstBootResult] = field(default_factory=dict)
    #: The mount points without which etcd does not start.
    missing_mounts: Mapping[str, list[str]] = field(default_factory=dict)
    #: The digest of the key for etcd's tokens, if the user may read it.
    token_keys: Mapping[str, str] = field(default_factory=dict)
    #: Only `status` asks for these.
    diagnoses: Mapping[str, Diagnosis] = field(default_factory=dict)

    @classmethod
    def parse(cls, outputs: Mapping[str, str]) -> MachineFacts:
        """Read what :func:`compose_machine_check` has printed on each machine."""
        stamps, free_space, settings, first_boots, missing_mounts = {}, {}, {}, {}, {}
        free_inodes, token_keys = {}, {}
        for name, output in outputs.items():
            stamps[name] = MemberStamp.parse("".join(re.findall(r"imagegen-stamp (.*\n)", output)))
            if space := re.search(r"imagegen-space (\d+) (\d+)", output):
                free_space[name] = int(space[1]) * int(space[2])
            if inodes := re.search(r"imagegen-space \d+ \d+ (\d+) [1-9]", output):
                free_inodes[name] = int(inodes[1])
            lines = re.findall(r"imagegen-setting (.*)", output)
            settings[name] = parse_environment("\n".join(lines))
            missing_mounts[name] = re.findall(r"imagegen-unmounted (.*)", output)
            if digest := re.search(r"imagegen-token-key (\w+)", output):
                token_keys[name] = digest[1]
            if result := FirstBootResult.parse("".join(re.findall(r"imagegen-boot (.*)", output))):
                first_boots[name] = result
        return cls(
            stamps=stamps,
            free_space=free_space,
            free_inodes=free_inodes,
            settings=settings,
            first_boots=first_boots,
            missing_mounts=missing_mounts,
            token_keys=token_keys,
        )


def compose_machine_check(cluster: Cluster) -> tuple[str, ...]:
    """Return the command to run on each member."""
    paths = (guest.STAMP, cluster.data_directory, guest.ETCD_DEFAULTS, guest.RESULT)
    token_key = cluster.credential_paths.token_key
    return compose_shell_command("check-machine", *paths, guest.MOUNTS_DROPIN, token_key)


def check_machines(cluster: Cluster, state: ClusterState, caller: Caller) -> MachineFacts:
    """Ask the running machines that imagegen has built, if the caller may log in."""
    if caller.run_on_members is None:
        return MachineFacts()
    off = {probe.name for probe in state.probes if get_cause(probe.error) is Cause.UNREACHABLE}
    if len(off) == len(state.probes):  # a firewall may block only etcd's ports
        off.clear()
    asked = {probe.name for probe in state.probes} - off
    names = [member.name for member in cluster.members if member.name in asked]
    return MachineFacts.parse(caller.run_on_members(names, compose_machine_check(cluster)))
