"""Write the certificates and CRLs that members fetch from a web server.

The files have the names of the store, in a directory for each cluster.
"""

from __future__ import annotations

from pathlib import Path

from imagegen.base.files import replace_file
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.cluster.cluster import Cluster
from imagegen.output.options import Options
from imagegen.pki.model import Pki
from imagegen.pki.pem import convert_crl_to_der, extract_certificates, name_certificate_file
from imagegen.store.generation import name_client_pair, name_member_pair


def check_published_directory(directory: Path, options: Options, cluster: str) -> None:
    """Refuse a directory whose web server would also serve private keys."""
    published = directory.resolve()
    store, output = options.pki.resolve(), (options.output / cluster).resolve()
    if published.is_relative_to(store) or any(
        secret.is_relative_to(published) for secret in (store, output)
    ):
        message = f"the private keys in {options.pki} or {options.output} would be published too"
        hint = "choose a directory that contains only published files, such as /srv/www/etcd"
        raise ImagegenError(message, where=str(directory), hint=hint)


def publish(cluster: Cluster, pki: Pki, directory: Path) -> tuple[Path, ...]:
    """Write the certificates and CRLs of a cluster, and return the files that changed."""
    credentials = {
        name_member_pair(member.name, role): pki.members[member.name].get_credential(role)
        for member in cluster.members
        for role in pki.roles
    }
    credentials |= {name_client_pair(name): item for name, item in pki.client_credentials.items()}
    files = {
        name_certificate_file(name): extract_certificates(credential.certificate_pem).encode()
        for name, credential in credentials.items()
    }
    crls = {cluster.crl_path: pki.crl_pem, cluster.peer_crl_path: pki.peer_crl_pem}
    files |= {Path(path).name: convert_crl_to_der(crl) for path, crl in crls.items() if crl}
    changed = []
    with explain_os_errors(directory, "cannot write"):
        for name, content in files.items():
            path = directory / cluster.name / name
            if not path.is_file() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                replace_file(path, content, mode=0o644)
                changed.append(path)
    return tuple(changed)
