"""Name the ports that a platform's firewall must allow for the members."""

from collections.abc import Iterator

from imagegen.etcd.variable_checks import is_loopback, split_urls
from imagegen.specification.model import EtcdSpec, Spec

_SSH = 22
_NODE_EXPORTER = 9100


def describe_ports(spec: Spec | None) -> str:
    """Return a text such as "22, 2379 and 2380", for a spec or for the default settings."""
    defaults = EtcdSpec()
    ports = _list_ports(spec) if spec else (_SSH, defaults.client_port, defaults.peer_port)
    *others, last = map(str, sorted(set(ports)))
    return f"{', '.join(others)} and {last}"


def _list_ports(spec: Spec) -> Iterator[int]:
    """Yield the TCP ports at which other machines connect to a member."""
    yield spec.ssh.port or _SSH
    # Another address may forward `ssh.port` to port 22.
    if any(member.ssh_address for member in spec.members):
        yield _SSH
    yield spec.etcd.client_port
    yield spec.etcd.peer_port
    yield from _list_metrics_ports(spec.etcd)
    # The timers report to Prometheus through node exporter.
    if spec.backup or spec.renewal or "prometheus-node-exporter" in spec.install.extra_packages:
        yield _NODE_EXPORTER


def _list_metrics_ports(etcd: EtcdSpec) -> Iterator[int]:
    """Yield the ports of etcd's separate metrics endpoints, except those on loopback."""
    if etcd.metrics and etcd.metrics.at == "member":
        yield etcd.metrics.port
    for _, host, port in split_urls(etcd.explicit_variables.get("ETCD_LISTEN_METRICS_URLS", "")):
        if not is_loopback(host):
            yield int(port)
