"""Fuzz the import of the user's certificates and keys."""

import base64
import re
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from random import Random

from imagegen.base.problems import ImagegenError, Severity
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.pki.imported_certificates import read_imports
from imagegen.pki.issue import issue_pki
from imagegen.pki.pem import parse_certificates, parse_private_key
from imagegen.specification.model import Spec
from imagegen.specification.read import parse_spec

LARGEST = 96 * 1024
NOW = datetime(2026, 12, 1, 12, 0, tzinfo=UTC)
#: Separates the files of one input.
NEXT_FILE = b"\0--\0"
FILES = ("ca.pem", "ca-key.pem", "a.pem", "a-key.pem")
SPEC = """
cluster: brought
members: [{name: a, address: 10.0.0.11}]
pki:
  layout: lab
  imports:
    ca: {certificate: ca.pem, key: ca-key.pem}
    members: {a: {server: {certificate: a.pem, key: a-key.pem}}}
"""
BLOCK = re.compile(rb"(-----BEGIN [A-Z ]+-----\n)(.*?)(-----END)", re.DOTALL)
SECRET = re.compile(r"PRIVATE KEY-----\n(.*?)-----END", re.DOTALL)


@cache
def load_spec() -> Spec:
    return parse_spec(SPEC, source="spec.yaml")[0]


@cache
def get_directory() -> tempfile.TemporaryDirectory[str]:
    """Return the directory for the current input's files. It is deleted when the process ends."""
    return tempfile.TemporaryDirectory()


def seeds() -> Iterator[bytes]:
    """Yield credentials with each type of key, also with swapped files."""
    base_spec = SPEC.partition("  imports:")[0]
    for algorithm in ("ecdsa-p256", "ecdsa-p384", "ed25519", "rsa-2048"):
        plan, _ = parse_spec(f"{base_spec}  algorithm: {algorithm}\n", source="spec.yaml")
        identity = Identity(store_id="0" * 32, token="token", created=NOW)
        pki = issue_pki(Cluster(spec=plan, identity=identity), stored=None, now=NOW).pki
        credential = pki.members["a"].server
        files = (pki.ca.certificate_pem, pki.ca.key_pem or "")
        files += (credential.certificate_pem, credential.key_pem)
        yield NEXT_FILE.join(map(str.encode, files))
        yield NEXT_FILE.join(map(str.encode, (*files[2:], *files[:2])))
        chain = credential.certificate_pem + pki.ca.certificate_pem
        yield NEXT_FILE.join(map(str.encode, (*files[:2], chain, files[3])))


def check(data: bytes) -> None:
    """Check that the import succeeds with a matching pair, or reports errors without a key."""
    for name, content in zip(FILES, data.split(NEXT_FILE), strict=False):
        Path(get_directory().name, name).write_bytes(content)
    try:
        imported, problems = read_imports(
            load_spec(), Path(get_directory().name), now=NOW, passphrase=b"passphrase"
        )
    except ImagegenError as error:
        imported, problems = None, error.problems
    messages = "\n".join(map(str, problems))
    for secret in SECRET.findall(data.decode(errors="replace")):
        assert not any(line in messages for line in secret.splitlines() if len(line) > 30)
    if any(problem.severity is Severity.ERROR for problem in problems):
        return
    assert imported is not None
    assert imported.ca is not None
    credential = imported.members["a"].server
    public_key = parse_certificates(credential.certificate_pem)[0].public_key()
    assert parse_private_key(credential.key_pem).public_key() == public_key


def mutate(data: bytes, random: Random) -> bytes:
    """Change the DER content, the PEM text or the order of the files."""
    files = data.split(NEXT_FILE)
    index = random.randrange(len(files))
    change = random.random()
    if change < 0.8 and (blocks := list(BLOCK.finditer(files[index]))):
        block = random.choice(blocks)
        letters = re.sub(rb"[^A-Za-z0-9+/]", b"", block[2])
        der = bytearray(base64.b64decode(letters + b"A" * (-len(letters) % 4)))
        for _ in range(random.choice((1, 1, 2, 4))):
            change_der(der, random)
        text = block[1] + base64.encodebytes(der) + block[3]
        files[index] = files[index][: block.start()] + text + files[index][block.end() :]
    elif change < 0.9:
        another_file = random.choice(files)
        files[index] = random.choice(
            (another_file, files[index] + another_file, b"", another_file[: len(another_file) // 2])
        )
    else:
        position = random.randrange(len(files[index]) + 1)
        inserted = random.choice(
            (b"\0", b"\r\n", b"\xff", b"-----BEGIN X-----\n", b"Proc-Type: 4,ENCRYPTED\n")
        )
        files[index] = (
            files[index][:position] + inserted + files[index][position + random.randrange(2) :]
        )
    return NEXT_FILE.join(files)


def list_values(der: bytes) -> list[tuple[int, int, int]]:
    """Return the start, content and end of each DER value, including nested ones."""
    positions = []
    remaining = [(0, len(der))]
    while remaining and len(positions) < 500:
        start, end = remaining.pop()
        while start + 2 <= end:
            tag, length, content = der[start], der[start + 1], start + 2
            if length & 0x80:
                size = length & 0x7F
                length = int.from_bytes(der[content : content + size])
                content += size
            if content + length > end:
                break
            positions.append((start, content, content + length))
            # Octet and bit strings often hold more DER: extensions, keys.
            if tag & 0x20 or tag == 4:
                remaining.append((content, content + length))
            elif tag == 3 and length > 1:
                remaining.append((content + 1, content + length))
            start = content + length
    return positions


def change_der(der: bytearray, random: Random) -> None:
    """Change, remove or duplicate one DER value."""
    positions = list_values(der)
    if not positions:
        der += random.randbytes(2)
        return
    start, content, end = random.choice(positions)
    change = random.randrange(7)
    if change == 0:
        der[start] = random.choice(
            (1, 2, 3, 4, 5, 6, 12, 19, 22, 23, 24, 48, 49, 128, 130, 163, der[start] ^ 32)
        )
    elif change == 1 and content < end:
        der[random.randrange(content, end)] = random.choice((0, 1, 0x2A, 0x7F, 0x80, 0xFF))
    elif change == 2 and content < end:
        der[content:end] = random.choice((b"\0", b"\xff")) * (end - content)
    elif change == 3:
        der[start + 1] = random.choice(
            (0, 1, 0x7F, 0x80, 0x81, 0x84, 0xFF, (der[start + 1] + 1) & 255)
        )
    elif change == 4:
        other_start, other_content, other_end = random.choice(positions)
        if other_end - other_content == end - content:
            der[content:end] = der[other_content:other_end]
        else:
            der[start:end] = der[other_start:other_end]
    elif change == 5:
        # Insert a very long value, and increase the length of all enclosing values.
        long_content = bytes(random.choice((64, 1000, 20000)))
        _replace_value(
            der,
            positions,
            start,
            end,
            bytes([der[start]]) + _encode_length(len(long_content)) + b"\x01" + long_content[1:],
        )
    else:
        _replace_value(der, positions, start, end, random.choice((b"", bytes(der[start:end]) * 2)))


def _encode_length(number: int) -> bytes:
    if number < 128:
        return bytes([number])
    size = (number.bit_length() + 7) // 8
    return bytes([0x80 | size]) + number.to_bytes(size)


def _replace_value(
    der: bytearray, positions: list[tuple[int, int, int]], start: int, end: int, new: bytes
) -> None:
    """Replace a value, and update the length of all enclosing values."""
    enclosing = [value for value in positions if value[0] < start and value[2] >= end]
    der[start:end] = new
    grown = len(new) - (end - start)
    # Start with the innermost one, because a larger length may need more bytes itself.
    for outer_start, content, stop in sorted(enclosing, reverse=True):
        head = bytes([der[outer_start]]) + _encode_length(stop - content + grown)
        der[outer_start:content] = head
        grown += len(head) - (content - outer_start)
