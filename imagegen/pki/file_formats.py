"""Recognize certificates and keys in formats other than PEM.

Each result names the format, and gives the command that converts the file. The commands write to
FILE.pem, so that they never replace the original.
"""

import json
import re
from base64 import b64decode
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_der_private_key

#: The beginning of a PEM file that was encoded with Base64 again.
_ENCODED_PEM = "LS0tLS1"
_SIGNED_DATA = bytes.fromhex("06092a864886f70d010702")  # the type of a PKCS#7 file
_PEM_AT_LINE_START = re.compile(rb"^-----BEGIN ", re.MULTILINE)
_ESCAPED_PEM = re.compile(rb"-----BEGIN [A-Z ]+-----\\[nr]")
#: How other files begin, their names, and the commands that convert them.
_BEGINNINGS = (
    (b"\xfe\xed\xfe\xed", "a Java key store", "keytool -importkeystore -srckeystore {} "
     "-destkeystore FILE.p12 -deststoretype PKCS12"),
    (b"PuTTY-User-Key-File", "a PuTTY key", "puttygen {} -O private-openssh -o FILE.pem"),
    (b"\x1f\x8b", "gzip data", "gzip -dc {} > FILE.pem"),
    (b"PK\x03\x04", "a zip archive", "unzip -p {} > FILE.pem"),
    (b"$ANSIBLE_VAULT;", "encrypted by Ansible", "ansible-vault view {} > FILE.pem"),
    (b"-----BEGIN PGP MESSAGE-----", "encrypted by GnuPG", "gpg -d {} > FILE.pem"),
    (b"-----BEGIN AGE ENCRYPTED FILE-----", "encrypted by age", "age -d -i KEY {} > FILE.pem"),
    (b"age-encryption.org/", "encrypted by age", "age -d -i KEY {} > FILE.pem"),
)  # fmt: skip
_YAML_VALUE = re.compile(rf"^ *([\w.-]+): *{_ENCODED_PEM}", re.MULTILINE)


class OtherFormat(NamedTuple):
    """A format that etcd cannot read, and the command that converts it."""

    name: str
    command: str


def identify_format(data: bytes, name: str, *, is_key: bool, is_ca: bool) -> OtherFormat | None:
    """Return the format of a file that should be PEM but is not, or None if it is not known.

    ``is_key`` and ``is_ca`` say what the user needs from a file that contains several things.
    """
    file = quote(name)
    if data[:1] == b"\x30":
        return _identify_der(data, file, is_key=is_key)
    for beginning, format_name, command in _BEGINNINGS:
        if data.startswith(beginning):
            return OtherFormat(format_name, command.format(file))
    if b"-----BEGIN PKCS7-----" in data:
        return OtherFormat("PKCS#7", f"openssl pkcs7 -print_certs -in {file} -out FILE.pem")
    if b"-----BEGIN TRUSTED CERTIFICATE-----" in data:
        command = f"openssl x509 -in {file} -out FILE.pem"
        return OtherFormat("a certificate with OpenSSL's trust settings", command)
    if _ESCAPED_PEM.search(data) and not data.lstrip().startswith(b"{"):
        command = f'printf %b "$(cat {file})" > FILE.pem'
        return OtherFormat(r"text with escaped line breaks (\n)", command)
    if _PEM_AT_LINE_START.search(data):
        return None
    return _identify_text(data.decode(errors="replace"), file, is_key=is_key, is_ca=is_ca)


def _identify_der(data: bytes, file: str, *, is_key: bool) -> OtherFormat:
    if b"\x02\x01\x03\x30" in data[:9]:  # a PKCS#12 file begins with its version number, 3
        return OtherFormat("PKCS#12", f"openssl pkcs12 -nodes -in {file} -out FILE.pem")
    if _SIGNED_DATA in data[:20]:
        command = f"openssl pkcs7 -print_certs -inform der -in {file} -out FILE.pem"
        return OtherFormat("PKCS#7", command)
    program = "pkey" if is_key else "x509"
    for candidate, load in (
        ("x509", x509.load_der_x509_certificate),
        ("pkey", partial(load_der_private_key, password=None)),
    ):
        with suppress(Exception):  # cryptography raises InternalError for some of OpenSSL's errors
            load(data)
            program = candidate
    return OtherFormat("DER", f"openssl {program} -inform der -in {file} -out FILE.pem")


def _identify_text(text: str, file: str, *, is_key: bool, is_ca: bool) -> OtherFormat | None:
    """Recognize JSON as from Vault or kubectl, a Kubernetes manifest, and plain Base64."""
    wanted = "PRIVATE KEY-----" if is_key else "-----BEGIN CERTIFICATE-----"
    if text.lstrip().startswith("{"):
        with suppress(ValueError, RecursionError):
            for path, decode in sorted(
                _find_pem(json.loads(text), wanted),
                key=lambda value: _is_ca_name(value[0]) is not is_ca,
            ):
                return OtherFormat("JSON", f"jq -r {quote(path)} {file}{decode} > FILE.pem")
    names = [name for name in _YAML_VALUE.findall(text) if ("key" in name) is is_key]
    for name in sorted(names, key=lambda name: _is_ca_name(name) is not is_ca):
        pattern = quote(f"s/^ *{name}: *//p")
        return OtherFormat("YAML", f"sed -n {pattern} {file} | base64 -d > FILE.pem")
    if text.startswith(_ENCODED_PEM):
        return OtherFormat("Base64", f"base64 -d {file} > FILE.pem")
    return None


def _is_ca_name(path: str) -> bool:
    """Return whether a field such as ``issuing_ca`` or ``ca.crt`` has the certificate of a CA."""
    return bool({"ca", "authority"} & set(re.split(r"[^a-z]+", path.lower())))


def _find_pem(value: object, wanted: str, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the jq path of each wanted PEM block, and the command that decodes it."""
    if isinstance(value, dict):
        for key, item in value.items():
            plain = re.fullmatch(r"[A-Za-z_]\w*", key, re.ASCII)
            step = f".{key}" if plain else f"{'' if path else '.'}[{json.dumps(key)}]"
            yield from _find_pem(item, wanted, path + step)
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _find_pem(item, wanted, f"{path or '.'}[{index}]")
    elif isinstance(value, str):
        if wanted in value:
            yield path, ""
        elif value.startswith(_ENCODED_PEM):
            with suppress(ValueError):
                if wanted.encode() in b64decode(value):
                    yield path, " | base64 -d"
