"""Ask all members whether they may restart, before the first one changes."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem
from imagegen.cluster.cluster import Cluster
from imagegen.documents.contents import MachineSources
from imagegen.documents.launcher import compose_script_config, render_launcher
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.templates import Templates
from imagegen.on_member.common.contract import PreflightConfig
from imagegen.rollout.hosts import SshHost
from imagegen.rollout.plan import Restarts, ScriptFolder
from imagegen.rollout.script_result import run_for_result


def find_unsafe_restarts(
    cluster: Cluster,
    hosts: Mapping[str, SshHost],
    restarts: Restarts,
    snapshot_size: int,
    is_imminent: bool,
) -> Iterator[Problem]:
    """Yield a problem for each of these hosts whose etcd must not restart as planned."""
    for member in cluster.members:
        if member.name not in restarts.keys() & hosts.keys():
            continue
        config: PreflightConfig = {
            **compose_script_config(cluster, member),
            "lines": dict(restarts[member.name]),
            "snapshot_size": snapshot_size,
            "is_imminent": is_imminent,
        }
        sources = MachineSources(cluster=cluster, member=member, templates=Templates())
        script = render_launcher(sources, "preflight", config, purpose="Check before a restart")
        folder = ScriptFolder(path=Path(member.name), contents={SCRIPT: script.encode()})
        try:
            run_for_result(hosts[member.name], folder, do_nothing)
        except ImagegenError as error:
            yield from error.problems
