"""Certificates that the operator provides: read from files, checked, and normalized.

The operator can provide a CA that signs the cluster's certificates, or finished certificates, for
example from cfssl. Keys can be PKCS#8, SEC1 or PKCS#1, and files can have text between the PEM
blocks. The result is plain PEM, with keys as PKCS#8.
"""

import os
import stat
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from shlex import quote

from cryptography import x509

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.etcd.variable_combinations import check_cipher_suites
from imagegen.etcd.versions import Version
from imagegen.pki import certificate_rules as rules
from imagegen.pki import pem
from imagegen.pki.allowed_hostname import check_allowed_hostname
from imagegen.pki.certificate_checks import check_authority, check_leaf
from imagegen.pki.chain import (
    add_intermediates,
    build_chain,
    check_chain,
    format_ca_name,
    is_issued_by,
    is_self_issued,
    list_issuers,
)
from imagegen.pki.external_key import locate_key, read_key
from imagegen.pki.import_files import parse_key_file, read_pem_file
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import (
    CLIENT_AUTH,
    CertificateAuthority,
    Credential,
    ExternalKey,
    ImportedPki,
    Leaf,
    MemberCredentials,
    Role,
    find_members_common_name,
)
from imagegen.pki.passphrase import GivenPassphrase, Passphrase, get_given
from imagegen.pki.pem import PrivateKey
from imagegen.pki.strict_clients import check_strict_chain
from imagegen.specification.model import Import, ImportedCa, ImportedCredential, Spec

#: First release that reads ETCD_PEER_CERT_ALLOWED_CN as a list of names, separated by commas.
SPLITS_NAMES = Version(3, 5, 15)


def read_imports(
    spec: Spec,
    folder: Path,
    *,
    now: datetime,
    passphrase: Passphrase = None,
    signer: str | None = None,
    checks_ca_keys: bool = True,
    list_stored_keys: Callable[[str], Iterable[str]] = lambda _: (),
) -> tuple[ImportedPki | None, tuple[Problem, ...]]:
    """Return the imported certificates, or None if the spec has no imports, and all problems.

    File names are relative to ``folder``, the directory of the spec. If there are errors among the
    problems, the certificates are incomplete. ``signer`` is the program that signs for CAs without
    a key. Without ``checks_ca_keys``, the keys of CAs are not read. ``list_stored_keys`` takes a
    cluster's name, and returns the keys to try if the file of a leaf's key is missing.
    """
    if spec.pki.imports is None:
        return None, ()
    # Only names in certificates are needed, so use a placeholder for the cluster's identity.
    cluster = Cluster(spec=spec, identity=Identity(store_id="", token="", created=now))
    reader = _ImportReader(
        cluster, spec.pki.imports, folder, now, passphrase, signer, checks_ca_keys, list_stored_keys
    )
    return reader.read(), tuple(reader.problems)


@dataclass
class _ImportReader:
    """Read all files of a spec's imports, and collect the problems."""

    cluster: Cluster
    imports: Import
    folder: Path
    now: datetime
    passphrase: Passphrase
    signer: str | None
    checks_ca_keys: bool
    list_stored_keys: Callable[[str], Iterable[str]]
    problems: list[Problem] = field(default_factory=list)
    #: The CA certificates by file name, and those of them that signed another certificate.
    trusted: dict[str, tuple[x509.Certificate, ...]] = field(default_factory=dict)
    used: set[x509.Certificate] = field(default_factory=set)

    def read(self) -> ImportedPki:
        """Read the CAs, then the certificates that they signed."""
        imports = self.imports
        leaves = self.plan_leaves()
        peers = [leaf for leaf in leaves if leaf.role is Role.PEER]
        servers_and_clients = [leaf for leaf in leaves if leaf.role is not Role.PEER]
        servers_and_clients += plan_client_leaves(self.cluster)
        ca = self.read_authority("ca", imports.ca, imports.ca_certificate, servers_and_clients)
        certificate = imports.peer_ca_certificate
        peer_ca = self.read_authority("peer_ca", imports.peer_ca, certificate, peers)
        client = None
        if imports.client:
            default, *_ = plan_client_leaves(self.cluster)
            client = self.read_credential("client", imports.client, default, ca)
        members = self.read_members(ca, peer_ca)
        ca, peer_ca = (ca and self.separate_issuers(ca), peer_ca and self.separate_issuers(peer_ca))
        self.check_unused_authorities()
        imported = ImportedPki(ca=ca, peer_ca=peer_ca, members=members, client=client)
        self.check_peer_port(imported)
        self.problems += check_allowed_hostname(self.cluster, imported)
        return imported

    def plan_leaves(self) -> list[Leaf]:
        cluster = self.cluster
        return [leaf for member in cluster.members for leaf in plan_member_leaves(cluster, member)]

    def read_members(
        self, ca: CertificateAuthority | None, peer_ca: CertificateAuthority | None
    ) -> dict[str, MemberCredentials]:
        imports, members = self.imports, self.cluster.members
        if imports.shared:
            leaves = self.plan_leaves()
            sans = tuple(dict.fromkeys(san for leaf in leaves for san in leaf.sans))
            required = frozenset(san for leaf in leaves for san in leaf.required_sans)
            leaf = replace(leaves[0], sans=sans, required_sans=required)
            pair = self.read_credential("shared", imports.shared, leaf, ca)
            shared = pair and MemberCredentials(server=pair, peer=pair)
            return {member.name: shared for member in members} if shared else {}
        credentials = {}
        for member in members:
            if member.name not in imports.members:
                continue
            files, setting = imports.members[member.name], f"members.{member.name}"
            leaf, *peer_leaf = plan_member_leaves(self.cluster, member)
            server = peer = self.read_credential(f"{setting}.server", files.server, leaf, ca)
            if peer_leaf and files.peer:
                peer = self.read_credential(f"{setting}.peer", files.peer, peer_leaf[0], peer_ca)
            if server and peer:
                credentials[member.name] = MemberCredentials(server=server, peer=peer)
        self.check_distinct_keys(credentials)
        return credentials

    def check_distinct_keys(self, members: dict[str, MemberCredentials]) -> None:
        """Report members with the same key, unless the operator has allowed it."""
        owners: dict[str, str] = {}
        for name, credentials in members.items():
            for key in {credentials.server.key_pem, credentials.peer.key_pem}:
                owner = owners.setdefault(key, name)
                if owner != name:
                    self.report(
                        f"pki.imports.members.{name}",
                        f"has the same private key as {owner}",
                        "give each member its own key, or allow a shared key with `layout:"
                        " shared` and `allow_shared_key: true`",
                    )

    def read_authority(
        self,
        setting: str,
        files: ImportedCa | None,
        certificate: str | None,
        leaves: Sequence[Leaf],
    ) -> CertificateAuthority | None:
        """Read a CA, and note where its key is if imagegen signs certificates with it."""
        external = key = None
        if files is not None:
            certificate = files.certificate
            where = f"pki.imports.{setting}.certificate ({certificate})"
            external = locate_key(self.cluster.spec, self.folder, setting, self.signer)
            key = self.check_ca_key(setting, files.key)
        elif certificate is not None:
            where = f"pki.imports.{setting}_certificate ({certificate})"
        else:
            return None
        chain = self.read_certificates(certificate, where, key)
        if chain is None:
            return None
        if external:
            chain = chain if key else self.put_signer_first(chain, external)
            self.problems += check_authority(chain, leaves, key=key, now=self.now, where=where)
            self.used.add(chain[0])
        if setting == "ca":  # only etcd sees the peers' CA
            key_file = files.key if files else None
            paths = (self.folder / certificate, self.folder / key_file) if key_file else None
            self.problems += check_strict_chain(chain, where, paths)
        self.trusted[where] = chain
        text = pem.encode_certificates(chain)
        return CertificateAuthority(name=setting, certificate_pem=text, external_key=external)

    def check_ca_key(self, setting: str, name: str | None) -> PrivateKey | None:
        """Check the key of a CA on request, and return it. It may be away between renewals."""
        if not (name and self.checks_ca_keys):
            return None
        if not os.path.lexists(self.folder / name):
            where, message = f"pki.imports.{setting}.key ({name})", "does not exist"
            hint = (
                "the key is needed only to sign certificates. If the file should exist, check its"
                f" path, which is relative to {self.folder}"
            )
            self.report(where, message, hint, Severity.WARNING)
            return None
        # Without a passphrase, an encrypted key is checked only when it has to sign.
        return self.read_key(setting, name, get_given(self.passphrase))[1]

    def put_signer_first(
        self, chain: tuple[x509.Certificate, ...], external: ExternalKey
    ) -> tuple[x509.Certificate, ...]:
        """Sort the file of a CA. Only if it is not a chain in order, try the key to find the CA."""
        if all(is_issued_by(child, issuer) for child, issuer in pairwise(chain)):
            return chain
        if external.file:
            with suppress(ImagegenError):
                public_key = read_key(external, external.file, self.passphrase).public_key()
                return tuple(sorted(chain, key=lambda ca: ca.public_key() != public_key))
        issuers = {ca.issuer for ca in chain if not is_self_issued(ca)}
        return tuple(sorted(chain, key=lambda ca: ca.subject in issuers))

    def separate_issuers(self, ca: CertificateAuthority) -> CertificateAuthority:
        """Take the issuers of a signing CA out of what members trust, unless they need them."""
        if not ca.external_key:
            return ca
        certificates = pem.parse_certificates(ca.certificate_pem)
        issuers = [issuer for issuer in list_issuers(certificates) if issuer not in self.used]
        trusted = tuple(certificate for certificate in certificates if certificate not in issuers)
        for where, all_in_file in self.trusted.items():
            if all_in_file == certificates:
                self.trusted[where] = trusted
        return replace(
            ca,
            certificate_pem=pem.encode_certificates(trusted),
            issuers_pem=pem.encode_certificates(issuers),
        )

    def check_unused_authorities(self) -> None:
        """Check the CAs that did not sign any of the certificates: etcd trusts them too."""
        is_complete = all(problem.severity is Severity.WARNING for problem in self.problems)
        for where, certificates in self.trusted.items():
            for certificate in set(certificates) - self.used:
                faults = list(rules.check_readable(certificate))
                if is_complete and not faults and certificate.not_valid_after_utc > self.now:
                    message = (
                        "is unused but still trusted, so etcd accepts any certificate signed by"
                        " this CA"
                    )
                    hint = "keep only the CA that signs this cluster's certificates"
                    faults = [rules.make_warning(message, hint)]
                name = format_ca_name(certificate)
                self.problems += (
                    replace(fault, where=where, what=f"{name} {fault.what}") for fault in faults
                )

    def check_peer_port(self, imported: ImportedPki) -> None:
        """Check that the peer port can reject clients: by their CA, or else by their name."""
        if self.cluster.one_credential:
            name = find_members_common_name(imported.members, filter(None, [imported.client]))
            is_split = self.cluster.spec.etcd_version >= SPLITS_NAMES
            if name and "," in name:
                self.report(
                    "pki.imports",
                    f"the members' common name {name!r} contains a comma: etcd {SPLITS_NAMES} and "
                    "later treat it as a list of names, so members would reject each other",
                    "reissue their certificates with a common name that has no comma",
                    Severity.ERROR if is_split else Severity.WARNING,
                )
            return
        ca, peer_ca = imported.ca, imported.peer_ca
        if ca is None or peer_ca is None:
            return
        credentials = [imported.client, *(member.server for member in imported.members.values())]
        chains = [credential.certificate_pem for credential in credentials if credential]
        # If imagegen signs with the client CA, no client certificate exists yet: check the CA
        # instead.
        chains = [ca.certificate_pem] if ca.can_sign else chains
        trusted = pem.parse_certificates(peer_ca.certificate_pem)
        for first, *issuers in map(pem.parse_certificates, chains):
            faults = check_chain(first, issuers, trusted, usages=[CLIENT_AUTH], now=self.now)
            if all(fault.severity is Severity.WARNING for fault in faults):
                key = "peer_ca" if self.imports.peer_ca else "peer_ca_certificate"
                self.report(
                    f"pki.imports.{key}",
                    "also signs client certificates, so the peer port accepts every client",
                    "use a CA that signs only peer certificates, or set `layout: lab` so that "
                    "etcd recognizes members by their common name",
                    Severity.WARNING,
                )
                return

    def read_credential(
        self,
        setting: str,
        files: ImportedCredential,
        leaf: Leaf,
        ca: CertificateAuthority | None,
    ) -> Credential | None:
        where = f"pki.imports.{setting}.certificate ({files.certificate})"
        key_text, key = self.find_stored_key(files) or self.read_key(setting, files.key)
        if key_text is not None and pem.is_encrypted(key_text):
            self.report(
                f"pki.imports.{setting}.key ({files.key})",
                "is encrypted, and etcd cannot ask for a passphrase",
                f"remove the passphrase: ssh-keygen -p -N '' -f {quote(files.key)}"
                if "OPENSSH" in key_text
                else f"decrypt it: openssl pkey -in {quote(files.key)} -out plain-key.pem",
            )
        chain = self.read_certificates(files.certificate, where, key)
        if chain is None:
            return None
        roots = pem.parse_certificates(ca.certificate_pem) if ca else ()
        hint = "renew it with the CA that signed it"
        self.problems += check_leaf(
            chain, leaf, key=key, roots=roots, now=self.now, where=where, renewal_hint=hint
        )
        self.used.add(build_chain(chain[0], chain[1:], roots, self.now)[-1])
        if leaf.role is Role.SERVER:
            sent = [certificate for certificate in chain if certificate not in roots]
            self.problems += check_strict_chain(sent, where)
        chain = add_intermediates(chain, roots, self.now)
        algorithm = pem.get_key_algorithm(chain[0].public_key())
        settings = self.cluster.spec.etcd.explicit_variables
        if leaf.role is not Role.CLIENT and (problem := check_cipher_suites(settings, algorithm)):
            self.report("etcd.settings.ETCD_CIPHER_SUITES", *problem)
        is_root = leaf.role is not Role.CLIENT and pem.get_common_name(chain[0]) == "root"
        if is_root and not self.cluster.spec.authentication:  # with it, see `user_names`
            message = "has the common name root, which is etcd's superuser"
            hint = "reissue it with a common name that does not match any etcd user"
            self.report(where, message, hint, Severity.WARNING)
        if key is None:
            return None
        certificate_pem = pem.encode_certificates(chain)
        return Credential(certificate_pem=certificate_pem, key_pem=pem.encode_private_key(key))

    def find_stored_key(self, files: ImportedCredential) -> tuple[str, PrivateKey] | None:
        """Return the store's copy of a key whose file is missing, as in a git clone."""
        if os.path.lexists(self.folder / files.key):
            return None
        with suppress(ImagegenError, ValueError):  # the caller reports the faults of both files
            chain = pem.parse_certificates(read_pem_file(self.folder, files.certificate, ""))
            for text in self.list_stored_keys(self.cluster.name):
                key = pem.parse_private_key(text)
                if any(certificate.public_key() == key.public_key() for certificate in chain):
                    return text, key
        return None

    def read_certificates(
        self, name: str, where: str, key: PrivateKey | None
    ) -> tuple[x509.Certificate, ...] | None:
        """Read the certificates of a file, and put the one that matches the key first."""
        text = self.read_text(name, where)
        if text is None:
            return None
        try:
            certificates = pem.parse_certificates(text)
        except ValueError as error:
            hint = "provide the certificate as PEM"
            if isinstance(error, pem.InvalidTextError):
                hint = "reissue it with UTF8String names (in openssl.cnf: string_mask = utf8only)"
            self.report(where, str(error), hint)
            return None
        for certificate in certificates:
            faults = rules.check_release_support(certificate, self.cluster.spec)
            self.problems += (replace(fault, where=where) for fault in faults)
        if key is None:
            return certificates
        public_key = key.public_key()
        return tuple(sorted(certificates, key=lambda item: item.public_key() != public_key))

    def read_key(
        self, setting: str, name: str, passphrase: GivenPassphrase = None
    ) -> tuple[str | None, PrivateKey | None]:
        """Return a private key as text, and parsed unless it needs a passphrase."""
        where = f"pki.imports.{setting}.key ({name})"
        text = self.read_text(name, where)
        if text is None or (pem.is_encrypted(text) and passphrase is None):
            return text, None
        mode = stat.S_IMODE((self.folder / name).stat().st_mode)
        if mode & 0o044 and "PRIVATE KEY-----" in text and not pem.is_encrypted(text):
            message = f"other users can read this private key (mode {mode:04o})"
            self.report(where, message, f"run: chmod 600 {quote(name)}", Severity.WARNING)
        try:
            return text, parse_key_file(text, where, passphrase)
        except ImagegenError as error:
            self.problems += error.problems
            return text, None

    def read_text(self, name: str, where: str) -> str | None:
        try:
            return read_pem_file(self.folder, name, where)
        except ImagegenError as error:
            self.problems += error.problems
            return None

    def report(self, where: str, what: str, hint: str, severity: Severity = Severity.ERROR) -> None:
        self.problems.append(Problem(where=where, what=what, hint=hint, severity=severity))
