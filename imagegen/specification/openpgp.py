"""Read the OpenPGP public keys with which APT sources are signed (RFC 9580)."""

import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from datetime import UTC, datetime

_BEGIN, _END = "-----BEGIN PGP PUBLIC KEY BLOCK-----", "-----END PGP PUBLIC KEY BLOCK-----"
#: Armor that apt reads in Debian 12: headers, an empty line, and base64 without indentation.
_READABLE = re.compile(
    rf"({_BEGIN}\n([A-Za-z]+: .*\n)*\n([A-Za-z0-9+/=]+\n)+{_END}\n\s*)+", re.ASCII
)
_PUBLIC_KEY, _SIGNATURE = 6, 2
_RSA, _DSA = (1, 2, 3), 17
_MD5, _SHA1 = 1, 2
_SUBKEY_BINDING = 0x18
#: Types of details in a signature.
_SIGNED_AT, _LIFETIME, _KEY_FLAGS = 2, 9, 27


def normalize_public_keys(text: str) -> str:
    """Return public keys in ASCII armor that apt can read.

    Copying often damages the empty line before the key, or adds spaces. apt then ignores the key.

    Raises:
        ValueError: the text does not contain a complete public key.
    """
    data = _decode_armor(text)
    packets = list(_iterate_packets(data))
    if not packets or packets[0][0] != _PUBLIC_KEY:
        raise ValueError
    text = f"{text.strip()}\n"
    if _READABLE.fullmatch(text):
        return text
    lines = re.findall(".{1,64}", b64encode(data).decode())
    checksum = b64encode(_compute_checksum(data)).decode()
    return "\n".join((_BEGIN, "", *lines, f"={checksum}", _END, ""))


def is_outdated(text: str) -> bool:
    """Return whether apt rejects all keys in Debian 13, because they use weak algorithms.

    These are DSA, RSA with less than 2048 bits, and certifications with SHA-1.
    """
    is_strong_key = False
    for tag, body in _iterate_packets(_decode_armor(text)):
        if len(body) < 8 or body[0] < 4:
            continue
        if tag == _PUBLIC_KEY:
            algorithm, bits = body[5], int.from_bytes(body[6:8], "big")
            is_strong_key = algorithm != _DSA and (algorithm not in _RSA or bits >= 2048)
        elif tag == _SIGNATURE and is_strong_key and body[3] not in (_MD5, _SHA1):
            return False
    return True


def find_expiry(text: str) -> datetime | None:
    """Return when the last key expires, or None if one of the keys does not expire."""
    created, signed = 0, 0
    expiries: list[int] = []  # of each key, 0 if it does not expire
    for tag, body in _iterate_packets(_decode_armor(text)):
        if tag == _PUBLIC_KEY and len(body) > 5:
            created, signed = int.from_bytes(body[1:5], "big"), 0
            expiries.append(0)
        elif tag == _SIGNATURE and expiries and body[:1] == b"\4" and body[1] != _SUBKEY_BINDING:
            details = _read_signature(body)
            # Only the key's own signatures say what it may be used for. The newest one counts.
            if _KEY_FLAGS in details and details.get(_SIGNED_AT, 0) >= signed:
                signed, lifetime = details.get(_SIGNED_AT, 0), details.get(_LIFETIME, 0)
                expiries[-1] = created + lifetime if lifetime else 0
    return datetime.fromtimestamp(max(expiries), UTC) if expiries and all(expiries) else None


def _read_signature(body: bytes) -> dict[int, int]:
    """Return a signature's signed subpackets by type, each as its first four bytes in a number."""
    position, end = 6, 6 + int.from_bytes(body[4:6], "big")
    details = {}
    while position < end:
        position, size = _read_size(body, position)
        content = body[position : position + min(size, 5)] or b"\0"
        details[content[0] & 0x7F] = int.from_bytes(content[1:], "big")
        position += size
    return details


def _decode_armor(text: str) -> bytes:
    """Return the data in all blocks of a text."""
    data = b""
    for part in text.split(_BEGIN)[1:]:
        block, end, _ = part.partition(_END)
        if not end:
            raise ValueError("its end is missing")
        # A header contains a colon, and base64 does not.
        lines = [line for line in block.splitlines() if ":" not in line]
        text, checksum = "".join("".join(lines).split()), ""
        if len(text) % 4 == 1:  # base64 has groups of four, so = and the checksum follow
            text, checksum = text[:-5], text[-4:]
        try:
            decoded = b64decode(text, validate=True)
        except ValueError:
            raise ValueError("its base64 is damaged") from None
        if checksum and checksum != b64encode(_compute_checksum(decoded)).decode():
            raise ValueError("it is damaged (its checksum does not match)")
        data += decoded
    return data


def _compute_checksum(data: bytes) -> bytes:
    """Return the CRC-24 of armored data."""
    value = 0xB704CE
    for byte in data:
        value ^= byte << 16
        for _ in range(8):
            value = (value << 1) ^ (0x1864CFB if value & 0x800000 else 0)
    return value.to_bytes(3, "big")


def _iterate_packets(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the body of each packet, or raise ValueError if one is not complete."""
    position = 0
    while position < len(data):
        header = data[position]
        if header & 0x40:
            tag, start, size = header & 0x3F, *_read_size(data, position + 1)
        else:  # the old packet format: two bits of the header tell how many bytes the size has
            tag, start = header >> 2 & 0xF, position + 1 + (1 << (header & 3))
            size = int.from_bytes(data[position + 1 : start], "big")
        position = start + size
        if not header & 0x80 or position > len(data):
            raise ValueError("it is incomplete or damaged")
        yield tag, data[start:position]


def _read_size(data: bytes, position: int) -> tuple[int, int]:
    """Return where a packet's body starts, and its size."""
    first = data[position] if position < len(data) else 0
    if first < 192:
        return position + 1, first
    if first < 224:
        return position + 2, int.from_bytes(data[position : position + 2], "big") - 0xBF40
    return position + 5, int.from_bytes(data[position + 1 : position + 5], "big")
