"""Publish certificates, and let members fetch them."""

import re
from contextlib import AbstractContextManager
from pathlib import Path

from imagegen.documents import guest
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Member


def serve(cluster: NamespaceCluster, folder: Path) -> AbstractContextManager[None]:
    """Serve the published files while the context is open."""
    return cluster.serving(folder / "www")


def publish(cluster: NamespaceCluster, *options: str) -> str:
    done = cluster.try_imagegen("certs", "renew", "cluster.yaml", "--publish", "www", *options)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def fetch(member: Member) -> dict[str, str]:
    """Run the member's program, as its timer does, and return the reason for each kept file."""
    state = "/var/lib/imagegen-renewal"
    command = f"mkdir -p {state}; STATE_DIRECTORY={state} exec {guest.RENEWAL_PROGRAM}"
    done = member.run("sh", "-c", command)
    assert done.returncode == 0, done.stdout + done.stderr
    text = (member.folder / guest.METRICS.lstrip("/") / "imagegen_renewal.prom").read_text()
    return dict(re.findall(r'renewal_failed\{.*file="(.*?)",reason="(.+?)"\} 1', text))
