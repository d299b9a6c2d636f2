"""A simulated cluster whose spec is a mapping that a test edits."""

import json
from datetime import UTC, datetime, timedelta
from itertools import permutations
from pathlib import Path
from typing import Any

from tests.harness.simulation.cluster import SimulatedCluster

RENEW, APPLY, UPGRADE = (f"{name} --ssh --yes" for name in ("certs renew", "apply", "upgrade"))


def make_spec(**settings: object) -> dict[str, Any]:
    members = [
        {"name": name, "address": f"192.0.2.{number}", "interface": "e0"}
        for number, name in enumerate("abc", start=11)
    ]
    network = {"prefix": 24, "gateway": "192.0.2.1", "dns": ["192.0.2.1"]}
    base = {"cluster": "made", "distribution": "debian-13", "members": members, "network": network}
    return base | settings


class Operator:
    """Each command gets the present ``spec``."""

    def __init__(self, folder: Path, spec: dict[str, Any], version: str = "3.5.16") -> None:
        self.spec, self.folder = spec, folder
        built = datetime.now(UTC) - timedelta(minutes=1)
        version = spec.get("install", {}).get("release", {}).get("version", version)
        self.cluster = SimulatedCluster(folder, json.dumps(spec), now=built, version=version)
        self.cluster.install_seeds().etcd.put(3)
        self.run("status", status=int(spec.get("authentication", False)))  # it is still off

    def run(self, command: str, status: int = 0) -> str:
        """Run a command that must end with this status, and return all its output."""
        self.cluster.path.write_text(json.dumps(self.spec))
        return self.cluster.imagegen(*command.split(), status=status)

    def list_differences(self, kind: str = "") -> list[dict[str, str]]:
        self.cluster.path.write_text(json.dumps(self.spec))
        done = self.cluster.try_imagegen("diff", "--ssh", "--json")
        assert done.returncode == 0, done.stderr
        found = json.loads(done.stdout)["differences"]
        return [item for item in found if kind in ("", item["kind"])]

    def count_starts(self) -> list[int]:
        return [server.starts for server in self.cluster.etcd.servers]

    def check_power_cut(self) -> None:
        """Restart all members. Each must accept the others, and serve."""
        etcd = self.cluster.etcd
        assert not etcd.lost_quorum
        for name in self.cluster.names:
            self.cluster.stop(name)
        for name in self.cluster.names:
            self.cluster.start(name)
        for server, peer in permutations(etcd.servers, 2):
            assert server.accepts(peer.read_certificate("PEER_"), "PEER_"), (server.name, peer.name)
        assert all(map(etcd.serves, etcd.servers))
