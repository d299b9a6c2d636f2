"""Files for a cluster's clients: its CA, client certificates, and settings for the programs."""

from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError, Problem, create_note, create_warning
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.endpoints import choose_endpoints
from imagegen.documents.output_names import CLIENT, MONITORING
from imagegen.documents.templates import Templates
from imagegen.etcd.versions import EXAMPLE_RELEASE, Version
from imagegen.pki.model import DEFAULT_CLIENT, Pki
from imagegen.session.artifacts import Artifact
from imagegen.specification.model import Release, Spec
from imagegen.specification.software import Software
from imagegen.store.program_clients import CLIENT_NAMES, PROMETHEUS_CLIENT, has_monitoring

#: URL of a release that kubeadm accepts.
EXAMPLE_URL = Release(version=EXAMPLE_RELEASE, sha256={}).url.format(
    version=EXAMPLE_RELEASE, architecture="amd64"
)
#: MinExternalEtcdVersion in kubeadm's constants.go of 1.33.6, 1.34.2, and 1.35 to 1.38.
_KUBEADM_MINIMUM = Version(3, 5, 24)
#: File names of the CA, the certificate and its key (kubeadm's "External etcd topology").
_FILES = {
    Software.KUBEADM: ("ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"),
    Software.PATRONI: ("ca.pem", "client.pem", "client-key.pem"),
}


def render_client_files(
    cluster: Cluster, pki: Pki, templates: Templates, served: tuple[Software, ...] = ()
) -> Iterator[Artifact]:
    """Render every file for clients. Each program in ``served`` has its own folder."""
    texts = {"ca.pem": pki.ca.chain_pem}
    settings = {
        "ETCDCTL_ENDPOINTS": ",".join(cluster.endpoints),
        "ETCDCTL_CACERT": "ca.pem",
    }
    if pki.client:
        settings |= {"ETCDCTL_CERT": "client.pem", "ETCDCTL_KEY": "client-key.pem"}
    for name, client in pki.client_credentials.items():
        texts |= {f"{name}.pem": client.certificate_pem, f"{name}-key.pem": client.key_pem}
    passwords = {
        client.name: pki.passwords[client.user]
        for client in cluster.spec.clients
        if client.has_password and client.user in pki.passwords
    }
    texts |= {f"{name}-password": f"{password}\n" for name, password in passwords.items()}
    texts["etcdctl.env"] = templates.render("etcdctl.env.j2", cluster=cluster, settings=settings)
    users = {client.name: client.user for client in cluster.spec.clients}
    credentials = pki.client_credentials
    for software in served:
        owner = CLIENT_NAMES[software]
        credential = credentials.get(owner) or credentials.get(DEFAULT_CLIENT)
        if credential is None:
            raise ImagegenError(
                f"there is no client certificate for {software}",
                hint=f"provide one in pki.imports.client, or add `clients: [{{name: {owner}}}]` to"
                " the spec",
            )
        contents = (pki.ca.chain_pem, credential.certificate_pem, credential.key_pem)
        texts |= zip((f"{software}/{name}" for name in _FILES[software]), contents, strict=True)
        variables = _build_variables(cluster, software)
        variables |= {"password": passwords.get(owner), "user": users.get(owner)}
        name = f"{software}.yaml"
        texts[f"{software}/{name}"] = templates.render(f"{name}.j2", cluster=cluster, **variables)
    for name, text in texts.items():
        yield Artifact(path=PurePosixPath(CLIENT, name), data=text.encode())


def list_shared_files(served: Iterable[Software]) -> set[str]:
    """Return the files for clients that are not named after a client."""
    names = ["ca.pem", "etcdctl.env"]
    names += (f"{program}/{n}" for program in served for n in (*_FILES[program], f"{program}.yaml"))
    return {f"{CLIENT}/{name}" for name in names}


def check_served_software(
    cluster: Cluster, pki: Pki, served: tuple[Software, ...]
) -> Iterator[Problem]:
    """Report programs that reject this etcd version or share the operator's certificate."""
    if Software.KUBEADM in served:
        yield from check_kubeadm_minimum(cluster.spec)
    clients = {f"{CLIENT}/{software}": CLIENT_NAMES[software] for software in served}
    if has_monitoring(cluster.spec):
        clients[MONITORING] = PROMETHEUS_CLIENT
    for folder, name in clients.items():
        if name not in pki.clients:
            preset = "" if name == PROMETHEUS_CLIENT else f", for: {name}"
            yield create_note(
                folder,
                "shares the operator's client certificate, so its access cannot be revoked "
                "separately",
                f"Add `{{name: {name}{preset}}}` to `clients` in the spec, build again, and copy"
                " the folder to its program. Then revoke the shared key: see `imagegen docs"
                " certificate-details a-program-with-imagegens-key`",
                kind="shared-key",
            )


def check_kubeadm_minimum(spec: Spec) -> Iterator[Problem]:
    """Report an etcd version that kubeadm rejects, or could reject if the spec has no version."""
    is_in_image = spec.install.mode == "preinstalled" and not spec.etcd.version
    version = (is_in_image and spec.install.minimum_version) or spec.etcd_version
    if version >= _KUBEADM_MINIMUM:
        return
    if spec.etcd_release and not is_in_image:
        finding, condition = f"the members run {spec.etcd_release}", ""
    else:
        finding = "the spec does not specify the members' etcd version"
        condition = (
            "if the members already meet this requirement, set etcd.version to the version they "
            f'run, for example "{_KUBEADM_MINIMUM}". Otherwise '
        )
    yield create_warning(
        f"{CLIENT}/{Software.KUBEADM}",
        "since Kubernetes 1.33.6 and 1.34.2, `kubeadm init` requires etcd "
        f"{_KUBEADM_MINIMUM} or later, but {finding}",
        f"{condition}install an upstream etcd release: run `curl -LO {EXAMPLE_URL}`, then "
        f"`imagegen pin {EXAMPLE_URL.rpartition('/')[2]}`, and add the printed section to the spec",
    )


def _build_variables(cluster: Cluster, software: Software) -> dict[str, Any]:
    """Return variables for a program's template.

    kubeadm reads etcd's version over HTTP/1.1, and Patroni uses etcd's gateway over HTTP/1.1.
    """
    if not cluster.members:
        message = (
            f"has only old (adopted) members, so there are no endpoints to write for {software}"
        )
        hint = "Add a member first, or leave out --for. See `imagegen docs adopt`"
        raise ImagegenError(message, where=cluster.name, hint=hint)
    urls = [url for member in cluster.members if (url := cluster.http_url(member))]
    if len(urls) < len(cluster.members):
        raise ImagegenError(
            f"{software} needs etcd's HTTP API, but the members serve it only locally",
            where="etcd.settings.ETCD_LISTEN_CLIENT_HTTP_URLS",
            hint="remove this setting, or use an address that other machines can reach",
        )
    has_own_port = urls != list(cluster.client_urls)
    urls = list(choose_endpoints(cluster.spec, [member.plan for member in cluster.members], urls))
    if software is Software.KUBEADM:
        return {"http_urls": urls if has_own_port else []}
    if cluster.settings(cluster.members[0]).get("ETCD_ENABLE_GRPC_GATEWAY") == "false":
        message = f"{software} needs etcd's gRPC gateway, which is disabled"
        hint = "remove this setting"
        raise ImagegenError(message, where="etcd.settings.ETCD_ENABLE_GRPC_GATEWAY", hint=hint)
    # Patroni would otherwise switch to the client URLs that etcd announces.
    is_fixed = urls != list(cluster.client_urls)
    hosts = [urlsplit(url).netloc for url in urls]
    return {"protocol": urlsplit(urls[0]).scheme, "hosts": hosts, "fixed": is_fixed}
