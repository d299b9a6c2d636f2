"""Complete a spec with the clients of Prometheus, Patroni and kubeadm, if it does not list them.

The first build that writes files for such a program signs its client. From then on, that client
counts as one of the spec. A program that has once got imagegen's own key keeps it until the spec
lists its client, because its machines have that key.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from imagegen.base.problems import ImagegenError
from imagegen.pki.model import Pki
from imagegen.specification.model import Client, Spec
from imagegen.specification.software import Software
from imagegen.store.last_build import LastBuild
from imagegen.store.state_files import BUILD, read_state

#: The client whose certificate each program uses. Each name is also a value of the setting `for`.
CLIENT_NAMES = {Software.KUBEADM: "kube-apiserver", Software.PATRONI: "patroni"}
PROMETHEUS_CLIENT = "prometheus"


def has_monitoring(spec: Spec) -> bool:
    """Tell whether a build writes files for Prometheus. A plain spec has no timer to ask with."""
    return bool(spec.renewal or spec.backup or spec.is_plain)


def list_unlisted_clients(spec: Spec, served: Collection[Software]) -> list[Client]:
    """Return the programs' clients that the spec lacks. Their names must not be a member's."""
    clients = [Client(name=CLIENT_NAMES[item], for_=CLIENT_NAMES[item]) for item in served]
    if has_monitoring(spec):
        clients.append(Client(name=PROMETHEUS_CLIENT))
    taken = {spec.cluster, *(m.name for m in spec.members), *(c.name for c in spec.clients)}
    return [client for client in clients if client.name not in taken]


def is_in_use(client: Client, pki: Pki, last: LastBuild) -> bool:
    """Tell whether the store has a client, and the last build has not dropped it."""
    was_built = not last.client_files or f"client/{client.name}.pem" in last.client_files
    return client.name in pki.clients and was_built


def add_clients(spec: Spec, clients: Iterable[Client]) -> Spec:
    """Return the spec with further clients."""
    return replace(spec, clients=(*spec.clients, *clients))


def add_program_clients(spec: Spec, pki: Pki, store: Path) -> Spec:
    """Return the spec with the clients that builds have added."""
    if not any(client.name in pki.clients for client in list_unlisted_clients(spec, CLIENT_NAMES)):
        return spec
    last = LastBuild()
    with suppress(ImagegenError):  # commands that need this record report its damage
        last = read_state(store, BUILD, LastBuild) or last
    unlisted = list_unlisted_clients(spec, last.served)
    return add_clients(spec, (client for client in unlisted if is_in_use(client, pki, last)))
