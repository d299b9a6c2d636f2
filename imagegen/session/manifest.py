"""The manifest: a list of what was built for one cluster, without secrets."""

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlsplit

from imagegen._version import __version__
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.base.timestamps import format_timestamp
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.output_names import CLIENT, MANIFEST
from imagegen.etcd.ids import format_id
from imagegen.pki.model import Credential, Pki
from imagegen.pki.pem import describe_certificate
from imagegen.session.options import Options, resolve_document_secrets, resolve_targets
from imagegen.specification.model import Spec

HINT = "delete this file, then run `imagegen build SPEC --refresh`"


def describe_member(
    cluster: Cluster, member: Member, pki: Pki, files: Mapping[str, bytes]
) -> dict[str, Any]:
    """Return the manifest's entry for one member."""
    credentials = pki.members[member.name]
    if cluster.one_credential:
        roles = {"server and peer": credentials.server}
    else:
        roles = {"server": credentials.server, "peer": credentials.peer}
    return {
        "name": member.name,
        "address": str(member.plan.address),
        "member_id": format_id(member.member_id),
        "instance_id": member.instance_id,
        "client_url": member.client_url,
        "peer_url": member.peer_url,
        "files": describe_files(files),
        "certificates": [summarize_certificate(role, item) for role, item in roles.items()],
    }


def describe_files(files: Mapping[str, bytes]) -> dict[str, Any]:
    """Return the size in bytes and the SHA-256 of each file, by path."""
    return {
        path: {"size": len(data), "sha256": hashlib.sha256(data).hexdigest()}
        for path, data in sorted(files.items())
    }


def list_files(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Return every file that a manifest lists, of members and of the cluster."""
    files = dict(manifest.get("files", {}))
    for entry in manifest["members"]:
        files |= entry["files"]
    return files


def list_client_files(manifest: Mapping[str, Any]) -> set[str]:
    """Return the files of the clients that a manifest lists, which have no digests.

    The folder also contains files that the operator added. They are not listed.
    """
    names = [str(client.get("name")) for client in manifest.get("clients", ())]
    parts = (".pem", "-key.pem", "-password")
    return {f"{CLIENT}/{name}{part}" for name in names for part in parts}


def summarize_certificate(role: str, credential: Credential) -> dict[str, Any]:
    """Return the role, serial number, expiry date and names of a certificate."""
    details = describe_certificate(credential.certificate_pem)
    return {
        "role": role,
        "serial": f"{details.serial:x}",
        "not_after": format_timestamp(details.not_after),
        "sans": list(details.sans),
    }


def build_manifest(
    cluster: Cluster,
    members: Iterable[Mapping[str, Any]],
    pki: Pki,
    files: Mapping[str, Any],
) -> dict[str, Any]:
    """Return the manifest. ``members`` are entries of :func:`describe_member`.

    ``files`` describes the files that do not belong to a member.
    """
    return {
        "cluster": cluster.name,
        "cluster_id": format_id(cluster.cluster_id),
        "token": cluster.token,
        "store_id": cluster.identity.store_id,
        "imagegen_version": __version__,
        "distribution": cluster.spec.distribution,
        "layout": cluster.spec.pki.layout,
        "shared_key": cluster.spec.pki.layout == "shared",
        "files": dict(files),
        "members": list(members),
        "clients": [
            {"name": name} | summarize_certificate("client", client)
            for name, client in pki.client_credentials.items()
        ],
    }


def read_manifest(directory: Path) -> dict[str, Any] | None:
    """Return the manifest in an output directory, or None if it is missing or truncated."""
    path = directory / MANIFEST
    with explain_os_errors(path):
        try:
            data = path.read_bytes()
        except FileNotFoundError:
            return None
    if not data.rstrip().endswith(b"}"):  # truncated by a power failure; a build replaces it
        return None
    try:
        manifest = json.loads(data)
    except ValueError:
        manifest = None
    if not _is_manifest(manifest):
        raise ImagegenError("is not a valid manifest", where=str(path), hint=HINT)
    return cast("dict[str, Any]", manifest)


def _is_manifest(document: Any) -> bool:
    """Return whether ``document`` has the structure that other modules rely on.

    The paths of files must be inside the cluster's directory, because a build deletes obsolete
    files at these paths.
    """
    try:
        members = document["members"]
        files = [document.get("files", {}), *(member["files"] for member in members)]
        return (
            document.keys() >= {"cluster", "cluster_id", "token"}
            and all(isinstance(member["name"], str) and "member_id" in member for member in members)
            and all(
                details["sha256"] and not name.startswith("/") and ".." not in Path(name).parts
                for entries in files
                for name, details in entries.items()
            )
        )
    except AttributeError, KeyError, TypeError:
        return False


def describe_options(spec: Spec, options: Options) -> dict[str, Any]:
    """Return the options with which a member was built, without secrets.

    ``secrets`` is null if each target decides how private keys are delivered.
    ``document_secrets`` describes how the documents next to the seeds contain them.
    """
    url = options.payload.seed_url
    return {
        "targets": sorted(resolve_targets(spec, options)),
        "secrets": options.secrets,
        "document_secrets": resolve_document_secrets(spec, options),
        "encoding": options.payload.encoding,
        "limit": options.payload.limit,
        # The manifest must not contain a password. A URL with one is only in boot-arguments.
        "seed_url": None if url and "@" in urlsplit(url).netloc else url,
    }
