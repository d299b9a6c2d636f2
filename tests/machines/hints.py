"""Read the hints of `status --ssh` for members in containers, and type what they say."""

import json
import re

from tests.docs.pages import list_shell_lines, read_section
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import BootError, TimedOutError, wait_for

from .drill import require


def list_findings(cluster: ContainerCluster) -> list[dict[str, str]]:
    """Return the errors and warnings, except for those that a busy host causes."""
    findings = json.loads(cluster.try_sh("imagegen status --ssh --json").stdout)["problems"]
    return [finding for finding in findings if not finding["kind"].startswith("slow")]


def wait_for_cause(cluster: ContainerCluster, kind: str, where: str = "") -> dict[str, str]:
    """Return the first finding, optionally about one member, once it is of this kind."""
    findings = []

    def is_first() -> bool:
        findings[:] = [item for item in list_findings(cluster) if where in item["where"]]
        return bool(findings) and findings[0]["kind"] == kind

    try:
        wait_for(is_first, what=kind, timeout=90)
    except TimedOutError:
        raise BootError(f"the first finding is not {kind}: {findings}") from None
    require("old-store" not in str(findings), f"{findings}")
    return findings[0]


def type_hint(cluster: ContainerCluster, name: str, hint: str) -> None:
    """Take a hint's steps on a member: edits, commands, and those of the section that it names."""
    hint = hint.partition("To keep the old cluster")[0]  # that is an alternative
    commands = [
        f"sudo sed -i 's,^{setting}=.*,{setting}={value},' {file}"
        for setting, value, file in re.findall(r"set (ETCD_\w+) back to (\S+) in ([\w/]+)", hint)
    ]
    commands += re.findall(r"`((?:sudo|printf) .*?)`", hint)
    for page, anchor in re.findall(r"`imagegen docs (seeds) ([\w-]+)`", hint):
        commands += list_shell_lines(read_section(page, anchor.replace("-", " ").capitalize()))
    require(bool(commands), f"cannot read this hint: {hint}")
    for command in commands:
        cluster.type_on(name, command)


def follow_cause(cluster: ContainerCluster, kind: str, name: str) -> dict[str, str]:
    """Wait for a member's finding, and follow its hint there. Return the finding."""
    finding = wait_for_cause(cluster, kind, name)
    type_hint(cluster, name, finding["hint"])
    return finding


def check_repaired(cluster: ContainerCluster) -> None:
    """Check that no finding is left, and that a client reads the write of `start_cluster`."""
    cluster.wait_until_healthy()
    require(not (findings := list_findings(cluster)), f"{findings}")
    require(cluster.etcdctl("get before --print-value-only") == "kept", "a write is lost")
