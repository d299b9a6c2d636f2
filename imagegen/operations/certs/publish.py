"""Write the certificates and CRLs that members fetch from a web server.

The files have the names of the store, in a directory for each cluster.
"""

import stat
from pathlib import Path

from imagegen.base.files import ignore_unsupported, replace_file
from imagegen.base.paths import is_dir, is_file
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.cluster.cluster import Cluster
from imagegen.documents.output_names import CLIENT, MEMBERS, MONITORING, ROLLOUTS
from imagegen.pki.model import Pki
from imagegen.pki.pem import (
    KEY_ENDING,
    convert_crl_to_der,
    extract_certificates,
    name_certificate_file,
)
from imagegen.session.options import Options
from imagegen.store.generation import name_client_pair, name_member_pair

#: The folders in a cluster's output that can contain private keys.
_PRIVATE_FOLDERS = (CLIENT, MEMBERS, MONITORING, *ROLLOUTS)


def check_published_directory(directory: Path, options: Options, cluster: str) -> None:
    """Refuse a directory whose web server would also serve private keys."""
    published = directory.resolve()
    store, output = options.pki.resolve(), (options.output / cluster).resolve()
    hint = "choose a directory that is used only for public files, such as /srv/www/etcd"
    private = (store, *(output / name for name in _PRIVATE_FOLDERS))
    if any(published.is_relative_to(path) or path.is_relative_to(published) for path in private):
        message = f"the private keys in {options.pki} or {options.output} would also be published"
        raise ImagegenError(message, where=str(directory), hint=hint)
    # The output can also be elsewhere, or belong to another cluster.
    for key in (*directory.glob(f"*{KEY_ENDING}"), *directory.glob(f"*/*{KEY_ENDING}")):
        message = f"contains private keys, such as {key}, which would also be published"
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
    paths = {directory / cluster.name / name: content for name, content in files.items()}
    with explain_os_errors(directory, "cannot write"):
        _create_public_directory(directory)
        for folder in sorted({parent for name in files for parent in Path(name).parents}):
            _create_public_directory(directory / cluster.name / folder)
            _let_everyone_read(directory / cluster.name / folder, 0o755)
        changed = [path for path, content in paths.items() if not _has_content(path, content)]
        for path in changed:
            replace_file(path, paths[path], mode=0o644)
        for path in paths:
            _let_everyone_read(path, 0o644)
    return tuple(changed)


def _has_content(path: Path, content: bytes) -> bool:
    return is_file(path) and path.read_bytes() == content


def _create_public_directory(directory: Path) -> None:
    """Create a directory and its missing parents for the web server's user, whatever the umask."""
    if not is_dir(directory):
        _create_public_directory(directory.parent)
        directory.mkdir()
        _let_everyone_read(directory, 0o755)


def _let_everyone_read(path: Path, mode: int) -> None:
    """Add the permissions of a mode that a path lacks, and keep all others."""
    present = stat.S_IMODE(path.stat().st_mode)
    if mode & ~present:
        with ignore_unsupported():
            path.chmod(present | mode)
