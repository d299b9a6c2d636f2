"""The spec and the store of an adopted cluster, with a simulation of that cluster."""

from dataclasses import replace
from pathlib import Path

import yaml

from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.quota import DEFAULT_QUOTA
from imagegen.etcd.versions import Version
from imagegen.health.report import StatusReport
from imagegen.operations.adopt.adoption import create_record
from imagegen.operations.adopt.new_spec import NewSpec
from imagegen.operations.member.change import JoinResult, add_member, replace_member
from imagegen.operations.status import status
from imagegen.pki.issue import issue_pki
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.session.options import Options
from imagegen.store.identity import determine_identity
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store
from tests.conftest import NOW, make_cluster
from tests.harness.simulation.client import caller_for
from tests.harness.simulation.etcd import Simulated
from tests.helpers.command import Run

#: The spec from which the old cluster gets its IDs.
OLD_SPEC = """
cluster: prod
token: old-token
members:
  - {name: a, address: 192.0.2.11}
  - {name: b, address: 192.0.2.12}
  - {name: c, address: 192.0.2.13}
"""
#: The names that the old members have instead. Only the first is valid in a spec.
OLD_NAMES = ("etcd1", "cp-2.example.com", "Node_3")
NEW_MEMBER = {"name": "new", "address": "192.0.2.21"}


class AdoptedCluster:
    """An operator's directory directly after `imagegen adopt`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.path = folder, folder / "cluster.yaml"
        self.options = Options(now=NOW, output=folder / "out", pki=folder / "pki")
        self.store = Store(self.options.pki, "prod")
        self.cluster = _simulate_old_cluster()
        self.who = caller_for(self.cluster)
        members = [
            MemberAdopted(
                at=NOW,
                name=server.name,
                member_id=server.member_id,
                peer_url=server.peer_url,
                client_url=server.client_url,
            )
            for server in self.cluster.servers
        ]
        new = NewSpec(
            cluster="prod", members=members, version=Version(3, 5, 33), quota=DEFAULT_QUOTA
        )
        self.path.write_text(new.format())
        spec = self.loaded.spec
        record = create_record(spec, self.cluster.cluster_id, members, NOW)
        cluster = Cluster(spec=spec, identity=determine_identity(spec, record, now=NOW))
        with self.store.lock():
            self.store.save(record, issue_pki(cluster, stored=None, now=NOW).pki)

    @property
    def loaded(self) -> LoadedSpec:
        return load_spec(self.path, now=NOW)

    @property
    def record(self) -> ClusterRecord:
        return self.store.load_existing().record

    def edit_spec(self, **sections: object) -> None:
        self.path.write_text(yaml.safe_dump(yaml.safe_load(self.path.read_text()) | sections))

    def run(self, command: str) -> Run:
        """Run a command that does not ask the cluster."""
        words = command.replace("SPEC", str(self.path)).split()
        return Run(*words, "--now", NOW.isoformat(), cwd=self.folder)

    def check_status(self) -> StatusReport:
        return status(self.loaded.spec, self.options.pki, clock=lambda: NOW, who=self.who)

    def add(self, name: str) -> JoinResult:
        """Add a member, and boot its machine."""
        return add_member(self.loaded, self.options, name, who=self.who, wait=60, wrote=self.boot)

    def replace(self, name: str, old_name: str) -> JoinResult:
        """Replace a running old member, and boot the new machine."""
        lost = self.cluster.server(old_name).member_id
        return replace_member(
            self.loaded, self.options, name, lost=lost, who=self.who, wait=60, wrote=self.boot
        )

    def boot(self, result: JoinResult) -> None:
        assert result.built
        name = result.plan.subject.name
        self.cluster.boot(next(m for m in result.built.cluster.members if m.name == name))


def _simulate_old_cluster() -> Simulated:
    cluster = Simulated(make_cluster(OLD_SPEC))
    names = dict(zip("abc", OLD_NAMES, strict=True))
    members = tuple(replace(member, name=names[member.name]) for member in cluster.state.members)
    cluster.state = replace(cluster.state, members=members)
    for server in cluster.servers:
        server.name, server.state = names[server.name], cluster.state
    cluster.put(10)
    return cluster
