"""Files for Prometheus and Grafana."""

from collections.abc import Iterator
from pathlib import PurePosixPath
from urllib.parse import urlsplit

from imagegen.cluster.cluster import Cluster, format_url_host
from imagegen.documents.output_names import MONITORING
from imagegen.documents.templates import Templates
from imagegen.pki.model import DEFAULT_CLIENT, Pki, Role
from imagegen.pki.pem import KEY_ENDING, parse_certificates
from imagegen.session.artifacts import Artifact
from imagegen.store.program_clients import PROMETHEUS_CLIENT, has_monitoring

_TEMPLATES = {
    "scrape.yaml": "prometheus-scrape.yaml.j2",
    "alerts.yaml": "prometheus-alerts.yaml.j2",
    "clients.yaml": "prometheus-clients.yaml.j2",
    "dashboard.json": "grafana-dashboard.json.j2",
}
#: The edges of etcd's histogram of round trips, without the last one, which no quantile exceeds.
_ROUND_TRIP_EDGES = [2.0**power / 10_000 for power in range(15)]
#: All monitoring files. A build removes them if the spec no longer needs them.
FILES = frozenset(
    f"{MONITORING}/{name}" for name in (*_TEMPLATES, "ca.pem", "client.pem", "client-key.pem")
)


def render_monitoring(cluster: Cluster, pki: Pki, templates: Templates) -> Iterator[Artifact]:
    """Render the files, if the spec needs them."""
    if not (cluster.members and has_monitoring(cluster.spec)):
        return
    credentials = pki.client_credentials
    client = credentials.get(PROMETHEUS_CLIENT) or credentials.get(DEFAULT_CLIENT)
    urls = [urlsplit(cluster.http_url(member) or member.client_url) for member in cluster.members]
    client_expiry = _list_client_expiry(cluster, pki)
    reports = {
        "backup": cluster.spec.backup,
        "clients": client_expiry,
        "renewal": cluster.spec.renewal,
    }
    context = {
        "cluster": cluster,
        "scheme": urls[0].scheme,
        "targets": [
            (member, url.netloc) for member, url in zip(cluster.members, urls, strict=True)
        ],
        "has_client": client is not None,
        "format_url_host": format_url_host,
        "client_expiry": client_expiry,
        "crl_numbers": _list_crl_numbers(cluster, pki),
        "round_trip_limit": _choose_round_trip_limit(cluster),
        "reports": [name for name, is_expected in reports.items() if is_expected],
    }
    texts = {name: templates.render(source, **context) for name, source in _TEMPLATES.items()}
    texts["ca.pem"] = pki.ca.chain_pem
    if client:
        texts |= {"client.pem": client.certificate_pem, "client-key.pem": client.key_pem}
    for name, text in texts.items():
        # The folder is copied for Prometheus, which starts without rules if it cannot read them.
        mode = 0o600 if name.endswith(KEY_ENDING) else 0o644
        yield Artifact(path=PurePosixPath(MONITORING, name), data=text.encode(), mode=mode)


def _choose_round_trip_limit(cluster: Cluster) -> float:
    """Return the first edge of a bucket that is at least 1.5 heartbeat intervals, in seconds.

    Between two edges, Prometheus can only guess the time of a round trip.
    """
    settings = cluster.settings(cluster.members[0])
    heartbeat = int(settings.get("ETCD_HEARTBEAT_INTERVAL", 100)) / 1000
    edges = (edge for edge in _ROUND_TRIP_EDGES if edge >= 1.5 * heartbeat)
    return next(edges, _ROUND_TRIP_EDGES[-1])


def _list_client_expiry(cluster: Cluster, pki: Pki) -> dict[str, tuple[int, int]]:
    """Return the validity period of each client certificate in this build, in Unix time."""
    names = (DEFAULT_CLIENT, *(client.name for client in cluster.spec.clients))
    return {
        name: (
            int(leaf.not_valid_before_utc.timestamp()),
            int(leaf.not_valid_after_utc.timestamp()),
        )
        for name, credential in pki.client_credentials.items()
        if name in names
        for leaf in parse_certificates(credential.certificate_pem)[:1]
    }


def _list_crl_numbers(cluster: Cluster, pki: Pki) -> dict[str, int]:
    """Return the number of each CRL in this build, by the name of its file on the members."""
    paths = {Role.SERVER: cluster.crl_path, Role.PEER: cluster.peer_crl_path}
    return {
        PurePosixPath(path).name: len(revoked)
        for port, path in paths.items()
        if (revoked := pki.get_revoked_at(port))
    }
