"""Complete etcdctl commands for hints."""

import shlex
from pathlib import Path

from imagegen.client.client import create_caller
from imagegen.health.cluster_state import ClusterState


def format_etcdctl(store: Path, state: ClusterState, arguments: str) -> str:
    """Return an etcdctl command that connects to a member with imagegen's client certificate."""
    caller = create_caller(store)
    url = state.choose_member_url() if state.serving else state.probes[0].client_url
    files = (f"--cacert={caller.ca}", f"--cert={caller.certificate}", f"--key={caller.key}")
    return f"etcdctl {arguments} {shlex.join((f'--endpoints={url}', *files))}"
