"""Make the request with which a company's CA signs an intermediate CA for a cluster."""

from dataclasses import replace
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError
from imagegen.pki import pem
from imagegen.pki.external_key import locate_key, open_key, read_key
from imagegen.pki.import_files import parse_key_file, read_pem_file
from imagegen.pki.model import CLIENT_CA, ONE_CA, PEER_CA, ExternalKey
from imagegen.pki.passphrase import Passphrase
from imagegen.pki.pem import PrivateKey
from imagegen.pki.sign import create_ca_name, sign_request
from imagegen.specification.model import ImportedCa, Spec


def create_request(
    spec: Spec,
    folder: Path,
    *,
    for_peers: bool = False,
    key_file: Path | None = None,
    signer: str | None = None,
    passphrase: Passphrase = None,
) -> str:
    """Return the request as PEM text. ``folder`` is the directory of the spec.

    ``key_file`` has a private key, or the public key of ``signer``. Without it, the request is for
    the key of the CA in the spec. A CA that keeps its key also keeps its name: that is a renewal.
    """
    has_two_cas = spec.pki.layout == "separate"
    if for_peers and not has_two_cas:
        message = f"layout {spec.pki.layout} has only one CA"
        raise ImagegenError(message, where="--peer", hint="leave out this option")
    setting, name = ("peer_ca", PEER_CA) if for_peers else ("ca", CLIENT_CA)
    source = locate_key(spec, folder, setting, signer)
    present = _read_present_certificates(getattr(spec.pki.imports, setting, None), source)
    if key_file:
        key = _open_key_file(key_file, source, passphrase)
    elif source.file:
        key = read_key(source, source.file, passphrase)
    elif present:
        key = open_key(source, present[0].public_key(), passphrase)
    else:
        hint = (
            "pass the CA's private key with --key. If you use --ca-signer, pass the public key "
            "instead"
        )
        raise ImagegenError("no key was specified for this CA", where=source.where, hint=hint)
    new_name = create_ca_name(name if has_two_cas else ONE_CA, spec.cluster)
    names = (ca.subject for ca in present if ca.public_key() == key.public_key())
    return sign_request(next(names, new_name), key)


def _read_present_certificates(
    files: ImportedCa | None, source: ExternalKey
) -> tuple[x509.Certificate, ...]:
    """Return the certificates in the CA's file. Before the first request, it does not exist."""
    if files is None or not exists(source.folder / files.certificate):
        return ()
    where = f"{source.where}.certificate ({files.certificate})"
    try:
        return pem.parse_certificates(read_pem_file(source.folder, files.certificate, where))
    except ValueError as error:
        raise ImagegenError(str(error), where=where, hint="correct or delete the file") from None


def _open_key_file(file: Path, source: ExternalKey, passphrase: Passphrase) -> PrivateKey:
    where = f"--key ({file})"
    text = read_pem_file(Path(), str(file), where)
    if "PUBLIC KEY-----" not in text:
        return parse_key_file(text, where, passphrase)
    try:
        public_key = load_pem_public_key(text.encode())
    except ValueError, UnsupportedAlgorithm:
        message, hint = "contains a public key that cannot be decoded", "export it again, as PEM"
        raise ImagegenError(message, where=where, hint=hint) from None
    if not source.program:
        hint = "set --ca-signer or IMAGEGEN_CA_SIGNER to the program that holds the private key"
        raise ImagegenError("is a public key, which cannot sign", where=where, hint=hint)
    return open_key(replace(source, file=None), public_key, passphrase)
