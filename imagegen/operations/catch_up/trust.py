"""Take over the members' revocations, and what has happened to their CAs."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from cryptography import x509

from imagegen.base.problems import Problem, create_warning
from imagegen.base.wording import format_count
from imagegen.cluster.cluster import Cluster
from imagegen.operations.certs.rotate_ca import advance_rotation
from imagegen.operations.drift.reports import MemberState
from imagegen.pki.chain import format_ca_name, is_issued_by
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import encode_certificates, parse_certificates
from imagegen.pki.revocations import (
    ACCEPTED_PORTS,
    OwnedCertificate,
    list_siblings,
    read_signed_revocations,
)
from imagegen.pki.sign import resign_crls, update_crls
from imagegen.pki.trust import is_same_ca
from imagegen.session.options import Options

States = Mapping[str, MemberState]


def _list_trusted(cluster: Cluster, states: States, port: Role) -> list[x509.Certificate]:
    paths = cluster.credential_paths
    path = paths.peer_ca if port is Role.PEER else paths.ca
    return [ca for state in states.values() for ca in state.read_certificates(path)]


def _list_ports(pki: Pki) -> tuple[Role, ...]:
    """Return a port for each CA."""
    return (Role.SERVER,) if pki.has_one_ca else (Role.SERVER, Role.PEER)


def take_over_rotation(
    cluster: Cluster, pki: Pki, states: States, options: Options
) -> tuple[Pki, list[str]]:
    """Advance the store's rotation to the furthest step that a member has reached."""
    lines = []
    while pki.rotation and pki.rotation.step < _find_step(cluster, pki, states):
        lines.append(f"step {pki.rotation.step + 1} of the rotation of {pki.rotation.name}")
        pki = advance_rotation(cluster, pki, options)
    return pki, lines


def _find_step(cluster: Cluster, pki: Pki, states: States) -> int:
    assert pki.rotation  # tells mypy that a rotation is in progress
    rotation, paths = pki.rotation, cluster.credential_paths
    is_peer = rotation.name != pki.ca.name
    signer = pki.peer_ca if is_peer else pki.ca
    new = parse_certificates((rotation.other if rotation.step == 1 else signer).certificate_pem)[0]
    step = 1
    for state in states.values():
        if state.read_certificates(paths.peer_ca if is_peer else paths.ca) == (new,):
            return 3
        leaves = state.read_certificates(paths.peer if is_peer else paths.server)
        if leaves and is_issued_by(leaves[0], new):
            step = 2
    return step


def take_over_renewed_authorities(
    cluster: Cluster, pki: Pki, states: States, options: Options
) -> tuple[Pki, list[str]]:
    """Take over each CA certificate that lasts longer than the store's, and has the same key."""
    lines = []
    for port in _list_ports(pki):
        authority = pki.get_authority_of(port)
        own, *others = parse_certificates(authority.certificate_pem)
        trusted = _list_trusted(cluster, states, port)
        versions = [own, *(ca for ca in trusted if is_same_ca(ca, own) and is_issued_by(ca, own))]
        newest = max(versions, key=lambda ca: ca.not_valid_after_utc)
        if newest == own or not authority.key_pem:  # the spec has an imported CA
            continue
        renewed = replace(authority, certificate_pem=encode_certificates([newest, *others]))
        pki = resign_crls(
            pki.replace_authority(renewed),
            authority.name,
            cluster=cluster.name,
            now=options.now,
            passphrase=options.passphrase,
        )
        lines.append(
            f"the renewed {authority.name}, valid until {newest.not_valid_after_utc:%Y-%m-%d}"
        )
    return pki, lines


def find_lost_authorities(
    cluster: Cluster, pki: Pki, states: States, known: Iterable[x509.Certificate]
) -> Iterator[Problem]:
    """Yield a warning for each CA that members trust, and that the store has never had."""
    known = list(known)
    trusted = (ca for port in _list_ports(pki) for ca in _list_trusted(cluster, states, port))
    for ca in dict.fromkeys(trusted):
        if not any(is_same_ca(ca, other) for other in known):
            yield create_warning(
                format_ca_name(ca),
                "cannot be recovered: members trust this CA, but the store does not have its key",
                "If it comes from an unfinished rotation, remove it with `imagegen apply SPEC --ssh"
                " --remove-unknown`, and start the rotation again",
                kind="lost-ca",
            )


def take_over_revocations(
    cluster: Cluster, pki: Pki, states: States, options: Options, known: Sequence[x509.Certificate]
) -> tuple[Pki, list[str]]:
    """Add the entries of each CRL that one of the ``known`` CAs has signed."""
    revoked: dict[Role, Mapping[int, datetime]] = {}
    lines = []
    for port, path in ((Role.SERVER, cluster.crl_path), (Role.PEER, cluster.peer_crl_path)):
        crls = (state.read_crl(path) for state in states.values())
        found = read_signed_revocations(crls, known)
        if new := found.keys() - pki.get_revoked_at(port).keys():
            revoked[port] = {**found, **pki.get_revoked_at(port)}
            lines.append(f"{format_count(len(new), 'entry', 'entries')} of {path}")
    now, passphrase = options.now, options.passphrase
    return update_crls(pki, revoked, cluster=cluster.name, now=now, passphrase=passphrase), lines


def revoke_siblings(
    cluster: Cluster, pki: Pki, states: States, options: Options, known: Sequence[OwnedCertificate]
) -> tuple[Pki, list[str]]:
    """Revoke the store's other certificates for revoked keys, unless a member depends on one."""
    paths, now = cluster.credential_paths, options.now
    in_use = [
        certificate
        for state in states.values()
        for path in (paths.server, paths.peer)
        for certificate in state.read_certificates(path)
    ]
    revoked: dict[Role, dict[int, datetime]] = {}
    lines = []
    for role, owner, certificate in list_siblings(known, pki.get_revoked_for):
        if certificate in in_use:
            continue
        serial = certificate.serial_number
        for port in ACCEPTED_PORTS[role]:
            revoked.setdefault(port, dict(pki.get_revoked_at(port)))[serial] = now
        lines.append(f"the revocation of a key of {owner}, which also revokes serial {serial:x}")
    passphrase = options.passphrase
    return update_crls(pki, revoked, cluster=cluster.name, now=now, passphrase=passphrase), lines
