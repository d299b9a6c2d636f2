"""Plan upgrades of a cluster with systemd, and run their scripts."""

import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import PATH
from tests.harness.namespaces.systemd import Booted
from tests.harness.waiting import eventually
from tests.real_etcd.specs import spec_with

#: Returns the archive and the full version for a short one.
type Releases = Callable[[str], tuple[Path, str]]


class Upgrades:
    """The upgrades of a running cluster."""

    def __init__(self, cluster: NamespaceCluster, releases: Releases) -> None:
        self.cluster, self.releases, self.folder = cluster, releases, cluster.folder

    @property
    def members(self) -> list[Booted]:
        return self.cluster.booted_members

    def plan(self, etcd: str, *options: str) -> dict[str, Any]:
        """Set the spec to a release, and return the report of `imagegen upgrade`."""
        return self.plan_for(spec_with(self.releases(etcd)[0]), *options)

    def plan_for(self, spec: str, *options: str) -> dict[str, Any]:
        """Save another spec, and return the report of `imagegen upgrade`."""
        (self.folder / "cluster.yaml").write_text(spec)
        done = self.cluster.try_imagegen("upgrade", "cluster.yaml", "--json", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        plan: dict[str, Any] = json.loads(done.stdout)
        return plan

    def refuse_plan(self, etcd: str) -> str:
        """Set the spec to an impossible release, and return the errors."""
        (self.folder / "cluster.yaml").write_text(spec_with(self.releases(etcd)[0]))
        return self.cluster.imagegen("upgrade", "cluster.yaml", status=1)

    def wait_until_at(self, minor: str) -> None:
        """Wait until the members have agreed on a minor version."""
        member = self.members[0]
        eventually(lambda: f"{minor}.0" == member.ask("/version")["etcdcluster"], f"at {minor}")

    def in_order(self, plan: dict[str, Any]) -> list[Booted]:
        """Return the members in the order of an upgrade plan."""
        return sorted(self.members, key=lambda member: plan["order"].index(member.name))

    def script(self, member: str) -> Path:
        return self.cluster.get_script(member, "upgrade")

    @contextmanager
    def changed_script(self, member: Booted, old: str, new: str) -> Iterator[None]:
        """Change a member's script while the context is open."""
        script = self.script(member.name)
        text = script.read_text()
        assert old in text
        script.write_text(text.replace(old, new))
        yield
        script.write_text(text)

    def apply(self, member: Booted, *options: str, status: int = 0) -> str:
        """Run a member's script on it, as root."""
        done = self.cluster.run_script(member.name, "upgrade", *options)
        output = done.stdout + done.stderr
        assert done.returncode == status, output + member.log[-3000:]
        return output

    def apply_killed(self, member: Booted) -> list[str]:
        """Run a member's script until it is done, and kill it after each new line."""
        lines: list[str] = []
        while True:
            with subprocess.Popen(
                member.inside("sh", str(self.script(member.name))),
                env={"PATH": PATH}, text=True, stdout=subprocess.PIPE, start_new_session=True,
            ) as process:  # fmt: skip
                assert process.stdout
                for line in process.stdout:
                    if line not in lines:
                        lines.append(line)
                        os.killpg(process.pid, signal.SIGKILL)
                        break
            if process.returncode == 0:
                return lines

    def apply_ended(self, member: Booted, when: Callable[[Booted], bool], what: str) -> None:
        """Stop a member's script with SIGTERM when a condition is true."""
        command = member.inside("sh", str(self.script(member.name)))
        with subprocess.Popen(command, env={"PATH": PATH}, stdout=subprocess.DEVNULL):
            eventually(lambda: when(member), what, seconds=120)
            member.run("pkill", "-TERM", "-f", "python3 -I - ")

    def versions(self) -> list[str]:
        """Return the version that each member reports."""
        versions = (member.ask("/version")["etcdserver"] for member in self.members)
        return [str(version) for version in versions]

    def identities(self) -> list[str]:
        """Return names and IDs of all members, as each member reports them."""
        lists = [member.ask("/members", peer=True) for member in self.members]
        return [
            str(sorted((m["id"], m["name"], *m["peerURLs"]) for m in members)) for members in lists
        ]
