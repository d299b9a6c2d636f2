"""Write shell scripts, and the files they need, to change running members.

The operator copies the script to its member and runs it there, or :mod:`imagegen.day2.rollout`
does so over SSH. The script checks that it is on the right member, skips what is already done, and
can be interrupted at any time.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import field
from pathlib import Path, PurePosixPath

from imagegen._version import __version__
from imagegen.base.values import frozen
from imagegen.cluster.cluster import TOKEN_KEY, Cluster, Member, format_url_host
from imagegen.documents import guest
from imagegen.documents.backup_files import SECRET_NAMES
from imagegen.documents.firstboot_config import compose_tls_config
from imagegen.documents.member_timers import MemberTimers
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.script_programs import load_script_programs
from imagegen.documents.templates import Templates
from imagegen.output.artifacts import Artifact, FileChanges, write_artifacts
from imagegen.pki import pem
from imagegen.pki.model import CertificateAuthority, Pki
from imagegen.store.generation import name_member_pair
from imagegen.store.store import Store


@frozen
class CredentialFiles:
    """A certificate and key on a member, the CA to verify them, and the URLs that serve them."""

    name: str
    certificate_path: str
    key_path: str
    ca_path: str
    #: The URLs at which etcd presents the certificate, by the role of the connecting client.
    urls: Mapping[str, str]
    certificate_pem: str
    #: The new private key, if the key on the member has to change.
    new_key_pem: str | None = field(default=None, repr=False)


@frozen
class TrustedCa:
    """A file of CA certificates on a member."""

    name: str
    path: str
    certificate_pem: str


@frozen
class RevocationList:
    """A CRL on a member, and the CA that signed it."""

    name: str
    path: str
    ca_path: str
    base64: str


@frozen
class Delivery:
    """The changes for one member. etcd reads CAs and settings only at startup."""

    purpose: str
    member: Member
    pairs: tuple[CredentialFiles, ...] = ()
    cas: tuple[TrustedCa, ...] = ()
    crls: tuple[RevocationList, ...] = ()
    #: An empty value removes the setting.
    settings: Mapping[str, str] = field(default_factory=dict)
    #: Every setting that the spec determines, so that the script can report all others.
    known_settings: tuple[str, ...] = ()
    #: None leaves the member's timers as they are.
    timers: MemberTimers | None = None
    #: The key with which etcd signs tokens, if the spec has authentication.
    token_key: str | None = field(default=None, repr=False)


def build_pairs(
    cluster: Cluster, member: Member, pki: Pki, with_keys: Collection[str]
) -> tuple[CredentialFiles, ...]:
    """Return the member's credentials from the store, with keys if it is one of ``with_keys``."""
    paths, credentials = cluster.credential_paths, pki.members[member.name]
    # The script connects from the member itself, which may not reach its public address.
    client = {"client": f"https://{format_url_host(member.own_addresses[-1])}:{member.client_port}"}
    peer = {"peer": member.own_peer_url}
    if cluster.one_credential:
        server = credentials.server
        files = [("member", server, paths.server, paths.server_key, paths.ca, client | peer)]
    else:
        files = [
            ("server", credentials.server, paths.server, paths.server_key, paths.ca, client),
            ("peer", credentials.peer, paths.peer, paths.peer_key, paths.peer_ca, peer),
        ]
    return tuple(
        CredentialFiles(
            name=name,
            certificate_path=certificate,
            key_path=key,
            ca_path=ca,
            urls=urls,
            certificate_pem=extract_certificates(credential.certificate_pem),
            new_key_pem=credential.key_pem if member.name in with_keys else None,
        )
        for name, credential, certificate, key, ca, urls in files
    )


def find_members_with_older_keys(store: Store, pki: Pki) -> tuple[str, ...]:
    """Return members that may still use an older private key than ``pki`` contains.

    The store cannot tell whether a script was run, so it compares with all keys that it has kept.
    A script does not change a key that is already in place.
    """
    return tuple(
        name
        for name, member in pki.members.items()
        if any(
            store.read_file_history(pem.name_key_file(name_member_pair(name, role)))
            - {member.get_credential(role).key_pem}
            for role in pki.roles
        )
    )


def list_trusted_cas(cluster: Cluster, pki: Pki) -> tuple[TrustedCa, ...]:
    """Return the files with trusted CA certificates that every member has."""
    paths = cluster.credential_paths
    files: dict[str, CertificateAuthority] = {paths.ca: pki.ca, paths.peer_ca: pki.peer_ca}
    return tuple(
        TrustedCa(name=ca.name, path=path, certificate_pem=extract_certificates(ca.certificate_pem))
        for path, ca in files.items()
    )


def list_crls(cluster: Cluster, pki: Pki) -> tuple[RevocationList, ...]:
    """Return the existing CRLs, in the format that members use."""
    paths = cluster.credential_paths
    lists = (
        ("client-crl", cluster.crl_path, paths.ca, pki.crl_pem),
        ("peer-crl", cluster.peer_crl_path, paths.peer_ca, pki.peer_crl_pem),
    )
    return tuple(
        RevocationList(
            name=name,
            path=path,
            ca_path=ca,
            base64=base64.encodebytes(pem.convert_crl_to_der(crl_pem)).decode(),
        )
        for name, path, ca, crl_pem in lists
        if crl_pem
    )


def _render_artifacts(cluster: Cluster, delivery: Delivery, templates: Templates) -> list[Artifact]:
    """Render the script for one member, with its new keys beside it (mode 0600)."""
    member = delivery.member
    new_keys = any(pair.new_key_pem for pair in delivery.pairs)
    firstboot, programs = load_script_programs(templates, ("ask_member.py", "etcd_unit.py"))
    script = templates.render(
        "apply.sh.j2",
        purpose=delivery.purpose,
        version=__version__,
        cluster=cluster,
        member=member,
        guest=guest,
        tls=json.dumps(_prepare_tls_config(cluster, delivery), indent=1) + "\n",
        pairs=delivery.pairs,
        cas=delivery.cas,
        crls=delivery.crls,
        settings=delivery.settings,
        known_settings=delivery.known_settings,
        timers=delivery.timers,
        token_key=TOKEN_KEY if delivery.token_key else "",
        new_keys=new_keys,
        # Include the whole program, because it is unknown how the member was set up.
        program=firstboot,
        programs=programs,
        restarts=new_keys or bool(delivery.cas or delivery.crls or delivery.settings),
    )
    files = {f"{pair.name}-key.pem": pair.new_key_pem for pair in delivery.pairs}
    files[TOKEN_KEY] = delivery.token_key
    if delivery.timers:
        files |= {PurePosixPath(path).name: text for path, text in delivery.timers.secrets.items()}
    folder = PurePosixPath(member.name)
    return [
        Artifact(path=folder / SCRIPT, data=script.encode(), mode=0o700),
        *(
            Artifact(path=folder / name, data=text.encode())
            for name, text in files.items()
            if text is not None
        ),
    ]


def _prepare_tls_config(cluster: Cluster, delivery: Delivery) -> dict[str, str]:
    """Return the certificates for the script's connections: new files, or the installed ones."""
    delivered = {ca.path: f"{ca.name}.pem" for ca in delivery.cas}
    for pair in delivery.pairs:
        delivered[pair.certificate_path] = f"{pair.name}.pem"
        if pair.new_key_pem:
            delivered[pair.key_path] = f"{pair.name}-key.pem"
    return {use: delivered.get(path, path) for use, path in compose_tls_config(cluster).items()}


def write_deliveries(
    cluster: Cluster, deliveries: Iterable[Delivery], directory: Path, templates: Templates
) -> FileChanges:
    """Write the folder of each delivery into ``directory``, and delete outdated keys there.

    Folders of other members do not change.
    """
    artifacts = [
        artifact
        for delivery in deliveries
        for artifact in _render_artifacts(cluster, delivery, templates)
    ]
    written = {str(artifact.path) for artifact in artifacts}
    names = [f"{name}-key.pem" for name in ("server", "peer", "member")]
    key_files = {
        f"{artifact.path.parent}/{name}"
        for artifact in artifacts
        for name in (*names, *SECRET_NAMES, TOKEN_KEY)
    }
    return write_artifacts(
        artifacts, directory.parent, directory.name, obsolete=key_files - written, force=True
    )


def extract_certificates(text: str) -> str:
    """Return only the certificates of a PEM text, without any text around them."""
    return pem.encode_certificates(pem.parse_certificates(text))
