"""Select the certificates to revoke, by client, member, serial number or file.

A member's certificates also work as client certificates: its server certificate at the client
port, its peer certificate at the peer port. A certificate that a current member uses cannot be
selected, because the other members would reject that member.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path

from cryptography import x509

from imagegen.base.files import read_small_file
from imagegen.base.problems import ImagegenError, Problem, raise_errors
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.pki.chain import build_chain
from imagegen.pki.import_files import decode_pem
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import get_extension, parse_certificates
from imagegen.pki.revocations import ACCEPTED_PORTS, OwnedCertificate, list_siblings
from imagegen.store.store import parse_stored_certificate


@frozen
class RevocationRequest:
    """The certificates to revoke.

    ``clients`` selects all certificates that a client has ever had. ``members`` selects a member's
    certificates for keys that it no longer uses, or all of them if it has left the cluster.
    ``serials`` and ``certificates`` may also name certificates that were never in the store.
    They also select all other certificates for the same key.
    """

    clients: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    serials: tuple[int, ...] = ()
    certificates: tuple[Path, ...] = ()


@frozen
class RevocationEntry:
    """A certificate to revoke: how it was requested, its serial, and the ports that accept it."""

    of: str
    serial: int
    ports: frozenset[Role]
    #: Whether it was not requested, but has the key of a requested certificate.
    is_sibling: bool = False

    def is_revoked(self, pki: Pki) -> bool:
        """Tell whether the CRLs of all its ports have this certificate."""
        return all(self.serial in pki.get_revoked_at(port) for port in self.ports)


def _list_serials(entries: Iterable[RevocationEntry], role: Role) -> set[int]:
    """Return the serial numbers for the certificates with a role. Two CAs may use the same one."""
    return {entry.serial for entry in entries if entry.ports & ACCEPTED_PORTS[role]}


def select_certificates(
    request: RevocationRequest,
    cluster: Cluster,
    pki: Pki,
    issued: Sequence[OwnedCertificate],
    now: datetime,
) -> tuple[RevocationEntry, ...]:
    """Return the requested certificates. ``issued`` lists each role, owner and certificate."""
    in_use = [
        (role, member.name, certificate)
        for member in cluster.members
        if member.name in pki.members
        for role in pki.roles
        for certificate in parse_stored_certificate(
            pki.members[member.name].get_credential(role).certificate_pem
        )
    ]
    roles = {certificate.serial_number: role for role, _, certificate in issued}
    results = [
        *_select_by_owner(request, cluster, pki, issued, in_use),
        *(
            # The store does not tell which port accepts an unknown one, so revoke it at both.
            _create_entry(f"serial {serial:x}", serial, roles.get(serial, Role.MEMBER))
            for serial in request.serials
        ),
        *_select_from_files(request, pki, issued, now),
    ]
    results += _select_siblings(
        issued, [item for item in results if isinstance(item, RevocationEntry)]
    )
    entries = tuple(dict.fromkeys(item for item in results if isinstance(item, RevocationEntry)))
    problems = [item for item in results if isinstance(item, Problem)]
    problems += [
        Problem(
            where=entry.of,
            what=f"{name} still uses this certificate; revoking it would make the other members"
            f" reject {name}",
            hint=_suggest_new_keys(cluster, name),
        )
        for entry in entries
        for name in {
            name
            for role, name, item in in_use
            if item.serial_number in _list_serials([entry], role)
        }
    ]
    problems += _find_locked_out_clients(cluster, pki, entries)
    raise_errors(problems)
    return entries


def _find_locked_out_clients(
    cluster: Cluster, pki: Pki, entries: Sequence[RevocationEntry]
) -> Iterator[Problem]:
    """Refuse to revoke a client's present certificate only because it shares a key."""
    requested = _list_serials((entry for entry in entries if not entry.is_sibling), Role.CLIENT)
    implied = _list_serials(entries, Role.CLIENT) - requested - {*pki.get_revoked_for(Role.CLIENT)}
    clients = {leaf.owner for leaf in plan_client_leaves(cluster)}
    for name, credential in pki.client_credentials.items():
        present = parse_stored_certificate(credential.certificate_pem)
        if name in clients and any(item.serial_number in implied for item in present):
            yield Problem(
                where=f"client {name}",
                what="its present certificate has the same key, so this would lock the client out",
                hint=f"First run `imagegen certs renew SPEC --client {name} --new-keys`, and give"
                f" the client its new files. To lock it out now, revoke with --client {name}",
            )


def _create_entry(label: str, serial: int, role: Role) -> RevocationEntry:
    return RevocationEntry(of=label, serial=serial, ports=ACCEPTED_PORTS[role])


def _select_siblings(
    known: Sequence[OwnedCertificate], entries: Sequence[RevocationEntry]
) -> list[RevocationEntry]:
    return [
        RevocationEntry(
            of=f"another certificate of {owner} for that key",
            serial=item.serial_number,
            ports=ACCEPTED_PORTS[role],
            is_sibling=True,
        )
        for role, owner, item in list_siblings(known, partial(_list_serials, entries))
    ]


def _select_by_owner(
    request: RevocationRequest,
    cluster: Cluster,
    pki: Pki,
    issued: Sequence[OwnedCertificate],
    in_use: Sequence[OwnedCertificate],
) -> Iterator[RevocationEntry | Problem]:
    """Select a client's certificates, and a member's certificates for keys that it does not use."""
    requested = [("client", name) for name in request.clients]
    requested += [("member", name) for name in request.members]
    for kind, name in requested:
        matching = [
            (role, certificate)
            for role, owner, certificate in issued
            if owner == name and (role is Role.CLIENT) == (kind == "client")
        ]
        if not matching:
            names = pki.client_credentials if kind == "client" else pki.members
            message = f"{name} does not have a certificate in the store"
            hint = f"Name a {kind} ({', '.join(names)}), or use --certificate or --serial"
            yield Problem(where=f"--{kind}", what=message, hint=hint)
            continue
        keys = [item.public_key() for _, owner, item in in_use if (kind, owner) == ("member", name)]
        old = [(role, item) for role, item in matching if item.public_key() not in keys]
        for role, certificate in old:
            yield _create_entry(f"{kind} {name}", certificate.serial_number, role)
        if not old:
            yield Problem(
                where=f"member {name}",
                what="still uses the keys of all its certificates, so none can be revoked",
                hint=_suggest_new_keys(cluster, name)
                + ". If its machine is gone, remove the member instead, then revoke its"
                " certificates. See `imagegen member --help`",
                kind="nothing-to-revoke",
            )


def _suggest_new_keys(cluster: Cluster, name: str) -> str:
    """Explain how to give a member new keys, so that its old certificates can be revoked."""
    imports = cluster.spec.pki.imports
    if imports and (imports.shared or name in imports.members):
        return (
            "Set a new certificate and key in pki.imports. Run `imagegen certs renew SPEC`. Once "
            "the member has them, revoke the old certificate with --certificate FILE"
        )
    command = f"imagegen certs renew SPEC --member {name} --new-keys"
    return f"Give the member new keys first: run `{command}`"


def _select_from_files(
    request: RevocationRequest, pki: Pki, issued: Sequence[OwnedCertificate], now: datetime
) -> Iterator[RevocationEntry | Problem]:
    trusted_by_port = {
        port: parse_certificates(authority.certificate_pem)
        for port, authority in ((Role.SERVER, pki.ca), (Role.PEER, pki.peer_ca))
    }
    for path in request.certificates:
        try:
            data = read_small_file(path)
            if data[:1] == b"\x30" and b"-----BEGIN" not in data:  # DER
                certificate, chain = x509.load_der_x509_certificate(data), []
            else:
                certificate, *chain = parse_certificates(decode_pem(data, str(path), str(path)))
        except ImagegenError as error:
            yield from error.problems
            continue
        except (OSError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            hint = "Pass a certificate in PEM or DER format"
            yield Problem(where=str(path), what=f"cannot read the certificate: {reason}", hint=hint)
            continue
        constraints = get_extension(certificate, x509.BasicConstraints)
        ports = frozenset(
            port
            for port, trusted in trusted_by_port.items()
            if build_chain(certificate, chain, trusted, now)[-1] in trusted
        )
        if constraints and constraints.ca:
            yield Problem(
                where=str(path),
                what="is a CA certificate; revoking it would lock out all members and clients",
                hint="To replace the CA, run `imagegen certs rotate-ca SPEC`. If the file contains "
                "several certificates, move the one that you want to revoke to the top",
            )
        elif not ports:
            message = "is not signed by a CA that the members trust, so etcd already rejects it"
            hint = "Check that this certificate belongs to this cluster"
            yield Problem(where=str(path), what=message, hint=hint)
        else:
            entry = RevocationEntry(of=str(path), serial=certificate.serial_number, ports=ports)
            role = Role.CLIENT if Role.SERVER in ports else Role.PEER
            yield entry
            yield from _select_siblings((*issued, (role, str(path), certificate)), [entry])
