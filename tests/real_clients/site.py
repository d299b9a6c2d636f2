"""Three members with their operator and their running clients."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from uuid import uuid4

import yaml

from imagegen.health.client_advice import RESTART
from tests.harness.namespaces.cluster import NamespaceCluster, booted
from tests.harness.namespaces.machine import PATIENCE
from tests.harness.namespaces.sshd import Ssh
from tests.harness.waiting import eventually
from tests.helpers.releases import real_archive, upstream
from tests.real_clients.applications import READERS, Application, HealthCheck, Traefik
from tests.real_etcd.specs import spec_with
from tests.real_etcd.typist import Typist

NAMES = (*READERS, "traefik")
BUILD = "imagegen build --force"


class Site:
    def __init__(self, cluster: NamespaceCluster, resources: ExitStack) -> None:
        self.cluster, self._resources = cluster, resources
        self.ssh = Ssh(cluster, cluster.folder / "ssh")
        self.type = Typist(cluster, cluster.folder, {}).type
        self.clients: dict[str, Application] = {}
        self._addresses = (f"192.0.2.{number}" for number in range(101, 200))

    @contextmanager
    def edit_spec(self) -> Iterator[dict]:
        path = self.cluster.folder / "cluster.yaml"
        spec = yaml.safe_load(path.read_text())
        yield spec
        path.write_text(yaml.safe_dump(spec))

    def start(self, kind: type[Application], name: str) -> Application:
        program = kind(name, next(self._addresses), self.cluster)
        self._resources.enter_context(closing(program))
        program.copy_files()
        program.restart()
        return program

    def start_clients(self) -> None:
        self.cluster.etcdctl("put", Traefik.KEY, "/first")
        self.clients = {name: self.start(Application, name) for name in READERS}
        self.clients["traefik"] = self.start(Traefik, "traefik")
        self.check_clients()

    def start_strangers(self) -> None:
        """Start a health check, and a client that is then revoked."""
        with self.edit_spec() as spec:
            spec["clients"].append({"name": "stolen"})
        self.type(BUILD)
        for name in ("balancer", "stolen"):
            self.start(HealthCheck, name)
        with self.edit_spec() as spec:
            spec["clients"].pop()
        self.type("imagegen certs revoke --client stolen --ssh")

    def hand_out(self, output: str, names: Iterable[str] = NAMES) -> None:
        """Give clients their new files. Restart them only if this output says so."""
        for name in names:
            self.clients[name].copy_files()
            if RESTART in output:
                self.clients[name].restart()
        self.check_clients()

    def check_clients(self) -> None:
        """Write a new value, and wait until each client has read it."""
        word = f"/{uuid4().hex}"
        for key in ("/app/word", Traefik.KEY):
            self.cluster.etcdctl("put", key, word)
        for name, client in self.clients.items():
            try:
                eventually(lambda c=client: word in c.read_output(), name, seconds=PATIENCE)
            except AssertionError as error:
                error.add_note(client.read_output()[-2000:])
                raise

    def check_after_restart(self) -> None:
        """Close all connections, and check that each client comes back by itself."""
        self.type("imagegen apply --ssh --restart")
        self.check_clients()


@contextmanager
def open_site(minor: str, folder: Path) -> Iterator[Site]:
    """Form a cluster with a release of etcd. Its CA is two days old."""
    version, built = upstream(minor), datetime.now(UTC) - timedelta(days=2)
    (folder / "served").mkdir()
    archive, _ = real_archive(folder / "served", version)
    with (
        booted(spec_with(archive), version, folder, archive.parent, now=built) as cluster,
        ExitStack() as resources,
    ):
        yield Site(cluster, resources)
