"""Encrypt a private key as PKCS#8 (RFC 5958 and RFC 8018), with a slow key derivation.

cryptography and openssl read this format. But cryptography writes it only with 2,048 rounds of
PBKDF2, which is too fast against someone who tries passphrases.
"""

import hashlib
import secrets
from base64 import b64encode
from contextlib import suppress
from textwrap import fill

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.padding import PKCS7
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_der_private_key,
)

from imagegen.base.problems import ImagegenError

#: What OWASP recommends for PBKDF2 with SHA-256.
ROUNDS = 600_000

# DER's tags, and the encoded OIDs.
_INTEGER, _BYTES, _NULL, _OID, _SEQUENCE = 0x02, 0x04, 0x05, 0x06, 0x30
_PBES2 = bytes.fromhex("2a864886f70d01050d")
_PBKDF2 = bytes.fromhex("2a864886f70d01050c")
_HMAC_SHA256 = bytes.fromhex("2a864886f70d0209")
_AES_256_CBC = bytes.fromhex("60864801650304012a")


def encrypt_key(plain: bytes, passphrase: bytes) -> str:
    """Encrypt a key that is PKCS#8 in DER, and return it as PEM text that was read back."""
    salt, vector = secrets.token_bytes(16), secrets.token_bytes(16)
    secret = hashlib.pbkdf2_hmac("sha256", passphrase, salt, ROUNDS)
    padder = PKCS7(algorithms.AES.block_size).padder()
    encryptor = Cipher(algorithms.AES(secret), modes.CBC(vector)).encryptor()
    encrypted = encryptor.update(padder.update(plain) + padder.finalize()) + encryptor.finalize()
    der = _encode(_SEQUENCE, _describe_encryption(salt, vector), _encode(_BYTES, encrypted))
    _check_readable(der, plain, passphrase)
    label, lines = "ENCRYPTED PRIVATE KEY", fill(b64encode(der).decode(), 64)
    return f"-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n"


def _check_readable(der: bytes, plain: bytes, passphrase: bytes) -> None:
    """Decrypt the result, because it may replace the only copy of the key."""
    with suppress(ValueError):
        key = load_der_private_key(der, passphrase)
        if key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()) == plain:
            return
    raise ImagegenError(
        "a CA key that was encrypted with this passphrase cannot be decrypted, so it was not saved",
        hint="Use a passphrase of at most 1,023 bytes. Older versions of the Python package"
        " cryptography do not support longer ones",
    )


def _describe_encryption(salt: bytes, vector: bytes) -> bytes:
    rounds = _encode(_INTEGER, ROUNDS.to_bytes(ROUNDS.bit_length() // 8 + 1))
    digest = _name_algorithm(_HMAC_SHA256, _encode(_NULL))
    derivation = _name_algorithm(_PBKDF2, _encode(_SEQUENCE, _encode(_BYTES, salt), rounds, digest))
    cipher = _name_algorithm(_AES_256_CBC, _encode(_BYTES, vector))
    return _name_algorithm(_PBES2, _encode(_SEQUENCE, derivation, cipher))


def _name_algorithm(oid: bytes, parameters: bytes) -> bytes:
    return _encode(_SEQUENCE, _encode(_OID, oid), parameters)


def _encode(tag: int, *parts: bytes) -> bytes:
    """Return a DER value: its tag, its length, and its content."""
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag, 0x80 | len(length)]) + length + content
