"""Find imported certificates that etcd accepts, but clients with OpenSSL's strict checks do not.

Python has these checks (X509_V_FLAG_X509_STRICT) by default since 3.13, and so has Patroni.
"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem, create_uncertain_warning, create_warning
from imagegen.pki.chain import format_ca_name, is_self_issued
from imagegen.pki.pem import get_extension

_KIND = "strict-clients"
_EFFECT = "so strict clients reject the members, such as Patroni on Python 3.13 or newer"
_MANUAL = "`imagegen docs authorities a-ca-that-strict-clients-reject`"


def check_strict_chain(
    certificates: Sequence[x509.Certificate], where: str, files: tuple[Path, Path] | None = None
) -> Iterator[Problem]:
    """Warn about each certificate of a file that a strict client rejects.

    ``files`` are that file and its key, with which a root can sign itself again.
    """
    for certificate in certificates:
        if not (faults := _list_faults(certificate)):
            continue
        name = format_ca_name(certificate) if _is_ca(certificate) else "the certificate"
        message = f"{name} {' and '.join(faults)}, {_EFFECT}"
        if files and len(certificates) == 1 and is_self_issued(certificate):
            command = _compose_reissue(faults.values(), *files)
            hint = f"see {_MANUAL}. To reissue it with the same key, run: {command}"
            yield create_warning(where, message, hint, kind=_KIND)
        else:
            settings = ", ".join(f"`{setting}`" for setting in faults.values())
            hint = f"have it reissued for the same key, with {settings}: see {_MANUAL}"
            yield create_uncertain_warning(where, message, hint, kind=_KIND)


def _is_ca(certificate: x509.Certificate) -> bool:
    if constraints := get_extension(certificate, x509.BasicConstraints):
        return constraints.ca
    return certificate.version is x509.Version.v1 and is_self_issued(certificate)


def _list_faults(certificate: x509.Certificate) -> dict[str, str]:
    """Return each fault, with the line for OpenSSL's file of extensions that corrects it."""
    critical = {type(item.value) for item in certificate.extensions if item.critical}
    plain = {type(item.value) for item in certificate.extensions if not item.critical}
    faults = {}
    if _is_ca(certificate):
        if x509.BasicConstraints not in critical:
            constraints = get_extension(certificate, x509.BasicConstraints)
            length = constraints.path_length if constraints else None
            limit = "" if length is None else f",pathlen:{length}"
            faults["lacks critical basic constraints"] = f"basicConstraints=critical,CA:TRUE{limit}"
        if x509.KeyUsage not in critical | plain:
            faults["lacks a key usage"] = "keyUsage=critical,keyCertSign,cRLSign,digitalSignature"
        if x509.SubjectKeyIdentifier not in plain:
            faults["lacks a valid subject key identifier"] = "subjectKeyIdentifier=hash"
    is_version_3 = certificate.version is x509.Version.v3
    if is_version_3 and not (is_self_issued(certificate) or x509.AuthorityKeyIdentifier in plain):
        faults["lacks a valid authority key identifier"] = "authorityKeyIdentifier=keyid"
    return faults


def _compose_reissue(settings: Iterable[str], file: Path, key_file: Path) -> str:
    """Return a command that keeps the name, the serial number, the dates and other extensions."""
    extensions = shlex.join(("printf", "%s\\n", *settings))
    files = shlex.join(("-in", str(file), "-signkey", str(key_file)))
    return (
        f"{extensions} | openssl x509 {files} -preserve_dates -extfile /dev/stdin -out new-ca.pem"
    )
